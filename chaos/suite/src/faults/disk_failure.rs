//! Makes a server's disk fail.
//!
//! The server keeps running on a file system that is shut down.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::{
    history::Effect,
    testbed::{Testbed, disk},
};

pub(super) const FAULT: Fault = Fault {
    name: "disk-failure",
    description: "all disk access fails until a reboot; unsynced writes are lost",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.each(disk::shut_down)?;
    fault.hold()?;
    fault.testbed.power_off(fault.hosts)?;
    fault.each(Testbed::power_on)
}
