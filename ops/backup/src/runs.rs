//! The requests that `kontiki backup` sends to the leader, and the servers' reports.

use jiff::Timestamp;
use kontiki_transfer::state::{Activity, Saved};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Job {
    Backup,
    Check,
    CheckData,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Order {
    /// An id that the client chooses, so that it can retry its request.
    pub(crate) id: u32,
    pub(crate) job: Job,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) order: Order,
    /// The cluster's generation. A backup contains the order that caused it, and a restored cluster
    /// must not run that order again.
    pub(crate) generation: u64,
    pub(crate) result: Option<RunResult>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RunResult {
    /// The time of the backup of the state, if one was taken.
    pub(crate) backup: Option<Timestamp>,
    /// The number of volumes saved or repositories checked, or `None` if volumes are not backed up.
    pub(crate) volumes: Option<usize>,
    pub(crate) failures: Vec<String>,
    /// The backups and repositories that a check skipped because they use a former passphrase.
    #[serde(default)]
    pub(crate) skipped: Vec<String>,
    /// The name of the backup of the state.
    pub(crate) name: Option<String>,
    /// The reason why the state backup could not be verified.
    pub(crate) unverified: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    pub(crate) interval_seconds: u64,
    pub(crate) runs: Vec<Run>,
    /// `None` if volumes are not backed up.
    pub(crate) claims: Option<Vec<ClaimStatus>>,
    /// The stored backups. They are listed only with `?backups=true`, because that reads the
    /// destination.
    pub(crate) backups: Vec<BackupStatus>,
    /// The time of the last verified state backup.
    pub(crate) verified: Option<Timestamp>,
    #[serde(default)]
    pub(crate) read_only: bool,
    /// In the reply to an order: the claims whose data the backup lacks for want of a destination
    /// or a passphrase.
    #[serde(default)]
    pub(crate) left_out: Vec<String>,
    /// Where the backups are, if they are a server's local snapshots.
    pub(crate) local_folder: Option<String>,
    /// If the backups are a destination's: the answering server's snapshot from before an upgrade.
    pub(crate) before_upgrade: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClaimStatus {
    pub(crate) namespace: String,
    pub(crate) claim: String,
    /// When the claim's volume was created.
    pub(crate) created: Option<Timestamp>,
    pub(crate) last: Option<Saved>,
    /// When the claim's backup was last fully verified.
    pub(crate) verified: Option<Timestamp>,
    pub(crate) activity: Option<Activity>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct BackupStatus {
    pub(crate) name: String,
    pub(crate) time: Timestamp,
    pub(crate) claims: usize,
    /// The number of claims whose data was saved for this backup.
    pub(crate) saved: usize,
    /// The reason why the backup's catalog cannot be read.
    pub(crate) error: Option<String>,
    /// The reasons, other than normal retention, why the backup is kept.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}
