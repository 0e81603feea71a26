//! Reboots a host, which starts before a server's store or a worker's data folder is mounted.

use std::fs;

use anyhow::Result;

use super::{ANY_HOSTS, Fault, Injection, Scope};
use crate::{history::Effect, testbed::disk};

pub(super) const FAULT: Fault = Fault {
    name: "disk-late",
    description: "after a reboot, the store or a worker's data folder is empty until it is mounted",
    scope: Scope::Host,
    targets: ANY_HOSTS,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.testbed.power_off(fault.hosts)?;
    fault.each(|testbed, host| {
        // An earlier fault of this kind may have left files below the mount point.
        fs::remove_dir_all(testbed.lab().host(host)?.disk().join("var-lib-kontiki"))?;
        testbed.lab().power_on(host)?;
        if testbed.is_server(host) {
            disk::mount(testbed, host)?;
        }
        testbed.start(host)
    })?;
    fault.hold()?;
    fault.each(|testbed, host| {
        if testbed.is_server(host) {
            disk::mount_store(testbed, host)
        } else {
            disk::mount(testbed, host)
        }
    })
}
