//! Congests a worker's link.
//!
//! Its connections stall for seconds while TCP backs off, but single packets still get through.

use anyhow::Result;

use super::{Fault, Injection, Scope, Target, delay};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "slow-link",
    description: "the host's packets are delayed by 400 to 800 ms, and 30 % are lost",
    scope: Scope::Host,
    targets: &[Target::Worker],
    effects: &[Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    delay::hold(fault, "OUTPUT -o eth0", 800, 0.3)
}
