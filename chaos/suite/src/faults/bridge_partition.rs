//! Splits the servers into two sides that overlap.
//!
//! Each side has a majority together with the servers that see both.

use anyhow::Result;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "bridge-partition",
    description: "two servers lose each other, the rest sees both",
    scope: Scope::Network,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let other = fault.other_server()?;
    fault.details.push(format!("from {other}"));
    fault.hold_rules(&format!(
        "iifname $targets oifname {other} drop; iifname {other} oifname $targets drop"
    ))
}
