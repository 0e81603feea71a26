//! Breaks one direction of a host's link, for all packets.

use anyhow::Result;
use rand::RngExt;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "one-way-link",
    description: "the host only sends, or only receives",
    scope: Scope::Network,
    targets: ONE_HOST,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (direction, rule) = if fault.random.random() {
        ("outgoing", "iifname $targets drop")
    } else {
        ("incoming", "oifname $targets drop")
    };
    fault.details.push(format!("{direction} packets are lost"));
    fault.hold_rules(rule)
}
