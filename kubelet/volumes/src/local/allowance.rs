//! Keeps local volumes from taking the last room of their disk.
//!
//! Images are sparse, so volumes may have more free blocks than the disk. When that runs short, each
//! file system is told to hand out only as many as the disk can still take. A pod then gets "No space
//! left on device" for the write itself, its file system stays sound, and it can delete files. The
//! setting ends with the mount.

use std::{
    fs, io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::time::sleep;

use super::{device::Device, mounted::Mounted, space};
use crate::{VolumeManager, in_background};

/// With more room, volumes show their own free space.
const NEAR_BYTES: u64 = 4 << 30;
/// The interval of checks near the floor, and far from it.
const NEAR_INTERVAL: Duration = Duration::from_millis(200);
const FAR_INTERVAL: Duration = Duration::from_secs(1);
/// ext4 itself reserves a fiftieth of its blocks for metadata, and at most this many.
const OWN_RESERVE_MAX: u64 = 4_096;

/// The figures of a mounted volume.
#[derive(Clone, Copy, Debug)]
struct Usage {
    block_bytes: u64,
    blocks: u64,
    free: u64,
    /// The blocks that pods have written, and that the image has not got yet.
    delayed: u64,
}

impl Usage {
    fn measure(image: &Path) -> io::Result<(Device, Usage)> {
        let mounted = Mounted::open(image)?;
        let device = Device::numbered(rustix::fs::fstat(mounted.as_fd())?.st_dev)?;
        let facts = rustix::fs::fstatvfs(mounted.as_fd())?;
        let delayed = fs::read_to_string(device.file_system().join("delayed_allocation_blocks"))?;
        let delayed = delayed.trim().parse().map_err(io::Error::other)?;
        let block_bytes = facts.f_frsize;
        Ok((device, Usage { block_bytes, blocks: facts.f_blocks, free: facts.f_bfree, delayed }))
    }

    /// Returns the blocks to withhold, so that at most `room` bytes can be allocated.
    fn withheld(self, room: u64) -> u64 {
        let own = OWN_RESERVE_MAX.min(self.blocks / 50);
        self.free.saturating_sub(room / self.block_bytes).max(own)
    }
}

impl VolumeManager {
    /// Limits the local volumes until the task is stopped. `floor` maps the capacity of their disk
    /// to the bytes that they must leave free.
    pub async fn limit_local_volumes(
        self: Arc<Self>,
        floor: impl Fn(u64) -> u64 + Clone + Send + 'static,
    ) {
        // An earlier kubelet may have left limits.
        let mut may_have_limits = true;
        loop {
            let manager = self.clone();
            let floor = floor.clone();
            let checked = in_background(move || manager.check_room(floor, may_have_limits)).await;
            may_have_limits = checked.unwrap_or(false);
            sleep(if may_have_limits { NEAR_INTERVAL } else { FAR_INTERVAL }).await;
        }
    }

    /// Sets or lifts the limits. Returns whether any may be left.
    fn check_room(&self, floor: impl Fn(u64) -> u64, may_have_limits: bool) -> io::Result<bool> {
        let directory = self.options.paths.local_volumes();
        let [capacity, free] = space::capacity_and_free(&directory)?;
        let room = free.saturating_sub(floor(capacity));
        let is_near = room < NEAR_BYTES;
        if !is_near && !may_have_limits {
            return Ok(false);
        }
        let images = images(&directory)?;
        // An open descriptor would make the unmount of a volume fail.
        let lock = |image: &PathBuf| {
            let lock = self.local_volumes.lock(image.file_stem()?.to_str()?);
            Some((lock.try_lock_owned().ok()?, Usage::measure(image).ok()))
        };
        let locked: Vec<_> = images.iter().filter_map(lock).collect();
        let volumes = || locked.iter().filter_map(|(_, measured)| measured.as_ref());
        let delayed: u64 = volumes().map(|(_, usage)| usage.delayed * usage.block_bytes).sum();
        let room = if is_near { room.saturating_sub(delayed) } else { u64::MAX };
        for (device, usage) in volumes() {
            device.limit_dirty_pages(is_near);
            let setting = device.file_system().join("reserved_clusters");
            // Without the setting, the kubelet still kills the pods that fill the disk.
            if let Err(error) = fs::write(&setting, usage.withheld(room).to_string()) {
                tracing::debug!("cannot write {}: {error}", setting.display());
            }
        }
        Ok(is_near || locked.len() < images.len())
    }
}

fn images(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let files = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    Ok(files.filter(|file| file.extension().is_some_and(|end| end == "img")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_hands_out_no_more_than_the_disk_has() {
        let usage = |blocks, free| Usage { block_bytes: 4096, blocks, free, delayed: 0 };
        for (usage, room_blocks, withheld) in [
            (usage(1_000_000, 900_000), 100_000, 800_000),
            (usage(1_000_000, 900_000), 0, 900_000),
            (usage(1_000_000, 900_000), 2_000_000, 4_096),
            (usage(10_000, 9_000), 2_000_000, 200),
        ] {
            assert_eq!(usage.withheld(room_blocks * 4096), withheld, "{usage:?}");
        }
    }
}
