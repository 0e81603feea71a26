//! Pure functions that decide when the next backup is due, and which backups have expired.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use kontiki_config::backups::Retention;

use super::name::{Name, Stored};

/// Returns the time until the next backup is due, given the time of the `last` backup.
///
/// A backup more than one interval in the future comes from a wrong clock, and is ignored.
pub(super) fn wait(last: Option<Timestamp>, now: Timestamp, interval: Duration) -> Duration {
    let due = last.and_then(|last| last.checked_add(interval).ok());
    let left = due.and_then(|due| Duration::try_from(now.duration_until(due)).ok());
    left.filter(|left| *left <= interval * 2).unwrap_or_default()
}

/// Returns a backup from the current interval that makes `new` unnecessary. Such a backup exists if
/// a leader wrote it but could not record it.
pub(super) fn recent(stored: &[Stored], new: &Name, interval: Duration) -> Option<Stored> {
    let is_recent = |backup: &&Stored| {
        backup.name.has_origin_of(new)
            && !wait(Some(backup.name.time), new.time, interval).is_zero()
    };
    stored.iter().filter(is_recent).max().copied()
}

/// Whether a destination has neither the backup `last` nor a later one of its generation.
pub(super) fn is_missing(last: &Name, stored: &[Stored]) -> bool {
    !stored.iter().any(|backup| backup.name == *last || last.precedes(&backup.name))
}

/// Returns the backups that no rule of `retention` keeps. `names` must be sorted and belong to one
/// generation.
///
/// As in restic, a tier counts only periods that have backups, so a cluster that was off for a month
/// loses none. Periods are those of UTC, and weeks begin on Monday.
pub(super) fn expired(names: &[Name], retention: &Retention) -> Vec<Name> {
    let mut kept: BTreeSet<Name> = names.iter().rev().take(retention.last.get()).copied().collect();
    let tiers = [
        (retention.hourly, "%Y-%j-%H"),
        (retention.daily, "%Y-%j"),
        (retention.weekly, "%G-%V"),
        (retention.monthly, "%Y-%m"),
    ];
    for (count, period_format) in tiers {
        let mut periods = BTreeSet::new();
        let is_last_of_its_period =
            |name: &&Name| periods.insert(name.time.strftime(period_format).to_string());
        kept.extend(names.iter().rev().filter(is_last_of_its_period).take(count));
    }
    names.iter().filter(|name| !kept.contains(name)).copied().collect()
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

    fn last(count: usize) -> Retention {
        Retention {
            last: count.try_into().unwrap(),
            hourly: 0,
            daily: 0,
            weekly: 0,
            monthly: 0,
            deleted_claims: Duration::ZERO,
        }
    }

    /// Takes a backup at each time, and returns the times of those that remain.
    fn remaining(times: impl Iterator<Item = Timestamp>, retention: &Retention) -> Vec<String> {
        let mut names = Vec::new();
        for (time, revision) in times.zip(1..) {
            names.push(Name { cluster: 1, generation: 1, revision, time });
            let expired = expired(&names, retention);
            names.retain(|name| !expired.contains(name));
        }
        names.iter().map(|name| name.time.strftime("%m-%d %H").to_string()).collect()
    }

    #[test]
    fn a_backup_with_a_wrong_time_expires_in_its_turn() {
        let times = [1, 99, 2, 3].map(|hour| at(hour * 3_600));
        assert_eq!(remaining(times.into_iter(), &last(2)), ["01-01 02", "01-01 03"]);
    }

    /// `restic forget` of version 0.14 keeps the same snapshots.
    #[test]
    fn tiers_keep_the_last_backup_of_each_period() {
        let first: Timestamp = "2026-11-20T03:00:00Z".parse().unwrap();
        let times = (0..72).map(|step| at(first.as_second() + step * 15 * 3_600));
        let retention = Retention { hourly: 3, daily: 3, weekly: 3, monthly: 3, ..last(2) };
        let expected =
            "11-30 18, 12-20 18, 12-27 15, 12-31 09, 01-01 15, 01-02 06, 01-02 21, 01-03 12";
        assert_eq!(remaining(times, &retention).join(", "), expected);
    }
}
