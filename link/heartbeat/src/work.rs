//! How a node shows that it does its work, and what the servers conclude if it does not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{probe::milliseconds, wire::WorkStatus};

/// Rules that are younger than this count as current, so that a change of server means nothing.
pub(crate) const CURRENT_AGE_MAX: Duration = Duration::from_secs(10);

/// The nodes that send heartbeats but do not do all their work, by name.
pub type ImpairedNodes = Arc<BTreeMap<String, BTreeSet<Impairment>>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Impairment {
    /// The API may still show pods as ready that died before the kubelet started.
    UnreportedPods,
    SilentRuntime,
    /// The rules have been out of date for long, while those of other nodes were current.
    StaleRules,
    /// An impairment of a later release, which must not make a whole report unreadable.
    #[serde(other)]
    Unknown,
}

/// Measures how long a task has been behind with its work. Clones share the measurement, so the lag
/// of a task that hangs can still be read.
#[derive(Clone, Debug, Default)]
pub struct Lag(Arc<Mutex<Option<Instant>>>);

impl Lag {
    /// Starts counting, unless the task is behind already.
    pub fn begin(&self) {
        self.begin_after(Duration::ZERO);
    }

    /// Starts counting after `allowance` at the latest.
    pub fn begin_after(&self, allowance: Duration) {
        let start = Instant::now() + allowance;
        let mut since = self.0.lock();
        *since = Some(since.map_or(start, |since| since.min(start)));
    }

    /// Records that the task has caught up.
    pub fn end(&self) {
        *self.0.lock() = None;
    }

    pub fn elapsed(&self) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Collects what the parts of an agent say about their work, for its heartbeats.
#[derive(Debug, Default)]
pub struct WorkTracker {
    /// How long the kubelet has been waiting for an answer of the container runtime.
    pub runtime: Lag,
    has_reported_pods: AtomicBool,
    rule_lags: Mutex<Vec<Lag>>,
    is_judged_stale: AtomicBool,
    drops_canaries: AtomicBool,
}

impl WorkTracker {
    /// Records that the kubelet has reported the pods that it found at its start.
    pub fn set_pods_reported(&self) {
        self.has_reported_pods.store(true, Ordering::SeqCst);
    }

    /// Records that the kernel has the rule that drops canaries.
    pub fn set_drops_canaries(&self) {
        self.drops_canaries.store(true, Ordering::SeqCst);
    }

    /// Adds a step on the way from the servers to the kernel's rules.
    pub fn add_rule_lag(&self, lag: &Lag) {
        self.rule_lags.lock().push(lag.clone());
    }

    /// Returns how long the rules may have been out of date, which is the longest lag of any step.
    pub fn rules_age(&self) -> Duration {
        self.rule_lags.lock().iter().map(Lag::elapsed).max().unwrap_or_default()
    }

    /// Records whether some server has judged the rules stale.
    pub fn set_judged_stale(&self, is_stale: bool) {
        self.is_judged_stale.store(is_stale, Ordering::SeqCst);
    }

    /// Returns whether a server has judged the rules stale, and they still are. Their age alone does
    /// not tell, because it grows on all nodes while the servers are down.
    pub fn has_stale_rules(&self) -> bool {
        self.is_judged_stale.load(Ordering::SeqCst) && self.rules_age() >= CURRENT_AGE_MAX
    }

    pub fn status(&self) -> WorkStatus {
        WorkStatus {
            has_unreported_pods: !self.has_reported_pods.load(Ordering::SeqCst),
            runtime_silent_ms: milliseconds(self.runtime.elapsed()),
            rules_age_ms: milliseconds(self.rules_age()),
            drops_canaries: self.drops_canaries.load(Ordering::SeqCst),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lag_counts_from_its_earliest_start_until_it_ends() {
        let second = Duration::from_secs(1);
        let lag = Lag::default();
        lag.begin_after(second * 5);
        advance(second).await;
        assert_eq!(lag.elapsed(), Duration::ZERO);
        lag.begin();
        advance(second).await;
        lag.begin_after(second * 5);
        assert_eq!(lag.elapsed(), second);
        lag.end();
        advance(second * 10).await;
        assert_eq!(lag.elapsed(), Duration::ZERO);
    }
}
