//! Makes a server's disk read-only.
//!
//! This is what `errors=remount-ro` does. Files that are open cannot be written either.

use anyhow::Result;

use super::{Fault, Injection, SERVERS, Scope};
use crate::{
    history::Effect,
    testbed::{Testbed, disk},
};

pub(super) const FAULT: Fault = Fault {
    name: "read-only-disk",
    description: "the file system is read-only after an error, until a reboot",
    scope: Scope::Host,
    targets: SERVERS,
    effects: &[Effect::Exits, Effect::NoQuorum],
    inject,
};

fn inject(fault: &mut Injection<'_>) -> Result<()> {
    fault.each(disk::make_read_only)?;
    fault.hold()?;
    fault.testbed.power_off(fault.hosts)?;
    fault.each(Testbed::power_on)
}
