//! Kills a process again and again while it starts.
//!
//! Interrupts the recovery from the previous crash.

use std::time::Duration;

use anyhow::Result;
use kontiki_lab::Signal;
use rand::RngExt;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::{history::Effect, testbed::Testbed};

pub(super) const FAULT: Fault = Fault {
    name: "restart-loop",
    description: "SIGKILL again and again, also during start-up",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.repeat(|fault| {
        fault.hosts.iter().for_each(|host| fault.testbed.stop(host, Signal::Kill));
        fault.each(Testbed::start)?;
        fault.testbed.sleep(Duration::from_millis(fault.random.random_range(20..1500)))
    })
}
