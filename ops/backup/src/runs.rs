//! What `kontiki backup` asks of the leader, and what servers report.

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
    /// Chosen by the client, so that it can repeat its request.
    pub(crate) id: u32,
    pub(crate) job: Job,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) order: Order,
    /// A backup contains the order that caused it, which a restored cluster must not follow.
    pub(crate) generation: u64,
    pub(crate) result: Option<RunResult>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RunResult {
    /// The time of the backup of the state, if one was taken.
    pub(crate) backup: Option<Timestamp>,
    /// The volumes or repositories that have succeeded; `None` if volumes are not backed up.
    pub(crate) volumes: Option<usize>,
    pub(crate) failures: Vec<String>,
    /// The repositories of a former passphrase, which a check has left out.
    #[serde(default)]
    pub(crate) skipped: Vec<String>,
    /// The name of the backup of the state.
    pub(crate) name: Option<String>,
    /// Why that backup could not be read back.
    pub(crate) unverified: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    pub(crate) interval_seconds: u64,
    pub(crate) runs: Vec<Run>,
    /// `None` if volumes are not backed up.
    pub(crate) claims: Option<Vec<ClaimStatus>>,
    /// Only with `?backups=true`, because they are read from the destination.
    pub(crate) backups: Vec<BackupStatus>,
    /// The time of the last backup of the state that was read back.
    pub(crate) verified: Option<Timestamp>,
    #[serde(default)]
    pub(crate) read_only: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ClaimStatus {
    pub(crate) namespace: String,
    pub(crate) claim: String,
    /// When its volume was made.
    pub(crate) created: Option<Timestamp>,
    pub(crate) last: Option<Saved>,
    /// When all data of its backup was last read back.
    pub(crate) verified: Option<Timestamp>,
    pub(crate) activity: Option<Activity>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct BackupStatus {
    pub(crate) name: String,
    pub(crate) time: Timestamp,
    pub(crate) claims: usize,
    /// Those of them whose data was saved for this backup.
    pub(crate) saved: usize,
    /// Why its catalog cannot be read.
    pub(crate) error: Option<String>,
    /// Why it is kept or left alone, if that is not the usual retention.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}
