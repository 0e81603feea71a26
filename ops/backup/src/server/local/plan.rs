//! Pure functions that decide when a local snapshot is due, and how many the disk can afford.

use std::{collections::BTreeMap, time::Duration};

use jiff::Timestamp;

use crate::server::{
    directory::{FREE_BYTES_MAX, FREE_SHARE},
    line::Line,
    name::{Name, Stored},
    plan,
};

const INTERVAL: Duration = Duration::from_hours(12);
const COUNT_MAX: usize = 5;
/// Snapshots take at most this part of the space that would be free without them. So they give way
/// as the disk fills, long before the kubelet evicts pods or the store needs its reserve.
const SPACE_SHARE: u64 = 5;

/// Sorts snapshots, oldest first. The order within a generation is that of revisions, since a clock
/// can be wrong. Generations have random numbers, so those other than `own` go by their times.
pub(super) fn sort(snapshots: &mut [Stored], own: Option<&Line>) {
    let mut last_times = BTreeMap::new();
    for Stored { name, .. } in &*snapshots {
        let last = last_times.entry(name.generation).or_insert(name.time);
        *last = name.time.max(*last);
    }
    snapshots.sort_by_key(|Stored { name, .. }| {
        (own.is_some_and(|own| own.is_own(name)), last_times[&name.generation], *name)
    });
}

/// Whether a snapshot is due. The files are the only record, so restarts change nothing.
pub(super) fn is_due(sorted: &[Stored], own: &Line, now: Timestamp) -> bool {
    let newest = sorted.last().filter(|newest| own.is_own(&newest.name));
    plan::wait(newest.map(|newest| newest.name.time), now, INTERVAL).is_zero()
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the disk of the data folder is too full: {} MiB are available, and a snapshot needs {} MiB; \
     make room",
    available >> 20,
    needed.div_ceil(1 << 20)
)]
pub(super) struct NoRoom {
    available: u64,
    needed: u64,
}

/// The space on the disk of the snapshots, in bytes.
#[derive(Clone, Copy)]
pub(super) struct Disk {
    available: u64,
    /// What no snapshot may take: twice the store's reserve.
    untouchable: u64,
}

impl Disk {
    pub(super) fn new(available: u64, capacity: u64) -> Disk {
        // Some network file systems report no sizes.
        let available = if capacity == 0 { u64::MAX } else { available };
        Disk { available, untouchable: FREE_BYTES_MAX.min(capacity / FREE_SHARE) }
    }

    /// Fails unless a snapshot leaves as much free as it takes, beyond the untouchable space, below
    /// which the kubelet kills pods.
    pub(super) fn check_room(self, bytes: u64) -> Result<(), NoRoom> {
        let needed = self.untouchable + 2 * bytes;
        if self.available >= needed {
            Ok(())
        } else {
            Err(NoRoom { available: self.available, needed })
        }
    }

    /// Returns the snapshots that are to be deleted. The newest always stays. The one from before an
    /// upgrade does not count as one of the five, and is the last to give way.
    pub(super) fn surplus(self, sorted: &[Stored], before_upgrade: Option<Name>) -> Vec<Name> {
        let taken: u64 = sorted.iter().map(|stored| stored.bytes).sum();
        let budget = self.available.saturating_add(taken) / SPACE_SHARE;
        let mut ranked: Vec<&Stored> = sorted.iter().rev().collect();
        let is_before_upgrade = |stored: &&Stored| Some(stored.name) == before_upgrade;
        let count_max = COUNT_MAX + usize::from(ranked.iter().any(is_before_upgrade));
        if let [_newest, older @ ..] = &mut ranked[..] {
            older.sort_by_key(|stored| !is_before_upgrade(stored));
        }
        let mut total = 0;
        let affordable = ranked.iter().take(count_max).take_while(|stored| {
            total += stored.bytes;
            total <= budget
        });
        ranked.iter().skip(affordable.count().max(1)).map(|stored| stored.name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3_600).unwrap()
    }

    fn snapshot((generation, revision, hour): (u64, u64, i64)) -> Stored {
        Stored { name: Name { cluster: 1, generation, revision, time: at(hour) }, bytes: 10 }
    }

    #[test]
    fn one_is_due_twelve_hours_after_the_newest_of_this_generation() {
        for (newest, expected) in [
            (None, true),
            (Some((1, 1, 89)), false),
            (Some((1, 1, 88)), true),
            (Some((2, 1, 99)), true),
            (Some((1, 1, 500)), true),
        ] {
            let sorted = Vec::from_iter(newest.map(snapshot));
            assert_eq!(is_due(&sorted, &Line::new(1, 1), at(100)), expected, "{newest:?}");
        }
    }

    #[test]
    fn a_wrong_clock_does_not_make_a_snapshot_the_newest() {
        let mut all = [(3, 9, 20), (3, 8, 30), (7, 5, 10), (5, 6, 99)].map(snapshot);
        sort(&mut all, Some(&Line::new(1, 3)));
        assert_eq!(all.map(|stored| stored.name.revision), [5, 6, 8, 9]);
        sort(&mut all, None);
        assert_eq!(all.map(|stored| stored.name.revision), [5, 8, 9, 6]);
    }

    #[test]
    fn five_are_kept_and_all_but_one_give_way_on_a_full_disk() {
        for (count, available, expected) in
            [(0, 0, 0), (5, 200, 0), (7, 900, 2), (5, 199, 1), (5, 50, 3), (5, 0, 4), (1, 0, 0)]
        {
            let sorted = vec![snapshot((1, 1, 1)); count];
            assert_eq!(
                Disk::new(available, 1_000).surplus(&sorted, None).len(),
                expected,
                "{count} {available}"
            );
        }
    }

    #[test]
    fn the_one_before_an_upgrade_stays_beside_five_until_the_disk_needs_the_room() {
        let sorted = [1, 2, 3, 4, 5, 6, 7].map(|revision| snapshot((1, revision, 1)));
        for (available, expected) in
            [(900, &[2][..]), (30, &[6, 5, 4, 3, 2]), (0, &[1, 6, 5, 4, 3, 2])]
        {
            let surplus = Disk::new(available, 1_000).surplus(&sorted, Some(sorted[0].name));
            assert_eq!(Vec::from_iter(surplus.iter().map(|name| name.revision)), expected);
        }
    }

    #[test]
    fn a_snapshot_stays_clear_of_the_reserve() {
        for (available, capacity, fits) in [(120, 1_000, true), (119, 1_000, false), (0, 0, true)] {
            assert_eq!(Disk::new(available, capacity).check_room(10).is_ok(), fits, "{available}");
        }
    }
}
