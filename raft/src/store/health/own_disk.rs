//! Checking this member's own disk.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::{
    task::JoinError,
    time::{Instant, timeout},
};

use super::Inner;
use crate::{
    disk::space::{self, DiskSpace, SpareFile},
    metrics,
    options::Tuning,
    peer::MemberHealth,
    runtime::blocking,
};

/// How long a check waits for the file system.
const PROBE_MAX: Duration = Duration::from_millis(200);

/// Reads the free space of a disk that may hang.
pub(in crate::store) struct SpaceProbe {
    directory: PathBuf,
    pub(super) reserve: Option<u64>,
    spare: Option<Arc<SpareFile>>,
    /// A reading that has not returned: no other one is started.
    pending: Option<BoxFuture<'static, Result<Option<DiskSpace>, JoinError>>>,
}

impl SpaceProbe {
    pub(in crate::store) fn new(directory: PathBuf, tuning: &Tuning) -> SpaceProbe {
        let spare = tuning.spare_file.clone().map(|path| Arc::new(SpareFile::new(path)));
        SpaceProbe { directory, reserve: tuning.disk_reserve, spare, pending: None }
    }

    /// The space now; `None` if it cannot be read in time.
    pub(super) async fn read(&mut self) -> Option<DiskSpace> {
        let directory = self.directory.clone();
        let reserve = self.reserve;
        let spare = self.spare.clone();
        let read = move || match spare {
            Some(spare) => spare.space_with_it(&directory, reserve).ok(),
            None => DiskSpace::measure(&directory).ok(),
        };
        let reading = self.pending.get_or_insert_with(|| Box::pin(blocking(read)));
        let read = timeout(PROBE_MAX, reading).await.ok()?;
        self.pending = None;
        read.ok().flatten()
    }
}

impl Inner {
    /// Updates this member's health, and logs what has changed. Without a reading, the space level
    /// stays as it was.
    pub(super) fn check_own_disk(
        &self,
        space: Option<DiskSpace>,
        reserve: Option<u64>,
        lease: Duration,
    ) {
        let limit = lease / 2;
        let fsyncs = self.log.fsync_latencies().summary(limit, Instant::now());
        self.health.disk_stutters.store(fsyncs.stutters, Ordering::Relaxed);
        if let Some(median) = self.log.fsync_latencies().median() {
            self.health.usual_fsync.set(median);
        }
        let before = self.health.own();
        let metrics = metrics::health();
        let level = space.map_or(before.space, |space| {
            metrics.disk_available_bytes.set(i64::try_from(space.available).unwrap_or(i64::MAX));
            let reserve = space.reserve(reserve);
            let level = space::level(before.space, space.available, reserve);
            let available = space.available;
            if level > before.space {
                tracing::error!(
                    space = ?level, available, reserve, "the disk of the data folder is full"
                );
            } else if level < before.space {
                tracing::info!(
                    space = ?level, available, reserve, "the disk of the data folder has free space"
                );
            }
            level
        });
        let corrupt = self.corruption.reason().is_some();
        // Where all members are stalled now and then, chance decides whose fsyncs are hit. The
        // others must not look faster, or leadership would go round.
        let stall = self.stall_detector.recent_stall();
        let fsync_p99 = if fsyncs.is_slow { fsyncs.tail } else { fsyncs.tail.max(stall) };
        let now = MemberHealth { fsync_p99, slow: fsyncs.is_slow, space: level, corrupt };
        if now.slow != before.slow {
            let p99 = fsyncs.tail;
            if now.slow {
                tracing::warn!(?p99, ?limit, fsyncs = fsyncs.count, "the disk of the log is slow");
            } else {
                tracing::info!(?p99, ?limit, "the disk of the log is no longer slow");
            }
        }
        let bytes = i64::try_from(self.state.db().disk_bytes()).unwrap_or(i64::MAX);
        let database = &metrics::store().database;
        database.bytes.set(bytes);
        database.api_bytes.set(bytes);
        database.bytes_in_use.set(bytes);
        if let Some(space) = space {
            self.reserve.note_space(space, reserve, &self.state.db());
            let room = space.available.saturating_sub(space.reserve(reserve));
            database.quota_bytes.set(bytes.saturating_add_unsigned(room));
        }
        // Alerts and the doctor must also see a disk that is slow by few but long fsyncs.
        let shown = if fsyncs.is_slow { fsyncs.tail } else { fsyncs.p99 };
        metrics.fsync_p99_seconds.set(shown.as_secs_f64());
        metrics.disk_full.set(level as i64);
        metrics.corrupt.set(i64::from(corrupt));
        *self.health.own.lock() = now;
    }
}
