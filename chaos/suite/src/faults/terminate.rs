//! Stops a server or agent with SIGTERM.
//!
//! A shutdown with requests under way, also without a quorum. It has to end with success.

use std::thread;

use anyhow::Result;
use kontiki_lab::Signal;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::{history::Effect, testbed::Testbed};

pub(super) const FAULT: Fault = Fault {
    name: "terminate",
    description: "SIGTERM; the process starts again at the end",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    thread::scope(|scope| {
        for host in fault.hosts {
            scope.spawn(|| fault.testbed.stop(host, Signal::Terminate));
        }
    });
    fault.hold()?;
    fault.each(Testbed::start)
}
