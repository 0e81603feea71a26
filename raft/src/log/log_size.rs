//! The approximate size of the log in bytes.
//!
//! openraft counts entries when it decides what to purge, but one entry may be a thousand times as
//! large as another. Sizes are kept for runs of about a MiB. Only entries that were appended since
//! the start are counted: before that the bound held.

use std::collections::VecDeque;

/// The minimum size of a run.
const RUN_BYTES: u64 = 1 << 20;

/// The sizes of runs of entries.
#[derive(Debug, Default)]
pub(super) struct LogSize(VecDeque<Run>);

/// A run of entries.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    last: u64,
    bytes: u64,
}

impl LogSize {
    /// Entries up to `last` were appended.
    pub(super) fn append(&mut self, last: u64, bytes: u64) {
        match self.0.back_mut() {
            Some(run) if run.bytes < RUN_BYTES => {
                *run = Run { last, bytes: run.bytes + bytes };
            }
            _ => self.0.push_back(Run { last, bytes }),
        }
    }

    /// Entries from `first_gone` on are gone.
    pub(super) fn truncate(&mut self, first_gone: u64) {
        while let Some(run) = self.0.pop_back() {
            let before = self.0.back().map(|run| run.last);
            if run.last < first_gone {
                self.0.push_back(run);
                return;
            }
            if before.is_none_or(|before| before + 1 < first_gone) && first_gone > 0 {
                self.0.push_back(Run { last: first_gone - 1, ..run });
                return;
            }
        }
    }

    /// Entries before `first_kept` are gone.
    pub(super) fn purge(&mut self, first_kept: u64) {
        while self.0.front().is_some_and(|run| run.last < first_kept) {
            self.0.pop_front();
        }
    }

    /// Approximate bytes of the entries after `index`.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        self.0.iter().rev().take_while(|run| run.last > index).map(|run| run.bytes).sum()
    }

    /// The last entry to purge so that the rest has at most `bytes`.
    pub(super) fn last_beyond(&self, bytes: u64) -> Option<u64> {
        let mut kept = 0;
        for run in self.0.iter().rev() {
            kept += run.bytes;
            if kept > bytes {
                return Some(run.last);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_marks(marks: &[(u64, u64)]) -> LogSize {
        let mut size = LogSize::default();
        for (last, mib) in marks {
            size.append(*last, mib << 20);
        }
        size
    }

    #[test]
    fn size_after_an_entry_and_the_purge_point_are_computed() {
        let size = with_marks(&[(10, 4), (20, 4), (30, 4)]);
        assert_eq!(size.bytes_after(0), 12 << 20);
        assert_eq!(size.bytes_after(20), 4 << 20);
        assert_eq!(size.bytes_after(30), 0);
        assert_eq!(size.last_beyond(12 << 20), None);
        assert_eq!(size.last_beyond(9 << 20), Some(10));
        assert_eq!(size.last_beyond(4 << 20), Some(20));
        assert_eq!(size.last_beyond(0), Some(30));
    }

    #[test]
    fn small_appends_share_a_run() {
        let mut size = LogSize::default();
        for last in 0..10_000 {
            size.append(last, 1 << 10);
        }
        assert_eq!(size.0.len(), 10);
        assert_eq!(size.bytes_after(0), 10_000 << 10);
    }

    #[test]
    fn purged_and_truncated_entries_are_not_counted() {
        let mut size = with_marks(&[(10, 4), (20, 4), (30, 4)]);
        size.purge(11);
        assert_eq!(size.bytes_after(0), 8 << 20);
        size.truncate(21);
        assert_eq!(size.bytes_after(0), 4 << 20);
        size.truncate(16);
        assert_eq!(size.0.back().map(|run| run.last), Some(15));
        size.truncate(0);
        assert_eq!(size.bytes_after(0), 0);
    }
}
