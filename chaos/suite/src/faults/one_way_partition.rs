//! Cuts a server off in one direction.
//!
//! Connections that the server accepts work, those that it opens do not, or the reverse.

use anyhow::Result;
use rand::RngExt;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "one-way-partition",
    description: "peer connections work in one direction only",
    scope: Scope::Network,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let (direction, rule) = if fault.random.random() {
        ("outgoing", "iifname $targets tcp dport 2380 drop")
    } else {
        ("incoming", "oifname $targets tcp dport 2380 drop")
    };
    fault.details.push(format!("{direction} connections fail"));
    fault.hold_rules(rule)
}
