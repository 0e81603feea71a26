//! Loads the lab's library for faults of clocks, disks and rules into the services of a testbed.

use anyhow::Result;
use kontiki_lab::preload;
pub(crate) use kontiki_lab::preload::Setting;

use super::Testbed;

pub(crate) fn install(testbed: &Testbed, host: &str) -> Result<()> {
    let variables = preload::install(testbed.lab().host(host)?)?;
    testbed.service(host).environment.extend(variables);
    Ok(())
}

pub(crate) fn set(testbed: &Testbed, host: &str, setting: Setting, value: i64) -> Result<()> {
    preload::set(testbed.lab().host(host)?, setting, value)
}
