//! Pauses a whole host with its pods, as a hypervisor does.

use anyhow::Result;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "machine-pause",
    description: "all processes stop and the host answers no packet, then it continues",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.each(|testbed, host| testbed.lab().host(host)?.pause())?;
    // The kernel would otherwise go on answering probes and forwarding requests.
    fault.hold_rules("iifname $targets drop; oifname $targets drop")?;
    fault.each(|testbed, host| testbed.lab().host(host)?.resume())
}
