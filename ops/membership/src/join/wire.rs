//! Requests and responses of `/kontiki/v1/` on the API's port: joining, members, backups.

pub mod rotation;

use std::net::IpAddr;

use base64::{Engine, engine::general_purpose::STANDARD};
use kontiki_api::Status;
use kontiki_config::ClusterSettings;
use kontiki_pki::Secrets;
use kontiki_raft::backup;
use serde::{Deserialize, Serialize};

/// Options of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SnapshotRequest {
    pub attachments: Vec<Attachment>,
    /// Whether to skip the linearizable read, so that the backup may be stale.
    pub stale: bool,
}

impl SnapshotRequest {
    pub fn decoded_attachments(&self) -> Result<Vec<backup::Attachment>, Status> {
        let decode = |Attachment { name, contents }: &Attachment| match STANDARD.decode(contents) {
            Ok(bytes) => Ok(backup::Attachment { name: name.clone(), contents: bytes.into() }),
            Err(error) => Err(Status::bad_request(format!("attachment {name}: {error}"))),
        };
        self.attachments.iter().map(decode).collect()
    }
}

/// A file in a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Attachment {
    pub name: String,
    /// The file's contents in Base64.
    pub contents: String,
}

/// The cluster's private keys.
#[derive(Clone, Serialize, Deserialize)]
pub struct SecretsReply {
    pub secrets: Secrets,
}

/// An agent's request. Its private keys are not sent.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentRequest {
    pub node_name: String,
    /// Proves that this machine owns the node name. Renewals and older agents omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) node_secret: Option<String>,
    pub addresses: Vec<IpAddr>,
    /// The CSR (PEM) for the kubelet's client certificate.
    pub(crate) client_request: String,
    /// The CSR (PEM) for the kubelet's serving certificate.
    pub(crate) serving_request: String,
}

/// The response to an agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentReply {
    /// The cluster's trusted CAs.
    pub ca: String,
    /// The serial of the cluster's secrets.
    #[serde(default)]
    pub(crate) serial: u64,
    pub(crate) client_chain: String,
    pub(crate) serving_chain: String,
    pub servers: Vec<String>,
    pub cluster: ClusterSettings,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerRequest {
    pub name: String,
}

/// The response to a server.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerReply {
    pub secrets: Secrets,
    pub servers: Vec<String>,
    pub cluster: ClusterSettings,
    /// The cluster version. It is 0 from servers of release 0.2.0 and earlier.
    #[serde(default)]
    pub cluster_version: u32,
}

/// A member of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The member's id, as 16 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub peer_address: String,
    pub api_address: String,
    #[serde(default)]
    pub client_address: String,
    /// The address of a witness. A witness has no API address and no client address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness_address: Option<String>,
    #[serde(default)]
    pub voter: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberList {
    /// Id of the leader, if one is known.
    pub leader: Option<String>,
    pub members: Vec<Member>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    #[serde(flatten)]
    pub member: Member,
    pub leader: bool,
    pub reachable: bool,
    /// Whether the member is reachable, but is behind and does not catch up.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stalled: bool,
    /// The reason why the member is not reachable.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    #[serde(flatten)]
    pub report: Option<MemberReport>,
}

impl MemberStatus {
    /// Whether a quorum can rely on this member.
    pub fn is_healthy(&self) -> bool {
        self.reachable && !self.stalled
    }
}

/// The part of the status that the member itself reports.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    pub release: String,
    pub version: u32,
    pub term: u64,
    pub(crate) applied_index: u64,
    /// How many log entries this member is behind the most advanced member.
    pub lag: u64,
    pub revision: u64,
    pub(crate) database_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatusList {
    /// The version that all members understand.
    pub cluster_version: u32,
    pub members: Vec<MemberStatus>,
    /// The IDs of the old and of the new voters while the voters change, and otherwise empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joint_voters: Vec<Vec<String>>,
}

/// `host:port` of all API servers, and the cluster's settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ServerListReply {
    pub servers: Vec<String>,
    /// The cluster's settings, which servers of earlier releases do not send.
    #[serde(default)]
    pub cluster: Option<ClusterSettings>,
    /// The cluster version. It is 0 from servers of release 0.2.0 and earlier.
    #[serde(default, rename = "clusterVersion")]
    pub cluster_version: u32,
    /// Absent until the first rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<rotation::Announcement>,
}

/// The state of one member at a revision, as a hash.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HashReply {
    /// Id of the member that has responded.
    pub member: String,
    pub revision: u64,
    /// The hash, as 16 hexadecimal digits.
    pub hash: String,
}
