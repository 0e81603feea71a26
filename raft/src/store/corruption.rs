//! The marker that this member's state differs from the majority's, or that it has forgotten
//! entries. It survives restarts, and ends only when the member is replaced.

use std::sync::OnceLock;

use kontiki_base::CancellationToken;

use super::Inner;
use crate::{disk::damage, log::MetaKey, metrics, runtime::blocking};

/// Why the member is corrupt.
pub(super) const CORRUPT: MetaKey<String> = MetaKey::new("own/corrupt");
/// What the member has forgotten. Such a member is corrupt, and takes no part in Raft either.
pub(super) const FORGOTTEN: MetaKey<String> = MetaKey::new("own/forgotten");

/// Whether this member is corrupt.
pub(crate) struct Corruption {
    reason: OnceLock<String>,
    found: CancellationToken,
}

impl Corruption {
    /// Creates the marker. `reason` is set if corruption was found before the last restart.
    pub(super) fn new(reason: Option<String>) -> Corruption {
        let corruption = Corruption { reason: OnceLock::new(), found: CancellationToken::new() };
        if let Some(reason) = reason {
            corruption.mark(&reason);
        }
        corruption
    }

    /// Makes this member refuse to serve. Returns `false` if it was already marked as corrupt.
    fn mark(&self, reason: &str) -> bool {
        let is_first = self.reason.set(reason.to_owned()).is_ok();
        self.found.cancel();
        is_first
    }

    /// Why this member is corrupt, if it is.
    pub(super) fn reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }

    /// Waits until this member is corrupt.
    pub(super) async fn wait(&self) {
        self.found.cancelled().await;
    }
}

impl Inner {
    /// Records that the members' hashes differ. A member in the minority stops serving.
    pub(super) async fn handle_hash_mismatch(&self, finding: &str, is_minority: bool) {
        let member = self.identity.member;
        if !is_minority {
            tracing::error!(%member, "the members' states differ: {finding}");
            return;
        }
        let reason = format!("the state of {member} differs from the majority's: {finding}");
        if self.corruption.mark(&reason) {
            self.record_corrupt(CORRUPT, reason).await;
        }
    }

    /// Stops serving, voting and acknowledging, because this member has forgotten entries.
    pub(super) async fn handle_forgotten(&self, finding: String) {
        if self.peers.acknowledgements().exclude(self.identity.member) {
            // A member that is already corrupt records this too, or it would vote after a restart.
            self.corruption.mark(&finding);
            self.record_corrupt(FORGOTTEN, finding).await;
        }
    }

    async fn record_corrupt(&self, key: MetaKey<String>, reason: String) {
        tracing::error!("{reason}; it refuses to serve: {}", damage::ADVICE);
        metrics::health().corrupt.set(1);
        let log = self.log.clone();
        let written = blocking(move || log.write_meta_durably(key, &reason)).await;
        if let Ok(Err(error)) = written {
            tracing::error!("failed to persist that this member is corrupt: {error}");
        }
    }
}
