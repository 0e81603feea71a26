//! When the next backup is due, and which ones are deleted. Pure.

use std::{num::NonZeroUsize, time::Duration};

use jiff::Timestamp;

use super::name::{Name, Stored};

/// The time until the next backup, after one at `last`.
///
/// One that is more than an interval ahead was made by a wrong clock, and does not count.
pub(super) fn wait(last: Option<Timestamp>, now: Timestamp, interval: Duration) -> Duration {
    let due = last.and_then(|last| last.checked_add(interval).ok());
    let left = due.and_then(|due| Duration::try_from(now.duration_until(due)).ok());
    left.filter(|left| *left <= interval * 2).unwrap_or_default()
}

/// The backup that makes `new` unnecessary: one of this interval, by a leader that could not record
/// it.
pub(super) fn recent(stored: &[Stored], new: &Name, interval: Duration) -> Option<Stored> {
    let is_recent = |one: &&Stored| {
        one.name.has_origin_of(new) && !wait(Some(one.name.time), new.time, interval).is_zero()
    };
    stored.iter().filter(is_recent).max().copied()
}

/// The backups to delete after `new` was written, so that `retention` remain with it.
pub(super) fn expired(stored: &[Stored], new: &Name, retention: NonZeroUsize) -> Vec<Name> {
    let mut earlier: Vec<Name> =
        stored.iter().map(|one| one.name).filter(|name| name.precedes(new)).collect();
    earlier.sort();
    earlier.truncate(earlier.len().saturating_sub(retention.get() - 1));
    earlier
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_secs(100);

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn stored((cluster, generation, second): (u64, u64, i64)) -> Stored {
        Stored { name: Name { cluster, generation, time: at(second), revision: 1 }, bytes: 1 }
    }

    #[test]
    fn backup_is_due_one_interval_after_the_last() {
        for (last, expected) in [
            (None, 0),
            (Some(1_000), 100),
            (Some(940), 40),
            (Some(900), 0),
            (Some(10), 0),
            (Some(1_005), 105),
            (Some(1_101), 0),
        ] {
            assert_eq!(wait(last.map(at), at(1_000), INTERVAL).as_secs(), expected, "{last:?}");
        }
    }

    #[test]
    fn only_an_own_backup_of_this_interval_counts() {
        let new = stored((1, 1, 1_000)).name;
        let others = [(1, 1, 900), (2, 1, 990), (1, 2, 990), (1, 1, 5_000)].map(stored);
        assert_eq!(recent(&others, &new, INTERVAL), None);
        let own = stored((1, 1, 901));
        assert_eq!(recent(&[&others[..], &[own]].concat(), &new, INTERVAL), Some(own));
    }

    #[test]
    fn retention_deletes_the_oldest_own_backups() {
        let all =
            [(1, 2, 30), (1, 2, 10), (1, 2, 20), (2, 2, 5), (1, 1, 5), (1, 2, 99)].map(stored);
        let new = stored((1, 2, 40)).name;
        for (retention, expected) in [(1, &[10, 20, 30][..]), (3, &[10]), (4, &[]), (9, &[])] {
            let deleted = expired(&all, &new, NonZeroUsize::new(retention).unwrap());
            let seconds: Vec<i64> = deleted.iter().map(|name| name.time.as_second()).collect();
            assert_eq!(seconds, expected, "{retention}");
        }
    }
}
