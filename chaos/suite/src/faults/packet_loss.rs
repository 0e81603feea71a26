//! Drops a share of a host's packets.
//!
//! Retransmissions make a server late at random.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "packet-loss",
    description: "5 to 30 % of the packets are lost",
    scope: Scope::Network,
    targets: SERVERS,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let lose = format!("numgen random mod 100 < {} drop", fault.choose(&[5, 15, 30], "%"));
    fault.hold_rules(&format!("iifname $targets {lose}; oifname $targets {lose}"))
}
