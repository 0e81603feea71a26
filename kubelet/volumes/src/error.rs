//! Errors of volume operations. Events show the message with its source errors.

use std::{io, path::PathBuf};

use crate::program;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("unknown storage medium {medium:?}")]
    UnknownMedium { medium: String },
    #[error("it has no hostPath")]
    NoHostPath,
    #[error("hostPath {path}")]
    CreateHostPath { path: PathBuf, source: io::Error },
    #[error("{kind} is an invalid volume type")]
    UnknownHostPathType { kind: String },
    #[error("hostPath type check failed: {path} is not {title}")]
    WrongHostPathType { path: PathBuf, title: &'static str },
    #[error("it has no server")]
    NoServer,
    #[error("the pod is being deleted")]
    PodDeleted,
    #[error("it is no local volume")]
    NotLocal,
    #[error("path {path:?} does not exist")]
    MissingPath { path: PathBuf, source: io::Error },
    #[error("{path} is not a block device")]
    NotBlockDevice { path: PathBuf },
    #[error("{path} is not a directory")]
    NotDirectory { path: PathBuf },
    #[error("{device} has no file system, and a claim that only reads makes none")]
    Unformatted { device: PathBuf },
    #[error("{device} has partitions: name one of them")]
    Partitioned { device: PathBuf },
    #[error("{mount_point} is mounted, but not from {file}")]
    ForeignMount { mount_point: PathBuf, file: PathBuf },
    #[error(
        "the data of local volume {name:?} is missing on this node: {file} does not exist; restore the file, or delete claim and volume"
    )]
    DataMissing { name: String, file: String },
    #[error(
        "{copy:?} is from before a restore, and another node may have a newer copy; move this folder away, copy the newest file `data` to this disk, and rename it to {file} once it is complete"
    )]
    CopyBeforeRestore { copy: PathBuf, file: String },
    #[error(
        "local volume {name:?} is at {path:?}, but this node keeps it at {wanted:?}: give the data folder its former path and keep the newest image in it, or delete the volume"
    )]
    Moved { name: String, path: String, wanted: String },
    #[error("volume {name:?} has no valid capacity")]
    InvalidCapacity { name: String },
    #[error(
        "volume {name:?} has {bytes} bytes, which hold no file system; ask for a size with a unit, such as 1Gi"
    )]
    TooSmall { name: String, bytes: u64 },
    #[error("local volume {name:?} is not ready on this node yet")]
    NotReady { name: String },
    #[error(
        "{folder:?} is outdated, because this volume was adopted after the backup that the cluster \
         is from. The newer data is in {image:?}, unless the volume has moved. Copy what you want \
         to keep into the folder, and delete {mark:?}; see docs/operate/restore.md#adopted-volumes"
    )]
    OutdatedFolder { folder: PathBuf, image: PathBuf, mark: PathBuf },
    #[error("this node has no copy of the replicated volume {name:?}")]
    NoCopy { name: String },
    #[error("the annotation kontiki.dev/replication of volume {name:?} cannot be read")]
    UnreadableRecord { name: String },
    #[error(
        "the restored record names other nodes than this copy has last worked with; choose the \
         newest copy with `kontiki volume promote`"
    )]
    FormerPair,
    #[error(
        "the disk of this node was set back, so its copy lacks writes and waits for the other one; \
         to go on with the older data, run `kontiki volume promote --force` for this node"
    )]
    SetBack,
    #[error("the volume grows once both copies are current and have room; see `kontiki why`")]
    CopiesNotGrown,
    #[error("node {node:?} has the other copy, but {problem}")]
    NoLink { node: String, problem: &'static str },
    #[error("the ports for replicated volumes are all in use; delete volumes, or use other nodes")]
    NoPort,
    #[error("cannot protect the traffic of copies: {0}")]
    PortsNotReserved(String),
    #[error("no API server has answered in time")]
    NoAnswer,
    #[error("cannot update the status of claim {namespace}/{name}")]
    ClaimStatus { namespace: String, name: String, source: Box<kontiki_client::Error> },
    #[error("volume uses the ReadWriteOncePod access mode and is already in use by another pod")]
    UsedByAnotherPod,
    /// The space before the colon matches Kubernetes' message.
    #[error("UnmountVolume.TearDown failed for volume {name:?} ")]
    TearDown { name: String, source: Box<Error> },
    #[error("UnmountDevice failed for volume {name:?}")]
    StillStaged { name: String, source: Box<Error> },
    /// A check of the volume's spec, or of the objects that it names, failed.
    #[error("{0}")]
    Invalid(String),
    /// The text of the last failure to make a local volume.
    #[error("{0}")]
    LastSync(String),
    #[error("{}", .0.message())]
    Runtime(tonic::Status),
    /// An error from a plugin that has its own error type.
    #[error(transparent)]
    Plugin(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Drbd(#[from] kontiki_kubelet_drbd::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Api(#[from] kontiki_client::Error),
    #[error(transparent)]
    Program(#[from] program::Error),
}
