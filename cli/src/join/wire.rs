//! Requests and responses of `/kontiki/v1/` on the API's port: joining, members, backups.

pub(crate) mod rotation;

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{config::ClusterSettings, pki::Secrets};

/// Prefix of all paths.
pub(crate) const PREFIX: &str = "/kontiki/v1/";
/// POST: signs the certificates of an agent.
pub(crate) const JOIN_AGENT_PATH: &str = "/kontiki/v1/join/agent";
/// POST: returns the cluster's secrets to a server.
pub(crate) const JOIN_SERVER_PATH: &str = "/kontiki/v1/join/server";
/// POST: renews the certificates of a node.
pub(crate) const RENEW_PATH: &str = "/kontiki/v1/renew";
/// GET: members of the store; POST adds one, DELETE of `/ID` removes it.
pub(crate) const MEMBERS_PATH: &str = "/kontiki/v1/members";
/// GET: status of all members; POST to `/ID/promote`, `/ID/replace?with=ID` and `/leader?to=ID` of
/// the members changes them.
pub(crate) const MEMBER_STATUS_PATH: &str = "/kontiki/v1/members/status";
/// GET: `host:port` of all API servers, and the cluster's settings.
pub(crate) const SERVERS_PATH: &str = "/kontiki/v1/servers";
/// GET: hash of this member's state, at `?revision=N` if given.
pub(crate) const HASH_PATH: &str = "/kontiki/v1/hash";

/// GET: the cluster's private keys, for a backup.
pub(crate) const SECRETS_PATH: &str = "/kontiki/v1/secrets";
/// POST: a backup of the store, as a stream.
pub(crate) const SNAPSHOT_PATH: &str = "/kontiki/v1/snapshot";

/// Options of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct SnapshotRequest {
    pub(crate) attachments: Vec<Attachment>,
    /// Whether to read the server's own state, which may be behind.
    pub(crate) stale: bool,
}

/// A file in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Attachment {
    pub(crate) name: String,
    /// Base64.
    pub(crate) contents: String,
}

/// The cluster's private keys.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SecretsReply {
    pub(crate) secrets: Secrets,
}

/// An agent's request. Its private keys are not sent.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AgentRequest {
    pub(crate) node_name: String,
    /// Proves that this machine has the name. Renewals and agents of earlier releases send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node_secret: Option<String>,
    pub(crate) addresses: Vec<IpAddr>,
    /// Signing request (PEM) of the kubelet as a client.
    pub(crate) client_request: String,
    /// Signing request (PEM) of the kubelet as a server.
    pub(crate) serving_request: String,
}

/// The response to an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AgentReply {
    /// The cluster's trusted CAs.
    pub(crate) ca: String,
    /// The serial of the cluster's secrets.
    #[serde(default)]
    pub(crate) serial: u64,
    pub(crate) client_chain: String,
    pub(crate) serving_chain: String,
    pub(crate) servers: Vec<String>,
    pub(crate) cluster: ClusterSettings,
}

/// A server's request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerRequest {
    pub(crate) name: String,
}

/// The response to a server.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerReply {
    pub(crate) secrets: Secrets,
    pub(crate) servers: Vec<String>,
    pub(crate) cluster: ClusterSettings,
}

/// A member of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Member {
    /// Hexadecimal, 16 digits.
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) peer_address: String,
    pub(crate) api_address: String,
    #[serde(default)]
    pub(crate) client_address: String,
    #[serde(default)]
    pub(crate) voter: bool,
}

/// All of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberList {
    /// Id of the leader, if one is known.
    pub(crate) leader: Option<String>,
    pub(crate) members: Vec<Member>,
}

/// Status of a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatus {
    #[serde(flatten)]
    pub(crate) member: Member,
    pub(crate) leader: bool,
    pub(crate) reachable: bool,
    /// Why it is not reachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<String>,
    #[serde(flatten)]
    pub(crate) report: Option<MemberReport>,
}

/// The part of the status that the member itself reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberReport {
    pub(crate) release: String,
    pub(crate) version: u32,
    pub(crate) term: u64,
    pub(crate) applied_index: u64,
    /// Entries behind the member that is furthest.
    pub(crate) lag: u64,
    pub(crate) revision: u64,
    pub(crate) database_bytes: u64,
}

/// Status of all members.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatusList {
    /// The version that all members understand.
    pub(crate) cluster_version: u32,
    pub(crate) members: Vec<MemberStatus>,
}

/// `host:port` of all API servers, and the cluster's settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServerListReply {
    pub(crate) servers: Vec<String>,
    /// Servers of earlier releases do not send them.
    #[serde(default)]
    pub(crate) cluster: Option<ClusterSettings>,
    /// Absent until the first rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rotation: Option<rotation::Announcement>,
}

/// The state of one member at a revision, as a hash.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HashReply {
    /// Id of the member that has responded.
    pub(crate) member: String,
    pub(crate) revision: u64,
    /// Hexadecimal, 16 digits.
    pub(crate) hash: String,
}
