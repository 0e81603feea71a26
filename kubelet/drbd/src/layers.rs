//! The devices between a file and DRBD, which hold the errors of the file's disk.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use crate::{
    Error, device_size,
    error::cannot,
    loop_device::LoopDevice,
    mapper::{self, Table},
};

/// The accesses of a device so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    pub completed: u64,
    pub is_busy: bool,
    /// Whether an access has failed, and waits for [`Layers::retry`].
    pub has_failed: bool,
    /// The size of the device.
    pub bytes: u64,
}

#[derive(Clone, Debug)]
pub struct Layers {
    multipath: String,
    mirror: String,
    /// Keeps a retry from giving the mirror the size that it had before it grew.
    reloading: Arc<Mutex<()>>,
}

impl Layers {
    pub(crate) fn new(name: String) -> Layers {
        Layers { mirror: format!("{name}-mirror"), multipath: name, reloading: Arc::default() }
    }

    /// Makes the devices over a file, and returns the uppermost one.
    pub(crate) fn create(&self, file: &Path) -> Result<PathBuf, Error> {
        let create = || {
            let sectors = fs::metadata(file)?.len() / 512;
            let leg = LoopDevice::attach(file)?;
            let mirror = mapper::create(&self.mirror, &mirror_table(sectors, &leg.number()?))?;
            let number = mapper::create(&self.multipath, &multipath_table(sectors, &mirror))?;
            configure_queue(&number)?;
            device_file(&number)
        };
        create().map_err(cannot(format!("make a device of {}", file.display())))
    }

    /// Makes the devices as large as their file is now.
    pub(crate) fn enlarge(&self, file: &Path) -> Result<(), Error> {
        let enlarge = || {
            let sectors = fs::metadata(file)?.len() / 512;
            let mirror = mapper::find(&self.mirror)?.ok_or(io::ErrorKind::NotFound)?;
            let leg = leg_of(&mirror)?;
            LoopDevice::follow_file(&device_file(&leg)?)?;
            let reloading = self.reloading.lock();
            mapper::load(&self.mirror, &mirror_table(sectors, &leg))?;
            drop(reloading);
            mapper::load_holding(&self.multipath, &multipath_table(sectors, &mirror))?;
            configure_queue(&mapper::find(&self.multipath)?.ok_or(io::ErrorKind::NotFound)?)
        };
        enlarge().map_err(cannot(format!("grow the device {}", self.multipath)))
    }

    /// Returns the device's accesses. There are none if it does not exist.
    pub fn activity(&self) -> Result<Activity, Error> {
        let read = || {
            let Some(number) = mapper::find(&self.multipath)? else {
                return io::Result::Ok(Activity::default());
            };
            let statistics = fs::read_to_string(sysfs(&number).join("stat"))?;
            let bytes = device_size(&device_file(&number)?);
            Ok(Activity { bytes, ..parse_activity(&statistics, &mapper::status(&self.multipath)?) })
        };
        match read() {
            // The device is being made or removed.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENXIO)) => {
                Ok(Activity::default())
            }
            outcome => outcome.map_err(cannot(format!("observe the device {}", self.multipath))),
        }
    }

    /// Tries the held accesses again.
    pub fn retry(&self) -> Result<(), Error> {
        let retry = || {
            let mirror = mapper::find(&self.mirror)?.ok_or(io::ErrorKind::NotFound)?;
            let _reloading = self.reloading.lock();
            let sectors = read_line(&sysfs(&mirror).join("size"))?;
            let leg = leg_of(&mirror)?;
            // A mirror whose last leg has failed refuses all writes until it is loaded again.
            let sectors = sectors.parse().map_err(io::Error::other)?;
            mapper::load(&self.mirror, &mirror_table(sectors, &leg))?;
            mapper::send(&self.multipath, &format!("reinstate_path {mirror}"))
        };
        retry().map_err(cannot(format!("retry the accesses to {}", self.multipath)))
    }

    /// Lets the held accesses and all later errors reach DRBD, which then drops its disk.
    pub fn pass_errors(&self) -> Result<(), Error> {
        self.send_if_present("fail_if_no_path")
    }

    pub fn hold_errors(&self) -> Result<(), Error> {
        self.send_if_present("queue_if_no_path")
    }

    fn send_if_present(&self, message: &str) -> Result<(), Error> {
        // A device whose creation was interrupted has no table, and so no status.
        let send = || match mapper::find(&self.multipath)? {
            Some(_) if !mapper::status(&self.multipath)?.is_empty() => {
                mapper::send(&self.multipath, message)
            }
            _ => Ok(()),
        };
        send().map_err(cannot(format!("send {message} to {}", self.multipath)))
    }

    pub(crate) fn remove(&self) -> Result<(), Error> {
        [&self.multipath, &self.mirror].into_iter().try_for_each(|name| {
            mapper::remove(name).map_err(cannot(format!("remove the device {name}")))
        })
    }
}

/// A mirror with one leg turns every error into EIO, which is the kind that multipath holds.
fn mirror_table(sectors: u64, leg: &str) -> Table<'static> {
    Table { sectors, target: "raid", parameters: format!("raid1 2 0 nosync 2 - {leg} - -") }
}

fn multipath_table(sectors: u64, mirror: &str) -> Table<'static> {
    let parameters = format!("3 queue_if_no_path queue_mode bio 0 1 1 round-robin 0 1 0 {mirror}");
    Table { sectors, target: "multipath", parameters }
}

/// Each new table undoes these settings, or takes them from the device below.
pub(crate) fn configure_queue(number: &str) -> io::Result<()> {
    // A discard would give the file's reserved space away.
    set_in_queue(number, "discard_max_bytes", "0")?;
    // A page that changes while it is being sent would make the copies differ. DRBD asks for
    // stable pages itself, but some kernels replace its flags by those of the device below.
    set_in_queue(number, "stable_writes", "1")
}

pub(crate) fn set_in_queue(number: &str, setting: &str, value: &str) -> io::Result<()> {
    let path = sysfs(number).join("queue").join(setting);
    // A change of a queue may wait for its accesses, so it is not repeated.
    if read_line(&path)? == value { Ok(()) } else { fs::write(path, value) }
}

/// Returns the loop device below a mirror, as `MAJOR:MINOR`.
fn leg_of(mirror: &str) -> io::Result<String> {
    let leg = fs::read_dir(sysfs(mirror).join("slaves"))?.next();
    read_line(&leg.ok_or(io::ErrorKind::NotFound)??.path().join("dev"))
}

fn device_file(number: &str) -> io::Result<PathBuf> {
    Ok(Path::new("/dev").join(fs::canonicalize(sysfs(number))?.file_name().unwrap_or_default()))
}

pub(crate) fn sysfs(number: &str) -> PathBuf {
    Path::new("/sys/dev/block").join(number)
}

pub(crate) fn read_line(path: &Path) -> io::Result<String> {
    Ok(fs::read_to_string(path)?.trim().to_owned())
}

fn parse_activity(statistics: &str, multipath_status: &str) -> Activity {
    const READS: usize = 0;
    const WRITES: usize = 4;
    const IN_FLIGHT: usize = 8;
    let field = |index: usize| -> u64 {
        statistics.split_whitespace().nth(index).and_then(|text| text.parse().ok()).unwrap_or(0)
    };
    Activity {
        completed: field(READS) + field(WRITES),
        is_busy: field(IN_FLIGHT) > 0,
        has_failed: multipath_status.split(' ').any(|word| word == "F"),
        bytes: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_path_and_accesses_in_flight_are_seen() {
        let idle = "  12 0 96 4  30 0 240 9  0 13 13 0 0 0 0 0 0\n";
        let busy = "  12 0 96 4  30 0 240 9  2 13 13 0 0 0 0 0 0\n";
        assert_eq!(
            parse_activity(idle, "2 0 0 0 1 1 A 0 1 0 254:0 A 0 "),
            Activity { completed: 42, is_busy: false, has_failed: false, bytes: 0 }
        );
        assert_eq!(
            parse_activity(busy, "2 1 0 0 1 1 E 0 1 0 254:0 F 1 "),
            Activity { completed: 42, is_busy: true, has_failed: true, bytes: 0 }
        );
    }
}
