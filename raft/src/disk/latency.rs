//! The durations of the log's fsyncs over the last seconds.
//!
//! A single late fsync means nothing. A disk *stutters* when several were late in different seconds,
//! and late ones are not rare. Any disk does so while another process writes much. It is *slow* only
//! if the late fsyncs are the majority or take seconds together.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

/// The duration of one slot. The window consists of `SLOTS_MAX` slots.
const SLOT: Duration = Duration::from_secs(1);
const SLOTS_MAX: usize = 10;
/// The number of late fsyncs, and of slots with late ones, that make a disk stutter.
const LATE_MIN: u32 = 3;
const LATE_SLOTS_MIN: usize = 2;
/// The time in late fsyncs that makes a disk slow, however many others were quick.
const LATE_TIME_MIN: Duration = Duration::from_secs(3);
/// Buckets double from 0.125 ms; the last one is open.
const BUCKETS: usize = 20;
const FIRST_BUCKET_MICROS: u64 = 125;
/// No limit is this low. Fsyncs do not overlap, so a slot has at most a thousand longer ones.
const QUICK: Duration = Duration::from_millis(1);

/// The median of a member's recent fsyncs, or zero if it is below a millisecond. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct UsualFsync(Arc<Mutex<Duration>>);

impl UsualFsync {
    pub fn get(&self) -> Duration {
        *self.0.lock()
    }

    pub fn set(&self, median: Duration) {
        *self.0.lock() = median;
    }
}

/// The fsyncs of one log, shared by the flusher and the health check.
#[derive(Default)]
pub(crate) struct FsyncLatencies(Mutex<Window>);

#[derive(Default)]
struct Window {
    slots: VecDeque<Slot>,
    /// When the running fsync began.
    under_way: Option<Instant>,
}

struct Slot {
    begins: Instant,
    counts: [u32; BUCKETS],
    /// The fsyncs that may be late. Buckets are too coarse to be compared with a limit.
    not_quick: Vec<Duration>,
}

/// A summary of the window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Summary {
    pub(crate) count: u32,
    /// The 99th percentile, rounded up; at least the age of the running fsync.
    pub(crate) p99: Duration,
    /// What members compare their disks by: the percentile, or the mean of the late fsyncs if these
    /// take much time although they are rare.
    pub(crate) tail: Duration,
    pub(crate) stutters: bool,
    pub(crate) is_slow: bool,
}

impl FsyncLatencies {
    pub(crate) fn begin(&self, now: Instant) {
        self.0.lock().under_way = Some(now);
    }

    pub(crate) fn end(&self, now: Instant) {
        let mut window = self.0.lock();
        if let Some(began) = window.under_way.take() {
            window.add(now.saturating_duration_since(began), now);
        }
    }

    /// Summarizes the window; fsyncs longer than `limit` are late.
    pub(crate) fn summary(&self, limit: Duration, now: Instant) -> Summary {
        let mut window = self.0.lock();
        window.forget(now);
        window.summary(limit, now)
    }

    /// Returns the median of the window, or `None` if it is empty. Quick fsyncs count as zero.
    pub(crate) fn median(&self) -> Option<Duration> {
        let window = self.0.lock();
        let count: u32 = window.slots.iter().flat_map(|slot| slot.counts).sum();
        let mut slow = Vec::from_iter(window.slots.iter().flat_map(|slot| slot.not_quick.clone()));
        drop(window);
        slow.sort_unstable();
        (count > 0).then(|| slow.into_iter().nth_back(count as usize / 2).unwrap_or_default())
    }
}

impl Window {
    fn add(&mut self, took: Duration, now: Instant) {
        self.forget(now);
        let fresh = self.slots.back().is_none_or(|slot| now >= slot.begins + SLOT);
        if fresh {
            self.slots.push_back(Slot { begins: now, counts: [0; BUCKETS], not_quick: Vec::new() });
        }
        if let Some(slot) = self.slots.back_mut() {
            slot.counts[bucket(took)] += 1;
            slot.not_quick.extend((took > QUICK).then_some(took));
        }
    }

    fn forget(&mut self, now: Instant) {
        let window = SLOT * u32::try_from(SLOTS_MAX).unwrap_or(u32::MAX);
        while self.slots.front().is_some_and(|slot| now >= slot.begins + window) {
            self.slots.pop_front();
        }
    }

    fn summary(&self, limit: Duration, now: Instant) -> Summary {
        let mut counts = [0u32; BUCKETS];
        let mut late = 0;
        let mut late_slots = 0;
        let mut late_time = Duration::ZERO;
        for slot in &self.slots {
            for (sum, count) in counts.iter_mut().zip(slot.counts) {
                *sum += count;
            }
            let here: u32 = slot.not_quick.iter().map(|took| u32::from(*took > limit)).sum();
            late += here;
            late_time += slot.not_quick.iter().filter(|took| **took > limit).sum::<Duration>();
            late_slots += usize::from(here > 0);
        }
        let count: u32 = counts.iter().sum();
        let mut p99 = percentile(&counts, count);
        let under_way = self.under_way.map_or(Duration::ZERO, |began| now - began);
        let hangs = under_way > limit.max(SLOT * 2);
        if under_way > limit {
            p99 = p99.max(under_way);
            late += 1;
            // An fsync that takes seconds is late in each of them.
            late_slots += if under_way > SLOT { LATE_SLOTS_MIN } else { 1 };
            late_time += under_way;
        }
        let rare = u64::from(late) * 100 < u64::from(count) && late_time < LATE_TIME_MIN;
        let stutters = hangs || (late >= LATE_MIN && late_slots >= LATE_SLOTS_MIN && !rare);
        let is_slow = hangs || (stutters && (late * 2 > count || late_time >= LATE_TIME_MIN));
        // This begins well before a disk is slow, so that a member on the same disk looks no faster.
        let tail = if late_time >= LATE_TIME_MIN / 3 { p99.max(late_time / late) } else { p99 };
        Summary { count, p99, tail, stutters, is_slow }
    }
}

fn bucket(took: Duration) -> usize {
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
    (0..BUCKETS - 1).find(|n| micros <= FIRST_BUCKET_MICROS << n).unwrap_or(BUCKETS - 1)
}

fn percentile(counts: &[u32; BUCKETS], all: u32) -> Duration {
    if all == 0 {
        return Duration::ZERO;
    }
    // With fewer than 100 samples, the 99th percentile is the slowest sample.
    let rank = all - all / 100;
    let mut seen = 0;
    for (n, count) in counts.iter().enumerate() {
        seen += count;
        if seen >= rank {
            return Duration::from_micros(FIRST_BUCKET_MICROS << n);
        }
    }
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_millis(150);

    struct Disk(FsyncLatencies, Instant);

    impl Disk {
        fn new() -> Disk {
            Disk(FsyncLatencies::default(), Instant::now())
        }

        fn sync(&mut self, millis: u64) {
            self.0.begin(self.1);
            self.1 += Duration::from_millis(millis);
            self.0.end(self.1);
        }

        fn rest(&mut self, millis: u64) {
            self.1 += Duration::from_millis(millis);
        }

        fn summary(&self) -> Summary {
            self.0.summary(LIMIT, self.1)
        }
    }

    #[tokio::test]
    async fn two_late_fsyncs_do_not_make_a_disk_slow() {
        let mut disk = Disk::new();
        assert_eq!(disk.summary(), Summary::default());
        for _ in 0..50 {
            disk.sync(2);
        }
        let p99 = Duration::from_millis(2);
        assert_eq!(disk.summary(), Summary { count: 50, p99, tail: p99, ..Summary::default() });
        disk.sync(900);
        disk.sync(900);
        let summary = disk.summary();
        assert!(summary.p99 >= Duration::from_millis(900) && !summary.is_slow, "{summary:?}");
    }

    #[tokio::test]
    async fn disk_is_slow_while_fsyncs_are_repeatedly_late() {
        let mut disk = Disk::new();
        for _ in 0..8 {
            disk.sync(400);
        }
        let summary = disk.summary();
        assert!(summary.is_slow && summary.p99 >= Duration::from_millis(400), "{summary:?}");
        disk.rest(10_000);
        assert_eq!(disk.summary(), Summary::default());
        for _ in 0..5 {
            disk.sync(400);
            for _ in 0..1_000 {
                disk.sync(1);
            }
        }
        assert!(!disk.summary().is_slow, "one in a thousand is rare");
    }

    #[tokio::test]
    async fn a_busy_disk_is_slow_only_once_late_fsyncs_have_taken_seconds() {
        let mut disk = Disk::new();
        (0..200).for_each(|_| disk.sync(10));
        let verdicts = [(); 6].map(|()| {
            disk.sync(500);
            (disk.summary().stutters, disk.summary().is_slow)
        });
        assert_eq!(verdicts.map(|(stutters, _)| u8::from(stutters)), [0, 0, 1, 1, 1, 1]);
        assert_eq!(verdicts.map(|(_, is_slow)| u8::from(is_slow)), [0, 0, 0, 0, 0, 1]);
    }

    #[tokio::test]
    async fn long_fsyncs_count_although_they_are_rare() {
        let mut disk = Disk::new();
        (0..500).for_each(|_| disk.sync(1));
        for is_slow in [false, false, true, true] {
            disk.sync(1_800);
            let summary = disk.summary();
            assert_eq!((summary.is_slow, summary.tail.as_millis()), (is_slow, 1_800));
            assert_eq!(summary.p99, Duration::from_millis(1));
        }
    }

    #[tokio::test]
    async fn the_median_ignores_a_few_late_fsyncs() {
        for (fsyncs, expected) in
            [(vec![], None), (vec![1, 1, 900], Some(0)), (vec![200, 1, 210, 1_600, 205], Some(205))]
        {
            let mut disk = Disk::new();
            fsyncs.iter().for_each(|millis| disk.sync(*millis));
            assert_eq!(disk.0.median(), expected.map(Duration::from_millis), "{fsyncs:?}");
        }
    }

    #[tokio::test]
    async fn the_limit_is_exact() {
        for (millis, is_slow) in [(150, false), (151, true)] {
            let mut disk = Disk::new();
            (0..20).for_each(|_| disk.sync(millis));
            assert_eq!(disk.summary().is_slow, is_slow, "{millis} ms");
        }
    }

    #[tokio::test]
    async fn running_fsync_counts_as_late() {
        let mut disk = Disk::new();
        (0..1_000).for_each(|_| disk.sync(1));
        disk.0.begin(disk.1);
        disk.rest(100);
        assert!(!disk.summary().is_slow);
        disk.rest(3_000);
        let summary = disk.summary();
        assert!(summary.is_slow && summary.p99 >= Duration::from_secs(3), "{summary:?}");
    }
}
