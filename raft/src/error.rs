//! The errors of the store.

use std::{io, path::PathBuf};

use serde::{Deserialize, Serialize};

use crate::types::{LeaseId, MemberId, Revision};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The revision is compacted.
    #[error("revision {requested} is compacted, the oldest kept is {oldest}")]
    Compacted {
        requested: Revision,
        /// The oldest readable one.
        oldest: Revision,
    },
    /// The revision does not exist yet.
    #[error("revision {requested} is in the future, the current is {current}")]
    FutureRevision { requested: Revision, current: Revision },
    /// The command was refused when it was applied, or by the leader.
    #[error(transparent)]
    Refused(CommandError),
    /// No leader replied in time; a write may or may not have happened.
    #[error("no reply from a leader within {waited:?}: {last}")]
    Timeout {
        /// How long the request was tried.
        waited: std::time::Duration,
        /// The error of the last attempt.
        last: String,
    },
    /// Too many requests wait on this member; the request had no effect.
    #[error("too many requests")]
    TooManyRequests,
    /// This member's state differs from the majority's: it does not serve.
    #[error("this member is corrupt: {reason}")]
    CorruptMember { reason: String },
    /// This member was removed from its cluster: it does not serve.
    #[error("member has been removed from the cluster: {reason}")]
    Removed {
        /// How it learned of it.
        reason: String,
    },
    /// The member is stopping or has stopped.
    #[error("the store is shut down")]
    ShutDown,
    /// The leader refuses the request.
    #[error("the leader declined: {reason}")]
    Declined { reason: String },
    /// The member's directory cannot be used.
    #[error("cannot use the data folder {}: {reason}", path.display())]
    DataDirectory { path: PathBuf, reason: String },
    /// The member's files are corrupt or missing, so it has forgotten what it had acknowledged.
    #[error("cannot use the data folder {}: {reason}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The directory belongs to a member that was removed before this start.
    #[error(
        "cannot use the data folder {}: {reason}; to join again as a new member, start with an \
         empty folder",
        path.display()
    )]
    RemovedEarlier { path: PathBuf, member: MemberId, reason: String },
    /// The disk failed, or its data is corrupt.
    #[error("storage failed")]
    Storage(#[source] io::Error),
    /// Setting up TLS or the listening socket failed.
    #[error("cannot serve peers on {address}: {reason}")]
    Listen { address: String, reason: String },
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Storage(error)
    }
}

impl From<CommandError> for Error {
    /// Reads and commands report these with the same variant.
    fn from(refusal: CommandError) -> Error {
        match refusal {
            CommandError::Compacted { requested, oldest } => Error::Compacted { requested, oldest },
            CommandError::FutureRevision { requested, current } => {
                Error::FutureRevision { requested, current }
            }
            other => Error::Refused(other),
        }
    }
}

/// Why a command was refused when it was applied: the same on every member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum CommandError {
    /// The caller acted under an earlier leadership.
    #[error("the leadership of the caller is over: it acted under {expected}, now leads {actual}")]
    Fenced {
        /// The write fence that the caller wrote under.
        expected: kontiki_base::Fence,
        /// The leadership under which the log entry was appended.
        actual: kontiki_base::Fence,
    },
    /// The member that proposed it does not wait for its reply any more.
    #[error("proposal {sequence} of boot {boot} of member {member} is outdated")]
    Outdated {
        /// The member that proposed it.
        member: MemberId,
        /// That member's boot counter.
        boot: u64,
        sequence: u64,
    },
    /// Too few voters have free disk space for a put. The leader refuses this before it enters the
    /// log.
    #[error("no majority of the voters has free disk space")]
    NoSpace,
    /// The lease does not exist, or no longer.
    #[error("lease {lease:?} not found")]
    LeaseNotFound { lease: LeaseId },
    /// The lease's id is taken.
    #[error("lease {lease:?} exists already")]
    LeaseExists { lease: LeaseId },
    /// The requested time to live is too long.
    #[error("a lease cannot live {}s, {}s is the most", ttl.as_secs(), most.as_secs())]
    LeaseTtlTooLarge { ttl: std::time::Duration, most: std::time::Duration },
    /// A put is to keep the value or the lease of a key that does not exist.
    #[error("key {key} not found")]
    KeyNotFound { key: String },
    /// The revision of a range or compaction is compacted.
    #[error("revision {requested} is compacted, the oldest kept is {oldest}")]
    Compacted {
        requested: Revision,
        /// The oldest readable one.
        oldest: Revision,
    },
    /// The revision of a range or compaction does not exist yet.
    #[error("revision {requested} is in the future, the current is {current}")]
    FutureRevision { requested: Revision, current: Revision },
    /// A delete is too large for one transaction. A transaction that consists only of it, and
    /// returns no previous values, is split instead.
    #[error("more than {bytes_max} bytes cannot be deleted at once")]
    TooLarge { bytes_max: u64 },
    /// A transaction writes a key twice.
    #[error("duplicate key given in the transaction: {key}")]
    DuplicateKey { key: String },
}

/// Invalid data that was stored or received.
#[derive(Debug, thiserror::Error)]
#[error("{what} is corrupt: {reason}")]
pub struct Corrupt {
    what: &'static str,
    reason: String,
}

impl Corrupt {
    pub(crate) fn new(what: &'static str, reason: String) -> Corrupt {
        Corrupt { what, reason }
    }
}

impl From<Corrupt> for io::Error {
    fn from(corrupt: Corrupt) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, corrupt)
    }
}
