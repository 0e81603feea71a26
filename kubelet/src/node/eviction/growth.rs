//! Measures the recent growth of each pod's local volumes. Eviction does not free that space, but
//! it stops the pod that fills the disk before other pods lose their files. Ranking by total size
//! would evict a large, idle database first. A volume that has not grown since the disk ran short of
//! room does not count at all.

use std::{
    collections::HashMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use super::thresholds::time_to_use;
use crate::{
    node::{context::Context, pressure::Signal},
    volumes,
};

/// The interval between measurements. Growth is counted over the last one to two intervals.
const PERIOD: Duration = Duration::from_mins(5);

/// The shortest and longest time between two looks at the disk.
const LOOK_MIN: Duration = Duration::from_millis(200);
const LOOK_MAX: Duration = Duration::from_secs(10);
/// A volume that has grown by less is at rest.
const GROWTH_MIN: u64 = 1 << 20;

/// Allocated bytes by file.
type Sizes = HashMap<PathBuf, u64>;

#[derive(Default)]
pub(super) struct Growth {
    /// The last two measurements of all volume images, oldest first.
    measured: Mutex<Option<[Sizes; 2]>>,
    /// The sizes when the disk last had room.
    with_room: Mutex<Sizes>,
}

impl Growth {
    /// Measures the images until the task is stopped.
    pub(super) async fn follow(&self, context: &Context) {
        let mut recorded_at: Option<Instant> = None;
        loop {
            let directory = context.options.paths().local_volumes();
            let look = move || (sizes(&directory), volumes::usable_space(&directory).ok());
            let (sizes, room) = spawn_blocking(look).await.unwrap_or_default();
            if recorded_at.is_none_or(|at| at.elapsed() >= PERIOD) {
                self.record(sizes.clone());
                recorded_at = Some(Instant::now());
            }
            let room = room.filter(|room| *room > 0);
            if room.is_some() {
                *self.with_room.lock() = sizes;
            }
            let pause = room.map_or(LOOK_MAX, |room| time_to_use(Signal::NodeFsAvailable, room));
            sleep(pause.clamp(LOOK_MIN, LOOK_MAX)).await;
        }
    }

    fn record(&self, now: Sizes) {
        let mut measured = self.measured.lock();
        let before = measured.take().map_or_else(|| now.clone(), |[_, newer]| newer);
        *measured = Some([before, now]);
    }

    /// Returns the growth of the images that a pod can write to.
    pub(super) fn for_pod(&self, context: &Context, uid: &str) -> u64 {
        context.volumes.writable_local_files(uid).iter().map(|file| self.for_image(file)).sum()
    }

    fn for_image(&self, file: &Path) -> u64 {
        let now = allocated(file);
        let since = |sizes: &Sizes| now.saturating_sub(sizes.get(file).copied().unwrap_or(0));
        if since(&self.with_room.lock()) < GROWTH_MIN {
            return 0;
        }
        self.measured.lock().as_ref().map_or(0, |[older, _]| since(older))
    }
}

fn sizes(directory: &Path) -> Sizes {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    files.map(|entry| (entry.path(), allocated(&entry.path()))).collect()
}

fn allocated(file: &Path) -> u64 {
    fs::metadata(file).map_or(0, |facts| facts.blocks() * 512)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_growth_counts() {
        let directory = tempfile::tempdir().unwrap();
        let growth = Growth::default();
        let [quiet, new] = ["quiet.img", "new.img"].map(|name| directory.path().join(name));
        let mebibytes = || [&quiet, &new].map(|file| growth.for_image(file) >> 20);
        fs::write(&quiet, vec![1; 3 << 20]).unwrap();
        growth.record(sizes(directory.path()));
        fs::write(&new, vec![1; 1 << 20]).unwrap();
        for expected in [[0, 1], [0, 1], [0, 0]] {
            assert_eq!(mebibytes(), expected);
            growth.record(sizes(directory.path()));
        }

        fs::write(&quiet, vec![1; 9 << 20]).unwrap();
        *growth.with_room.lock() = sizes(directory.path());
        fs::write(&new, vec![1; 4 << 20]).unwrap();
        assert_eq!(mebibytes(), [0, 3], "the first had stopped while the disk had room");
    }
}
