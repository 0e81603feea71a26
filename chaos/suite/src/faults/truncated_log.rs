//! Cuts off the end of a member's log.
//!
//! This simulates a disk that reported a sync and lost the data. The server joins again by itself.

use anyhow::Result;
use rand::RngExt;

use super::{Fault, Injection, ONE_SERVER, Scope};
use crate::history::Effect;

pub(super) const FAULT: Fault = Fault {
    name: "truncated-log",
    description: "the synced end of the log is cut off",
    scope: Scope::Cluster,
    targets: ONE_SERVER,
    effects: &[Effect::Exits],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    super::bit_rot::damage(fault, &["log"], |bytes, random| {
        bytes.truncate(random.random_range(bytes.len() / 2..bytes.len()))
    })
}
