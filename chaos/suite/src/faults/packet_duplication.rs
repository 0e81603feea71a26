//! Duplicates a host's packets.
//!
//! netfilter makes the copies, because not every kernel has netem.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};

pub(super) const FAULT: Fault = Fault {
    name: "packet-duplication",
    description: "10 to 100 % of the outgoing packets are sent twice",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let percent = fault.choose(&[10, 50, 100], "%");
    let rule = format!(
        "oifname eth0 numgen random mod 100 <= {} counter dup to ip daddr device eth0",
        percent - 1
    );
    fault.hold_host_rules(&["output"], &rule)
}
