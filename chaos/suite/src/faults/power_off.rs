//! Cuts a host's power.
//!
//! Peers are left with half-open connections.

use anyhow::Result;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::{history::Effect, testbed::Testbed};

pub(super) const FAULT: Fault = Fault {
    name: "power-off",
    description: "the host loses power, and a server what it has not synced",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.testbed.power_off(fault.hosts)?;
    fault.hold()?;
    fault.each(Testbed::power_on)
}
