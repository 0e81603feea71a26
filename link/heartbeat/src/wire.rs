//! The messages on the channel of heartbeats. A server answers each heartbeat once, in order.
//!
//! Unknown fields are ignored, so a later release may add optional ones.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{fencing::Promise, probe::Echo};

/// The channel's name on a tunnel.
pub const CHANNEL: &str = "heartbeats";
/// Size limit of a heartbeat.
pub const HEARTBEAT_BYTES_MAX: usize = 8 << 10;

/// A node's heartbeat. The server takes the node's name from its certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Heartbeat {
    /// Where the node's machine is to be probed.
    pub address: IpAddr,
    /// Whether the agent runs in a server's process.
    pub is_server: bool,
    /// The results of the agent's probes.
    pub echoes: Vec<Echo>,
    /// Hollow agents and agents of release 0.3.0 do not report their work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<WorkStatus>,
}

/// What a node says about its own work. The default describes a healthy node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct WorkStatus {
    /// Whether the kubelet has yet to report the pods that it found at its start.
    pub has_unreported_pods: bool,
    /// How long the container runtime has not answered.
    pub runtime_silent_ms: u32,
    /// How long the rules for Services and policies may have been out of date; 0 if they are current.
    pub rules_age_ms: u32,
    /// Whether the agent has written the rule that drops [canaries](crate::probe::CANARY_MARK).
    pub drops_canaries: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HeartbeatResponse {
    /// The server's id in the store. Several addresses may lead to one server.
    pub member: u64,
    /// The ids of the store's voters.
    pub voters: Vec<u64>,
    /// The longest time between heartbeats that this server expects.
    pub interval_ms: u32,
    /// The machines that the agent is to probe.
    pub targets: Vec<IpAddr>,
    /// `host:port` of the witnesses. They serve no API, so the list of servers leaves them out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub witnesses: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promise: Option<Promise>,
    /// Whether the server runs Kontiki's node lifecycle controller. Witnesses, servers that are
    /// starting and servers of release 0.3.0 do not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judges_nodes: Option<bool>,
    /// Whether the node's rules are stale in comparison with those of the other nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_stale_rules: bool,
    /// Whether the threads that serve requests hang, or no connection can be accepted. For its choice
    /// of a server, the node then takes this answer for none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_stalled: bool,
}
