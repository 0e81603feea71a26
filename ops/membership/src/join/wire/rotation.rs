//! Requests and responses of `/kontiki/v1/rotation`, and what agents learn and tell of rotations.

use std::collections::BTreeMap;

pub use kontiki_command::node_certificate::REPORT_ANNOTATION;
use kontiki_pki::keyring::Progress;
use serde::{Deserialize, Serialize};

/// A step of a rotation.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "step")]
pub(crate) enum Step {
    EncryptionKey,
    /// Compacts the history that needs older encryption keys.
    CompactHistory,
    /// `ID.SECRET` of new join tokens by role, for the servers' data directories.
    Tokens {
        tokens: BTreeMap<String, String>,
    },
    Certificates,
    ServiceAccountKey,
    RetireServiceAccountKey {
        force: bool,
    },
    Authorities,
    RetireAuthorities {
        force: bool,
    },
}

/// What is in use. Times are seconds since 1970.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    /// The trusted CAs, starting with the cluster's current CA.
    pub(crate) authorities: Vec<Authority>,
    /// The accepted keys, starting with the signing key.
    pub(crate) service_account_keys: Vec<ServiceAccountKey>,
    pub encryption: Option<Encryption>,
    pub hosts: Vec<Host>,
}

/// A trusted certificate authority.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Authority {
    pub name: String,
    pub hash: String,
    pub expires: i64,
    pub(crate) signs: bool,
}

/// An accepted key of service account tokens.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceAccountKey {
    /// The `kid` of its tokens.
    pub id: String,
    /// For a former signing key, the time from which no pod has a token that it signed.
    pub(crate) unused_from: Option<i64>,
}

/// The encryption of Secrets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Encryption {
    /// Ids of the keys; the last one encrypts.
    pub keys: Vec<u32>,
    #[serde(flatten)]
    pub(crate) progress: Progress,
}

/// A server or an agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    pub name: String,
    pub server: bool,
    /// When its certificates expire, if it has said so.
    pub expires: Option<i64>,
    pub state: HostState,
    /// Why it is not current.
    pub reason: Option<String>,
}

/// Whether a host has followed the last rotation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HostState {
    Current,
    Updating,
    /// The host will not follow the rotation until it is started, repaired or upgraded.
    Behind,
}

/// What a server says of itself.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServerReport {
    pub expires: i64,
    /// Whether its store's files still hold Secrets from before the last encryption key.
    pub(crate) erasing: bool,
    /// Why it could not put the keyring to use.
    pub problem: Option<String>,
}

/// What an agent says of its certificates, in [`REPORT_ANNOTATION`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AgentReport {
    /// The serial of the cluster's secrets under which they were issued.
    pub(crate) serial: u64,
    pub expires: i64,
}

/// What agents have to know of rotations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Announcement {
    /// The serial of the cluster's secrets.
    pub(crate) serial: u64,
    /// Certificates that were issued under a lower serial must be replaced.
    pub(crate) certificates_serial: u64,
    /// The trusted CAs of the cluster.
    pub ca: String,
}
