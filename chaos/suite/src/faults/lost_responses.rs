//! Drops the leader's responses to its followers.
//!
//! The leader commits the writes that followers forward, and they cannot know it: they repeat them.

use anyhow::Result;

use super::{Fault, Injection, Scope, Target};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "lost-responses",
    description: "requests of peers reach the leader, but its responses are lost",
    scope: Scope::Network,
    targets: &[Target::Leader],
    effects: &[Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.hold_rules("iifname $targets tcp sport 2380 drop")
}
