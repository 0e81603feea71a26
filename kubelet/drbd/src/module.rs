//! Finds and loads the kernel's modules.

use std::{ffi::OsStr, fs, path::Path, process::Command};

use kontiki_base::programs;

use crate::{Error, error::cannot};

const MODULES: [&str; 6] = ["drbd", "dm-multipath", "dm-raid", "dm-round-robin", "loop", "raid1"];
/// Multipath fails the held accesses after this time, unless it is 0.
const HOLD_TIMEOUT: &str = "/sys/module/dm_multipath/parameters/queue_if_no_path_timeout_secs";

/// Returns whether the host has the modules and programs that a copy needs. Nothing is loaded.
pub fn is_available() -> bool {
    let directory = Path::new("/lib/modules").join(release());
    let lists = ["modules.dep", "modules.builtin"].map(|list| directory.join(list));
    let listed = lists.map(|list| fs::read_to_string(list).unwrap_or_default()).concat();
    MODULES.iter().all(|module| listed.contains(&format!("/{module}.ko")))
        && ["drbdmeta", "mkfifo", "modprobe"].iter().all(|name| programs::find(name).is_some())
}

/// Loads the modules, and fails unless they behave as the arbiter assumes.
pub(crate) fn load() -> Result<(), Error> {
    check_release(&release())?;
    run("modprobe", &[&["--all"], &MODULES[..]].concat())?;
    check_loaded()
}

/// Fails if a module that is loaded does not behave as the arbiter assumes.
pub(crate) fn check_loaded() -> Result<(), Error> {
    let status = fs::read_to_string("/proc/drbd").unwrap_or_default();
    if let Some(version) = status.lines().next().filter(|line| !line.starts_with("version: 8.4.")) {
        let message = format!("the loaded DRBD has {version}; use the kernel's own module, 8.4");
        return Err(Error::Unsupported(message));
    }
    match fs::read_to_string(HOLD_TIMEOUT) {
        Ok(seconds) if seconds.trim() != "0" => {
            Err(Error::Unsupported(format!("{HOLD_TIMEOUT} is {}; set it to 0", seconds.trim())))
        }
        _ => Ok(()),
    }
}

pub(crate) fn release() -> String {
    fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

/// Before Linux 6.0, a loop device with direct I/O ignores that its file's writes are synchronous.
/// A power cut would then lose acknowledged writes.
pub(crate) fn check_release(release: &str) -> Result<(), Error> {
    match release.split('.').next().and_then(|major| major.parse::<u32>().ok()) {
        Some(6..) => Ok(()),
        _ => Err(Error::Unsupported(format!("the kernel is {release}; use Linux 6.0 or later"))),
    }
}

pub(crate) fn run(program: &str, arguments: &[impl AsRef<OsStr>]) -> Result<(), Error> {
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", programs::search_path()).env("LC_ALL", "C");
    let output = command.output().map_err(cannot(format!("run {program}")))?;
    if output.status.success() {
        return Ok(());
    }
    let message = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Error::Program { command: program.to_owned(), message })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kernel_whose_loop_devices_would_not_sync_is_refused() {
        for release in ["6.0.0", "6.12.48+deb13-amd64", "10.1.0"] {
            check_release(release).unwrap();
        }
        let error = check_release("5.15.0-91-generic").unwrap_err();
        assert_eq!(error.to_string(), "the kernel is 5.15.0-91-generic; use Linux 6.0 or later");
    }
}
