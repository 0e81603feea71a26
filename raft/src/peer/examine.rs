//! The `Examine` call: the leader asks a member for its health or for the hash of its state, and
//! tells it when hashes differ.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{disk::SpaceLevel, types::Revision};

/// A leader's request. The order of the variants is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ExamineRequest {
    /// Asks for the member's health, and carries the leader's status.
    Health(LeaderStatus),
    /// Asks for the hash of the member's state at a revision.
    Hash { at: Revision },
    /// Reports that the members' hashes differ, and whether this member is the one that is wrong.
    HashMismatch { finding: String, is_minority: bool },
    /// Reports that this member has forgotten entries. Release 0.3.0 cannot decode it.
    Forgotten { finding: String },
    /// Asks whether the member's state is more than an unconfirmed copy of another one. A copy that
    /// ends before the given entry is confirmed by this. Release 0.3.0 cannot decode it.
    Independence { confirmed_before: u64 },
}

/// A member's response. The order of the variants is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ExamineResponse {
    Health(MemberHealth),
    /// A hash covers the revisions from `compact_revision` on.
    Hash {
        compact_revision: Revision,
        hash: u64,
    },
    /// The hash could not be computed, for this reason.
    HashFailed(String),
    /// The mismatch was recorded.
    Acknowledged,
    Independent(bool),
}

/// What a leader tells the members about itself.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct LeaderStatus {
    /// Whether it accepts puts, or only commands that free disk space.
    pub(crate) accepts_puts: bool,
    /// By how much its own stalls widen election timeouts.
    pub(crate) timeout_factor: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberHealth {
    /// The 99th percentile of the log's fsyncs over the last seconds, or the mean of rare but long
    /// ones, or a longer recent stall.
    pub(crate) fsync_p99: Duration,
    /// Whether most fsyncs are late, or the late ones take seconds together.
    pub(crate) slow: bool,
    /// Free space on the disk of the data directory.
    pub(crate) space: SpaceLevel,
    /// Whether its state differs from the majority's.
    pub(crate) corrupt: bool,
}

impl MemberHealth {
    /// Whether the member is fit to lead.
    pub(crate) fn is_healthy(self) -> bool {
        !self.slow && self.space == SpaceLevel::Enough && !self.corrupt
    }
}
