//! Gives disk space back while it is short.
//!
//! RocksDB frees the space of deleted values only when further writes make it merge tables, and the
//! log shrinks only when it grows. So a member that is short of space does both itself, in rounds.
//! Each step needs room before it frees any, and is left out if that is missing.
//!
//! ```text
//! drop the history -> flush the state -> purge the log -> rewrite history -> rewrite current values
//! ```

use std::{io, path::PathBuf, sync::Arc, time::Duration};

use kontiki_base::CancellationToken;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::Inner;
use crate::{
    command::Command,
    disk::space::DiskSpace,
    error::Error,
    mvcc::Space,
    options::{Options, Tuning},
    runtime::blocking,
    types::Revision,
};

/// The interval of checks while space is short.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// The pause between rounds while little is written.
const IDLE_PAUSE: Duration = Duration::from_secs(60);
/// Charges that are worth a round before that pause has ended.
const SPENT_WORTH_A_ROUND: u64 = 1 << 20;
/// How long a round waits for Raft, which delays a purge for a member that is catching up.
const STEP_MAX: Duration = Duration::from_secs(3);
/// The room for the small files of a flush.
const FLUSH_BYTES: u64 = 1 << 20;
/// The room for a new write-ahead log, which RocksDB preallocates, and a table of kept entries.
const LOG_REWRITE_BYTES: u64 = 12 << 20;
/// Unless a proposal waits, current values rest this many times as long as their rewrite took.
const REST_FACTOR: u32 = 10;

pub(super) struct Reclaimer {
    inner: Arc<Inner>,
    directory: PathBuf,
    tuning: Tuning,
    /// The last round of this shortage.
    last: Option<Round>,
    /// The revision whose current values were last rewritten, and the end of the rest after that.
    rewritten: Option<(Revision, Instant)>,
}

#[derive(Clone, Copy)]
struct Round {
    ended: Instant,
    compact_revision: Revision,
}

impl Reclaimer {
    pub(super) fn new(inner: Arc<Inner>, options: &Options) -> Reclaimer {
        let directory = options.data_dir.clone();
        Reclaimer { inner, directory, tuning: options.tuning.clone(), last: None, rewritten: None }
    }

    pub(super) async fn run(mut self, shutdown: CancellationToken) {
        let inner = self.inner.clone();
        let work = async {
            loop {
                inner.reserve.needs_room.notified().await;
                while inner.health.is_short_of_space() || inner.reserve.is_awaited() {
                    if self.is_due() {
                        self.run_round().await;
                    }
                    let _ = timeout(LOOK_EVERY, inner.reserve.needs_room.notified()).await;
                }
                self.last = None;
                let db = inner.state.db();
                let _ = blocking(move || db.limit_merges(u64::MAX)).await;
            }
        };
        let _: Option<()> = shutdown.run_until_cancelled(work).await;
    }

    fn is_due(&self) -> bool {
        let Some(last) = self.last else { return true };
        let reserve = &self.inner.reserve;
        let is_needed = reserve.is_awaited() || reserve.spent() >= SPENT_WORTH_A_ROUND;
        is_needed
            || last.ended.elapsed() >= IDLE_PAUSE
            || last.compact_revision != self.inner.state.applied().compact_revision
    }

    async fn run_round(&mut self) {
        let inner = self.inner.clone();
        let spent = inner.reserve.spent();
        self.drop_history().await;
        let compact_revision = inner.state.applied().compact_revision;
        if let Err(error) = self.free_files(compact_revision).await {
            tracing::warn!("cannot give disk space back: {error}");
        }
        inner.reserve.settle(spent);
        self.last = Some(Round { ended: Instant::now(), compact_revision });
    }

    async fn drop_history(&self) {
        let applied = self.inner.state.applied();
        if self.tuning.drops_history_when_full
            && self.inner.health.refuses_puts()
            && applied.revision > applied.compact_revision
            && let Err(error) =
                self.inner.propose(Command::Compact { revision: applied.revision }).await
        {
            tracing::debug!(revision = %applied.revision, "not compacted: {error}");
        }
    }

    async fn free_files(&mut self, compact_revision: Revision) -> Result<(), Error> {
        let inner = self.inner.clone();
        let db = inner.state.db();
        if self.available().await? >= LOG_REWRITE_BYTES {
            let log = inner.log.clone();
            in_background(move || log.drop_duplicates()).await?;
        }
        let room = self.measure().await?;
        let limited = db.clone();
        in_background(move || limited.limit_merges(room)).await?;
        self.purge_log(room).await;
        let mut reclaimed = inner.state.watch_reclaimed();
        let _ = reclaimed.wait_for(|below| *below >= compact_revision).await;
        if self.measure().await? < FLUSH_BYTES {
            return Ok(());
        }
        let is_flushed = matches!(timeout(STEP_MAX, inner.flush_state()).await, Ok(Ok(_)));
        let is_purged = self.purge_log(room).await;
        if is_flushed && is_purged && self.measure().await? >= LOG_REWRITE_BYTES {
            let log = inner.log.clone();
            in_background(move || log.shrink()).await?;
        }
        if self.last.is_none_or(|last| last.compact_revision != compact_revision) {
            for space in [Space::History, Space::Changes, Space::Meta] {
                self.shrink(space).await?;
            }
        }
        let revision = inner.state.applied().revision;
        let start = Instant::now();
        let is_worth_it = self.rewritten.is_none_or(|(rewritten, rests_until)| {
            rewritten != revision && (rests_until <= start || inner.reserve.is_awaited())
        });
        if is_worth_it && self.shrink(Space::Current).await? {
            self.rewritten = Some((revision, Instant::now() + start.elapsed() * REST_FACTOR));
        }
        self.measure().await.map(drop)
    }

    /// Purges what the flushed state has, apart from the newest entries, which spare a member that
    /// is a little behind a snapshot. Returns whether that has happened.
    async fn purge_log(&self, room: u64) -> bool {
        let inner = &self.inner;
        let flushed = inner.raft.metrics().borrow_watched().snapshot.map(|id| id.index);
        let excess = inner.log.last_beyond(room / 8).or(inner.log.last_at_start());
        let Some(index) = excess.min(flushed) else { return true };
        matches!(timeout(STEP_MAX, inner.purge_log(index)).await, Ok(Ok(())))
    }

    /// Returns whether there was room to rewrite the space.
    async fn shrink(&self, space: Space) -> Result<bool, Error> {
        // The rest is for the proposals that are accepted meanwhile.
        let room = self.measure().await? / 3 * 2;
        let db = self.inner.state.db();
        in_background(move || db.shrink(space, room)).await
    }

    /// Returns the room that a flush of the state would leave.
    async fn measure(&self) -> Result<u64, Error> {
        Ok(self.available().await?.saturating_sub(self.inner.state.db().unflushed_bytes()))
    }

    /// Measures the disk, and tells the proposals that wait.
    async fn available(&self) -> Result<u64, Error> {
        let directory = self.directory.clone();
        let space = in_background(move || DiskSpace::measure(&directory)).await?;
        self.inner.reserve.note_space(space, self.tuning.disk_reserve, &self.inner.state.db());
        Ok(space.available)
    }
}

async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    Ok(blocking(work).await.map_err(|_| Error::ShutDown)??)
}
