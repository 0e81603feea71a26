//! Cuts a server off from its clients.
//!
//! The server stays a healthy member, and may stay the leader.

use anyhow::Result;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "client-partition",
    description: "clients and agents lose a server, its peers do not",
    scope: Scope::Network,
    targets: ONE_SERVER,
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_rules("oifname $targets tcp dport { 2379, 6443 } drop; iifname $targets tcp sport { 2379, 6443 } drop")
}
