//! Detects whether the main runtime of a process is still making progress.
//!
//! Heartbeats and their answers come from another thread, so they would go on while it hangs.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const MARK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub async fn mark_periodically(self) {
        loop {
            *self.0.lock() = Some(Instant::now());
            sleep(MARK_INTERVAL).await;
        }
    }

    pub fn has_stalled_for(&self, limit: Duration) -> bool {
        self.0.lock().is_some_and(|marked| marked.elapsed() > limit)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use tokio::time::timeout;

    use super::*;

    const STALL_MAX: Duration = Duration::from_secs(10);

    #[tokio::test(start_paused = true)]
    async fn a_stall_lasts_while_the_task_is_not_polled() {
        let progress = Progress::default();
        let mut task = pin!(progress.clone().mark_periodically());
        for _ in 0..2 {
            timeout(STALL_MAX * 3, &mut task).await.unwrap_err();
            assert!(!progress.has_stalled_for(STALL_MAX));
            sleep(STALL_MAX + MARK_INTERVAL).await;
            assert!(progress.has_stalled_for(STALL_MAX));
        }
    }
}
