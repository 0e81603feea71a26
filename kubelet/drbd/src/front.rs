//! The devices between DRBD and its users, which keep flushes from it.
//!
//! DRBD never completes a flush without data that is under way when the peer is lost. No flush is
//! needed, because each write to a copy's files is synchronous. So the users get a device that
//! claims to have no cache, for which the kernel drops all flushes.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use crate::{
    Error, device_size,
    error::cannot,
    layers::{configure_queue, read_line, set_in_queue, sysfs},
    mapper::{self, Table},
    replicated_size,
};

/// Returns the device that pods use. It exists only while the copy is the primary.
pub fn device_path(minor: u32) -> PathBuf {
    PathBuf::from(format!("/dev/dm-{minor}"))
}

/// Two linear devices. One that grows has a cache again for a moment, and the other covers for it.
#[derive(Clone, Debug)]
pub struct Front {
    lower: String,
    upper: String,
}

impl Front {
    pub(crate) fn new(resource: &str) -> Front {
        Front { lower: format!("{resource}-front"), upper: resource.to_owned() }
    }

    /// Makes what is missing over a primary, and returns the device for pods. It waits for no access.
    pub fn open(&self, minor: u32) -> Result<PathBuf, Error> {
        let made = self.stack(minor, |bytes| bytes == 0);
        made.map_err(cannot(format!("make the device {}", self.upper)))?;
        Ok(device_path(minor))
    }

    /// Returns whether pods can have the device, which is not so after half a promotion or demotion.
    pub fn is_made(minor: u32) -> bool {
        device_size(&device_path(minor)) > 0
    }

    /// Makes the devices as large as DRBD's is now. This waits as long as writes are held.
    pub fn enlarge(&self) -> Result<(), Error> {
        let enlarge = || {
            let number = mapper::find(&self.upper)?.ok_or(io::ErrorKind::NotFound)?;
            let minor = number.split(':').next_back().and_then(|text| text.parse().ok());
            let minor = minor.ok_or(io::ErrorKind::InvalidData)?;
            // An open device cannot be removed, and two growths at once would uncover both devices.
            let device = File::open(device_path(minor))?;
            device.lock()?;
            // An interrupted growth may have left the upper device with a cache.
            self.stack(minor, |_| false)?;
            let wanted = replicated_size(minor);
            self.stack(minor, |bytes| bytes < wanted)
        };
        enlarge().map_err(cannot(format!("grow the device {}", self.upper)))
    }

    /// Removes the devices, which keep DRBD's open. Fails while they are in use.
    pub(crate) fn remove(&self) -> Result<(), Error> {
        [&self.upper, &self.lower].into_iter().try_for_each(|name| match mapper::remove(name) {
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => Err(Error::HeldOpen),
            removed => removed.map_err(cannot(format!("remove the device {name}"))),
        })
    }

    fn stack(&self, minor: u32, needs_table: impl Fn(u64) -> bool) -> io::Result<()> {
        let mut below = read_line(Path::new(&format!("/sys/block/drbd{minor}/dev")))?;
        // The upper device has DRBD's number. The kernel would give a low number to the next device
        // of any kind, which a container that starts late could then write to.
        for (name, wanted_minor) in [(&self.lower, None), (&self.upper, Some(minor))] {
            let number = match mapper::find(name)? {
                Some(number) => number,
                None => mapper::create_empty(name, wanted_minor)?,
            };
            if needs_table(size_by_number(&number)) {
                // A lower device that has outlasted the upper one may be smaller than DRBD's.
                let sectors = size_by_number(&below) / 512;
                let parameters = format!("{below} 0");
                mapper::load(name, &Table { sectors, target: "linear", parameters })?;
            }
            set_in_queue(&number, "write_cache", "write through")?;
            // After an interrupted growth, the devices below DRBD lack these settings.
            configure_queue(&number)?;
            below = number;
        }
        Ok(())
    }
}

/// Returns 0 for a device without a table, which the kernel does not show yet.
fn size_by_number(number: &str) -> u64 {
    fs::canonicalize(sysfs(number)).map_or(0, |found| device_size(&found))
}
