//! Warnings about faults that every request may meet.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_mins(1);

/// Logs at most once a minute.
#[derive(Default)]
pub struct RareWarning(Mutex<Option<Instant>>);

impl RareWarning {
    pub fn log(&self, message: impl std::fmt::Display) {
        let mut last = self.0.lock();
        if last.is_none_or(|last| last.elapsed() >= INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!("{message}");
        }
    }
}
