//! Sets a host back to a snapshot of its disk, so that a member forgets what it has acknowledged.
//!
//! Raft cannot survive this while another voter fails.

use std::fs;

use anyhow::Result;

use super::{Fault, Injection, ONE_HOST, Scope};
use crate::{history::Effect, testbed::disk};

pub(super) const FAULT: Fault = Fault {
    name: "disk-set-back",
    description: "the host reboots with the disk that it had when the fault began",
    scope: Scope::Host,
    targets: ONE_HOST,
    effects: &[Effect::Exits, Effect::MemberSetBack],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    let testbed = fault.testbed;
    let host = &fault.hosts[0];
    let image = testbed.lab().host(host)?.disk().join("disk.img");
    let snapshot = image.with_extension("snapshot");
    let frozen = disk::freeze(testbed, host)?;
    testbed.run(
        host,
        &["cp", "--sparse=always", &image.to_string_lossy(), &snapshot.to_string_lossy()],
    )?;
    drop(frozen);
    fault.hold()?;
    testbed.power_off(&fault.hosts[..1])?;
    fs::rename(snapshot, image)?;
    testbed.power_on(host)
}
