//! The state that is stored as JSON, in annotations and next to backups.

use std::{collections::BTreeMap, fmt};

use jiff::Timestamp;
pub use kontiki_api::local_volumes::{
    ADOPTED_FROM, AFTER_BACKUP, BEFORE_BACKUP, HOOK_CONTAINER, HOOKS, MOVE, SOURCE,
};
use kontiki_api::replicated_volumes::REPLICATE;
use serde::{Deserialize, Serialize};

use crate::message::Progress;

/// PersistentVolume annotation: the [`Source`] from which a restore has created the volume.
pub const RESTORED_FROM: &str = "kontiki.dev/restored-from";
/// PersistentVolume annotation: the nodes, separated by commas, for which an unfinished recovery
/// was requested. It counts only together with [`SOURCE`].
pub const RECOVERING_FROM: &str = "kontiki.dev/recovering-from";
/// PersistentVolume annotation: an [`Activity`].
pub const PROGRESS: &str = "kontiki.dev/volume-progress";
/// PersistentVolume annotation: the last backup, as a [`Saved`].
pub const LAST_BACKUP: &str = "kontiki.dev/last-backup";
/// PersistentVolume annotation: when all data of the volume's backup was last read back.
pub const LAST_VERIFIED: &str = "kontiki.dev/last-verified";
/// PersistentVolume annotation: `true` lets a restore from a damaged backup continue, with zeros in
/// place of the lost data.
pub const ACCEPT_DAMAGE: &str = "kontiki.dev/accept-damage";
/// PersistentVolume annotation: the number of bytes that the restore has filled with zeros.
pub const LOST_BYTES: &str = "kontiki.dev/lost-bytes";
/// Claim annotation: `false` excludes the claim's data from backups.
pub const OPT_OUT: &str = "kontiki.dev/backup";

/// Returns whether pods have to wait for the PersistentVolume with these annotations.
pub fn is_held(annotations: Option<&BTreeMap<String, String>>) -> bool {
    let holds = |text: &String| {
        !serde_json::from_str::<Move>(text)
            .is_ok_and(|volume_move| volume_move.phase != Phase::Switching)
    };
    annotations.is_some_and(|all| {
        all.contains_key(SOURCE) || all.contains_key(REPLICATE) || all.get(MOVE).is_some_and(holds)
    })
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Source {
    /// The name of another PersistentVolume.
    Volume(String),
    Snapshot {
        node: String,
        name: String,
    },
    Backup(Saved),
    /// The [`Folder`] in the annotation [`ADOPTED_FROM`], from cluster version 6. The number is the
    /// volume's resource version before the adoption, which tells one attempt from another.
    Folder(u64),
}

/// The folder that a PersistentVolume had before it was adopted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Folder {
    pub node: String,
    pub path: String,
    /// The type of a `hostPath` volume, which may be empty. A `local` volume has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_path_type: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provisioner: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub from: String,
    /// The target node. If the name is empty, the leader chooses a node.
    pub to: String,
    pub phase: Phase,
    /// Whether pods without a controller may be evicted.
    #[serde(default)]
    pub force: bool,
    /// Asks the leader to cancel the move. This is a flag because only the leader may change the
    /// phase, which it writes together with the volume's node.
    #[serde(default)]
    pub cancel: bool,
    /// The generation of the store that began the switch, from cluster version 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generation: Option<u64>,
    /// Whether the node that the volume leaves keeps its copy. The other node's was once missing or
    /// incomplete, so it can only have been repaired by hand.
    #[serde(default, rename = "keeps_source", skip_serializing_if = "std::ops::Not::not")]
    pub keeps_original: bool,
}

impl Move {
    pub fn request(from: &str, to: &str, force: bool) -> Move {
        let from = from.to_owned();
        let to = to.to_owned();
        Move {
            from,
            to,
            phase: Phase::Copying,
            force,
            cancel: false,
            generation: None,
            keeps_original: false,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Copying,
    Switching,
    /// The only phase in which the data on the target node is authoritative.
    Cleaning,
    Returning,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Activity {
    pub name: String,
    pub progress: Progress,
    pub seconds_left: Option<u64>,
    /// Why the last attempt failed.
    pub error: Option<String>,
    /// Whether further attempts fail too, until an administrator acts.
    #[serde(default)]
    pub is_permanent: bool,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Activity { name, progress, seconds_left, error, .. } = self;
        if let Some(error) = error {
            return write!(f, "{name} failed: {error}");
        }
        if progress.is_counting() {
            return write!(f, "{name}: counting the files");
        }
        write!(f, "{name}: {} of {}", size_text(progress.done), size_text(progress.total))?;
        match *seconds_left {
            None => Ok(()),
            Some(left @ ..60) => write!(f, ", {left}s left"),
            Some(left) => write!(f, ", {}m{}s left", left / 60, left % 60),
        }
    }
}

pub fn size_text(bytes: u64) -> String {
    let (unit, name) = if bytes < 1 << 30 { (1 << 20, "MiB") } else { (1 << 30, "GiB") };
    format!("{:.1} {name}", bytes as f64 / f64::from(unit))
}

/// One backup of one volume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The repository's path, relative to the backup destination.
    pub repository: String,
    pub snapshot: String,
    pub time: Timestamp,
    /// The length of the image.
    pub size: u64,
}

/// The volumes of one backup of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The format version. Readers reject any value other than [`Catalog::FORMAT`].
    pub format: u32,
    /// Whether every claim was saved.
    pub complete: bool,
    pub claims: Vec<Entry>,
    /// Deleted claims from earlier backups whose data is still retained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted: Vec<DeletedClaim>,
}

impl Catalog {
    pub const FORMAT: u32 = 1;

    /// Returns the entries of existing claims, followed by the entries of deleted claims.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.claims.iter().chain(self.deleted.iter().map(|deleted| &deleted.entry))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedClaim {
    pub entry: Entry,
    /// The name of the last backup that has the claim.
    pub backup: String,
    /// The start of the retention period: the time of the first backup without the claim. Later
    /// backups advance this time as long as the claim's volume exists.
    pub seen: Timestamp,
    /// Whether this claim still prevents the backup named in `backup` from expiring.
    pub keeps_backup: bool,
}

/// The progress of verifying a repository by reading its data back. Each round reads all data, one
/// part at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Verification {
    /// When the last round ended without finding damage.
    pub completed: Option<Timestamp>,
    /// The number of parts in the current round; 0 between rounds.
    pub parts: u32,
    pub parts_read: u32,
    /// The time at which the read budget allows the next part.
    pub paid_until: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub namespace: String,
    pub claim: String,
    pub volume: String,
    /// The volume's latest successful backup. If the current backup has not succeeded, this is an
    /// earlier one.
    pub saved: Option<Saved>,
    /// The name of the backup that `saved` was made for, from cluster version 6. Unlike times,
    /// names tell which data is newer even if a clock was wrong.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved_for: Option<String>,
    /// When the repository last passed a check.
    pub checked: Option<Timestamp>,
    pub error: Option<String>,
    /// The path of a new repository whose first upload is incomplete. The next attempt continues
    /// the upload there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<String>,
    #[serde(default)]
    pub verification: Verification,
    /// Whether the claim belongs to an ephemeral volume. Its data is not retained after the claim
    /// is deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ephemeral: bool,
}
