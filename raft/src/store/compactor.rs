//! Deletes compacted history in the background, in steps.

use std::{io, sync::Arc, time::Duration};

use kontiki_base::CancellationToken;
use tokio::time::{Instant, sleep};

use super::Inner;
use crate::{
    failpoints::{Step, pass},
    mvcc::compact::{self, CompactionProgress},
    runtime::blocking,
    state::AppliedState,
    types::Revision,
};

/// Changes that are examined per step, which makes one write.
const CHANGES_PER_STEP: usize = 1_000;
/// A pause is this many times as long as the step before it. All members compact at once, so
/// without pauses the requests of a cluster that is short of CPU would stand still.
const PAUSE_FACTOR: u32 = 12;
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The factor is divided by this for each compaction that comes before the work is done.
const CATCH_UP_DIVISOR: u32 = 3;

/// The pauses until nothing is left to delete.
struct Pauses {
    compact_revision: Revision,
    factor: u32,
}

impl Pauses {
    fn new(compact_revision: Revision) -> Pauses {
        Pauses { compact_revision, factor: PAUSE_FACTOR }
    }

    fn after(&mut self, step: Duration, compact_revision: Revision, is_urgent: bool) -> Duration {
        if std::mem::replace(&mut self.compact_revision, compact_revision) != compact_revision {
            self.factor = (self.factor / CATCH_UP_DIVISOR).max(1);
        }
        let factor = if is_urgent { 1 } else { self.factor };
        (step * factor).clamp(PAUSE_MIN, PAUSE_MAX)
    }
}

/// Deletes whatever each new compact revision allows.
pub(super) async fn run(inner: Arc<Inner>, shutdown: CancellationToken) -> io::Result<()> {
    let mut applied = inner.state.watch_applied();
    loop {
        let compact_revision = applied.borrow_and_update().compact_revision;
        let mut pauses = Pauses::new(compact_revision);
        while !shutdown.is_cancelled() {
            let start = Instant::now();
            let state = inner.state.clone();
            let step = blocking(move || step(&state)).await;
            if !step.map_err(io::Error::other)?? {
                break;
            }
            let is_urgent = inner.state.is_reclaiming_awaited() || inner.health.is_short_of_space();
            let pause = pauses.after(start.elapsed(), applied.borrow().compact_revision, is_urgent);
            let _ = shutdown.run_until_cancelled(sleep(pause)).await;
        }
        let risen = applied.wait_for(|applied| applied.compact_revision != compact_revision);
        tokio::select! { biased;
            () = shutdown.cancelled() => return Ok(()),
            risen = risen => if risen.is_err() { return Ok(()) },
        }
    }
}

/// Runs one step; `false` if there is nothing left to delete.
fn step(state: &AppliedState) -> io::Result<bool> {
    let db = state.db();
    let step = {
        let view = db.read_once();
        match compact::plan(&view, CHANGES_PER_STEP)? {
            Some(step) => step,
            None => {
                state.set_reclaimed(CompactionProgress::load(&view)?.reclaimed());
                return Ok(false);
            }
        }
    };
    pass(Step::Compaction)?;
    for (space, from, to) in &step.ranges {
        db.remove_range(*space, from, to)?;
    }
    let reclaimed: Revision = step.progress.reclaimed();
    db.write(step.writes())?;
    state.set_reclaimed(reclaimed);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_shrink_for_urgent_work_and_with_each_missed_compaction() {
        let mut pauses = Pauses::new(Revision(1));
        let steps =
            [(1, false), (1, true), (1, false), (2, false), (2, false), (3, false), (4, false)];
        let millis = steps.map(|(revision, is_urgent)| {
            pauses.after(Duration::from_millis(10), Revision(revision), is_urgent).as_millis()
        });
        assert_eq!(millis, [120, 10, 120, 40, 40, 10, 10]);
    }
}
