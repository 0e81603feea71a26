//! Leases: keys that are attached to one are deleted when it ends.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::LeaseId;

/// A lease to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseGrant {
    /// The id; `None` chooses one that is not in use.
    pub id: Option<LeaseId>,
    /// The time to live without renewal. If all keys end at one revision, it is at least one
    /// second.
    pub ttl: Duration,
    /// Whether all keys are deleted at one revision, as in etcd. Otherwise each has its own
    /// revision: then no revision has two events for one watch, and the end of a lease with many
    /// keys is spread over several log entries.
    pub single_revision: bool,
}

/// A lease that was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    pub id: LeaseId,
    /// The time to live without renewal.
    pub ttl: Duration,
}

/// The status of a lease, from the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseStatus {
    /// The time to live after each renewal.
    pub granted: Duration,
    pub remaining: Duration,
    /// The attached keys, if they were requested.
    pub keys: Vec<Bytes>,
}
