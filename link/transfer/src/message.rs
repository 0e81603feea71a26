//! The messages that a server and a kubelet exchange in a session.

use std::fmt;

use serde::{Deserialize, Serialize};

pub const KUBELET_PATH: &str = "/kontiki/volume-data";
/// The value of the header `Upgrade`.
pub const PROTOCOL: &str = "v1.volume-data.kontiki.dev";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Message {
    Start(Task),
    Progress(Progress),
    /// Only keeps the session open.
    Alive,
    /// The node has copied what it can while writers run, and waits for `Continue`.
    Ready,
    Continue,
    /// The copy is consistent, and writers run again.
    Copied,
    Done(Outcome),
    Failed(String),
}

/// The work of a session. In all variants, `volume` is the name of a PersistentVolume.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Task {
    Inspect(File),
    /// Takes a volume snapshot, unless a snapshot with this name exists.
    Snapshot {
        volume: String,
        name: String,
    },
    /// Removes a file. Fails for an image that is attached, or whose PersistentVolume is on this
    /// node.
    Remove(File),
    /// Sends a volume snapshot, or a consistent copy of an image.
    Send(File),
    /// Creates an image of at most `size` bytes. Never replaces an existing image.
    Receive {
        volume: String,
        size: u64,
    },
    /// Sends an image that is in use, and after `Continue` seals it and sends the rest.
    MoveOut {
        volume: String,
    },
    Unseal {
        volume: String,
    },
    /// Creates the image of an adopted volume from its former folder, once no pod uses that. The
    /// image may be larger than the volume's capacity. Never replaces an existing image.
    Adopt {
        volume: String,
    },
    Backup {
        volume: String,
        key: Key,
    },
    /// Creates an image from a repository snapshot. Never replaces an existing image.
    Restore {
        volume: String,
        key: Key,
        snapshot: String,
        /// Whether unreadable data is replaced with zeros. Nodes of release 0.3.0 reject this
        /// field.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        accepts_damage: bool,
    },
}

/// A file in a node's directory of local volumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum File {
    Image(String),
    Incoming(String),
    Moved(String),
    Snapshot(String),
}

impl File {
    /// Returns the path relative to the directory of local volumes, or `None` if the name is
    /// invalid.
    pub fn path(&self) -> Option<String> {
        let (folder, name, extension) = match self {
            File::Image(name) => ("", name, "img"),
            File::Incoming(name) => ("", name, "incoming"),
            File::Moved(name) => ("", name, "moved"),
            File::Snapshot(name) => ("snapshots/", name, "img"),
        };
        is_name(name).then(|| format!("{folder}{name}.{extension}"))
    }
}

/// Returns whether the name of an object is safe as a part of a path.
pub fn is_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The length of the task's file, or `None` if the file does not exist.
    pub size: Option<u64>,
    /// The id that a backup has in its repository.
    pub snapshot: Option<String>,
    /// The bytes that a backup has added to its repository.
    pub added: u64,
    /// The bytes that a restore has filled with zeros, because their backup is damaged.
    pub lost: u64,
    /// Whether the node has `copies/NAME/data` of the inspected volume. If no record names that copy,
    /// as after a restore, it may have the newest data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_copy: bool,
}

/// The progress of a task, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub done: u64,
    pub total: u64,
}

impl Progress {
    /// Whether the task still counts its bytes. `done` then only tells that it advances.
    pub fn is_counting(self) -> bool {
        self.total == 0 && self.done > 0
    }
}

pub type Report<'a> = &'a (dyn Fn(Progress) + Send + Sync);

/// The master key of one repository, in restic's JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key(pub String);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}
