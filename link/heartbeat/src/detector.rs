//! Decides, without I/O, which nodes are overdue and which machines are unreachable.
//!
//! Every server has an [`Observer`]. The leader collects their [`Report`]s and calls [`judge()`].
//! Reports contain durations only, so the servers' clocks need not agree.

mod canary;
mod judge;
mod observer;
mod peers;
mod work;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

pub use self::{
    judge::{Received, judge, judge_work},
    observer::{HeartbeatContent, Observer},
    peers::TARGETS_MAX,
};
use crate::Impairment;

/// How often a server probes. It is also the shortest interval at which the leader collects
/// reports.
pub const TICK: Duration = Duration::from_millis(250);

/// Returns the heartbeat interval for a cluster size. Up to 2,000 nodes, it limits each server to
/// 500 heartbeats a second. It does not grow further, because fencing promises would expire.
pub fn interval(nodes: usize) -> Duration {
    Duration::from_millis((nodes as u64).saturating_mul(2).clamp(500, 4000))
}

/// One server's report of the nodes whose heartbeats are late, or show an impairment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub suspects: BTreeMap<String, Suspect>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub impaired: BTreeMap<String, BTreeSet<Impairment>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Suspect {
    /// Time without a heartbeat.
    pub overdue_ms: u32,
    /// The time without a heartbeat and without a reply to any probe from this server or a peer.
    pub silent_ms: u32,
    /// The silence after which the node counts as missing, given this server's heartbeat interval.
    pub limit_ms: u32,
    /// Whether the machine has stopped answering this server's probes.
    pub lost_by_server: bool,
    /// Whether the machine has stopped answering the probes of a peer that is in contact with this
    /// server.
    pub lost_by_peer: bool,
    /// Whether it has stopped answering most of the peers that probe it, although one may reach it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_by_most_peers: bool,
    /// Whether the machine answers the canaries that it dropped until its last heartbeat.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_rules: bool,
}

#[cfg(test)]
mod tests;
