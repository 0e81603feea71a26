//! Tells a machine that has rebooted from one whose agent only restarts.
//!
//! A canary is a probe that the node's own rules drop. The rules outlast the agent but not the
//! kernel, so an answer proves that they are gone. Lost packets and slow machines cause no answer.

use std::time::{Duration, Instant};

/// How long canaries must have gone unanswered while heartbeats arrived. This spans one of them, so
/// an address for which a router answers never counts.
const DROPPED_MIN: Duration = Duration::from_secs(6);
/// How long an answer counts, because an agent that is only cut off writes its rules again.
const ANSWER_LIFETIME: Duration = Duration::from_secs(2);

/// What one server knows of the canaries that it sends to a node.
#[derive(Default)]
pub(super) struct Canaries {
    /// Since when the node has said that it drops canaries, and has answered none while in contact.
    dropped_since: Option<Instant>,
    answered: Option<Instant>,
}

impl Canaries {
    /// Records whether the heartbeat at `heard` says that the node drops canaries.
    pub(super) fn record_claim(&mut self, drops_canaries: bool, heard: Instant) {
        let since = self.dropped_since.or(Some(heard)).max(self.answered.take());
        self.dropped_since = since.filter(|_| drops_canaries);
    }

    /// Records the latest answer of a node whose last heartbeat was at `heard`.
    pub(super) fn record_answer(&mut self, answered: Instant, heard: Instant) {
        if answered > heard {
            self.answered = Some(answered);
        } else {
            self.dropped_since = self.dropped_since.map(|since| since.max(answered));
        }
    }

    pub(super) fn are_wanted(&self) -> bool {
        self.dropped_since.is_some()
    }

    /// Returns whether the node has lost the rules that it had at its last heartbeat.
    pub(super) fn show_lost_rules(&self, heard: Instant, now: Instant) -> bool {
        self.dropped_since.is_some_and(|since| heard - since >= DROPPED_MIN)
            && self.answered.is_some_and(|answered| now - answered < ANSWER_LIFETIME)
    }
}
