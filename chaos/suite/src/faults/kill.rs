//! Kills a server or agent with SIGKILL.
//!
//! The kernel closes the connections, and keeps what was written but not synced.

use anyhow::Result;
use kontiki_lab::Signal;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::{history::Effect, testbed::Testbed};

pub(super) const FAULT: Fault = Fault {
    name: "kill",
    description: "SIGKILL; the process starts again at the end",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hosts.iter().for_each(|host| fault.testbed.stop(host, Signal::Kill));
    fault.hold()?;
    fault.each(Testbed::start)
}
