//! The `Hello` call: members introduce themselves.

use serde::{Deserialize, Serialize};

use crate::{
    identity::ClusterIdentity,
    raft_types::MemberNode,
    types::{MemberId, Revision},
};

/// The caller's introduction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HelloRequest {
    /// Its name and current addresses.
    pub(crate) node: MemberNode,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HelloResponse {
    /// The member that responds.
    pub(crate) member: MemberId,
    /// Its cluster; `None` while it waits to be added to one.
    pub(crate) cluster: Option<ClusterIdentity>,
    /// Its name and current addresses.
    pub(crate) node: MemberNode,
    pub(crate) progress: MemberProgress,
    /// Addresses of other members that it knows; they may be outdated.
    pub(crate) addresses: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct MemberProgress {
    pub(crate) release: String,
    pub(crate) term: u64,
    /// The index of its last entry.
    pub(crate) last_index: u64,
    /// The index after the last applied entry.
    pub(crate) next_index: u64,
    /// The revision that it has applied.
    pub(crate) revision: Revision,
    /// Bytes of its tables.
    pub(crate) disk_bytes: u64,
    /// The leader that it follows.
    pub(crate) leader: Option<MemberId>,
}
