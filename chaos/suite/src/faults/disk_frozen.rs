//! Freezes a host's file system, which then acts like a disk that never answers a write.

use anyhow::Result;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::{history::Effect, testbed::disk};

pub(super) const FAULT: Fault = Fault {
    name: "disk-frozen",
    description: "every write to the disk hangs",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let disks = fault.hosts.iter().map(|host| disk::freeze(fault.testbed, host));
    let _frozen = disks.collect::<Result<Vec<_>>>()?;
    fault.hold()
}
