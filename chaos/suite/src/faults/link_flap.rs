//! Takes a host's link down and up repeatedly.
//!
//! The times are around the election timeout.

use std::time::Duration;

use anyhow::Result;
use rand::RngExt;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "link-flap",
    description: "the link goes down and up, again and again",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::NoQuorum, Effect::PodsReplaced, Effect::RequestsFail],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.repeat(|fault| {
        [false, true].into_iter().try_for_each(|up| {
            fault.each(|testbed, host| testbed.lab().set_link(host, up))?;
            fault.testbed.sleep(Duration::from_millis(fault.random.random_range(100..1200)))
        })
    })
}
