//! Controls the `LD_PRELOAD` library of servers and agents. It works with release builds and
//! affects only the process, so the machine's clock is never changed.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
};

use anyhow::Result;

use super::Testbed;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));
const SETTINGS_FILE: &str = "preload.settings";

/// The fields of the library's `Settings`, in their order. 0 has no effect.
#[derive(Clone, Copy)]
pub(crate) enum Setting {
    ClockOffsetMilliseconds,
    FsyncDelayMilliseconds,
    FsyncFails,
    RulesDelayMilliseconds,
    RulesFail,
}

pub(crate) fn install(testbed: &Testbed, host: &str) -> Result<()> {
    let directory = testbed.lab().host(host)?.disk();
    let library = directory.join("preload.so");
    let settings = directory.join(SETTINGS_FILE);
    fs::write(&library, LIBRARY)?;
    fs::write(&settings, [0; size_of::<[i64; 5]>()])?;
    let variables = [("LD_PRELOAD", library.into()), ("CHAOS_SETTINGS", settings.into())];
    testbed.service(host).environment.extend(variables);
    Ok(())
}

pub(crate) fn set(testbed: &Testbed, host: &str, setting: Setting, value: i64) -> Result<()> {
    let file =
        File::options().write(true).open(testbed.lab().host(host)?.disk().join(SETTINGS_FILE))?;
    Ok(file.write_all_at(&value.to_ne_bytes(), setting as u64 * 8)?)
}
