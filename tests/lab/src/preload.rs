//! Controls the `LD_PRELOAD` library of servers and agents. It works with release builds and
//! affects only the process, so the machine's clock is never changed.

use std::{
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::FileExt,
};

use anyhow::Result;

use crate::Host;

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));
const SETTINGS_FILE: &str = "preload.settings";

/// The fields of the library's `Settings`, in their order. 0 has no effect.
#[derive(Clone, Copy)]
pub enum Setting {
    ClockOffsetMilliseconds,
    FsyncDelayMilliseconds,
    FsyncFails,
    RulesDelayMilliseconds,
    RulesFail,
}

/// Writes the library to a host's disk, and returns the variables that load it.
pub fn install(host: &Host) -> Result<[(&'static str, OsString); 2]> {
    let directory = host.disk();
    let library = directory.join("preload.so");
    let settings = directory.join(SETTINGS_FILE);
    fs::write(&library, LIBRARY)?;
    fs::write(&settings, [0; size_of::<[i64; 5]>()])?;
    Ok([("LD_PRELOAD", library.into()), ("CHAOS_SETTINGS", settings.into())])
}

pub fn set(host: &Host, setting: Setting, value: i64) -> Result<()> {
    let file = File::options().write(true).open(host.disk().join(SETTINGS_FILE))?;
    Ok(file.write_all_at(&value.to_ne_bytes(), setting as u64 * 8)?)
}
