//! Durations between timestamps of the API.

use std::time::Duration;

use jiff::Timestamp;

/// The time from `since` to `now`; zero if `since` is later, because clocks of machines differ.
pub fn elapsed(since: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(since)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_start_has_no_elapsed_time() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(elapsed(at(1), at(3)), Duration::from_secs(2));
        assert_eq!(elapsed(at(3), at(1)), Duration::ZERO);
    }
}
