//! Reboots a server, which starts before the disk of its store is mounted.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::{history::Effect, testbed::disk};

pub(super) const FAULT: Fault = Fault {
    name: "disk-late",
    description: "after a reboot, the store's folder is empty until its disk is mounted",
    scope: Scope::Cluster,
    targets: SERVERS,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.testbed.power_off(fault.hosts)?;
    fault.each(|testbed, host| {
        testbed.lab().power_on(host)?;
        disk::mount(testbed, host)?;
        testbed.start(host)
    })?;
    fault.hold()?;
    fault.each(disk::mount_store)
}
