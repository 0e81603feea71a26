//! Durations from the timestamps and numbers of the API.

use std::time::Duration;

use jiff::Timestamp;

/// The time from `since` to `now`; zero if `since` is later, because clocks of machines differ.
pub fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

/// A duration from the API's seconds. Negative values count as zero. It lasts at most 136 years,
/// because the API allows more than timestamps, our clock and containerd's can count.
pub fn seconds_or_zero(seconds: i64) -> Duration {
    Duration::from_secs(seconds.clamp(0, u32::MAX.into()).unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_stay_within_the_range_of_clocks() {
        let seconds = [i64::MIN, -1, 30, i64::MAX].map(|given| seconds_or_zero(given).as_secs());
        assert_eq!(seconds, [0, 0, 30, 4_294_967_295]);
    }

    #[test]
    fn later_start_has_no_elapsed_time() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(elapsed(at(1), at(3)), Duration::from_secs(2));
        assert_eq!(elapsed(at(3), at(1)), Duration::ZERO);
    }
}
