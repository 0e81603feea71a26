//! How long a failed pod is not replaced: 10 seconds, doubled with every failure in a row.
//!
//! The failures are counted among the pods that exist, so a new leader waits as long as the former.

use std::time::Duration;

use jiff::Timestamp;
use kontiki_api::{Object, time::elapsed};

use super::pod::{finished_at, index_failures};
use crate::{cluster_cache::CachedPod, pods};

const FIRST: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(600);

/// The remaining delay of a Job after the failures since its last success.
pub(super) fn for_job(pods: &[&CachedPod], now: Timestamp) -> Duration {
    let ended = |phase: &'static str| {
        let ended = pods.iter().filter(move |pod| pods::phase(pod) == phase && !pod.is_deleting());
        ended.map(|pod| finished_at(pod))
    };
    let success = ended("Succeeded").max();
    let failures = || ended("Failed").filter(|at| success.is_none_or(|success| *at > success));
    failures().max().map_or(Duration::ZERO, |last| remaining(failures().count(), last, now))
}

/// The remaining delay of one index after its last pod failed.
pub(super) fn for_index(last: &CachedPod, now: Timestamp) -> Duration {
    let (counted, ignored) = index_failures(last);
    let failures = usize::try_from(counted.saturating_add(ignored)).unwrap_or(0) + 1;
    remaining(failures, finished_at(last), now)
}

fn remaining(failures: usize, last: Timestamp, now: Timestamp) -> Duration {
    let doublings = u32::try_from(failures.saturating_sub(1)).unwrap_or(u32::MAX).min(16);
    (FIRST * 2_u32.pow(doublings)).min(LONGEST).saturating_sub(elapsed(last, now))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::now;

    #[test]
    fn delay_doubles_with_every_failure_up_to_ten_minutes() {
        let seconds = |failures| remaining(failures, now(), now()).as_secs();
        let delays: Vec<u64> = (1..9).map(seconds).collect();
        assert_eq!(delays, [10, 20, 40, 80, 160, 320, 600, 600]);
        assert_eq!(seconds(usize::MAX), 600);
        let later = now() + Duration::from_secs(15);
        assert_eq!(remaining(1, now(), later), Duration::ZERO);
        assert_eq!(remaining(2, now(), later), Duration::from_secs(5));
    }
}
