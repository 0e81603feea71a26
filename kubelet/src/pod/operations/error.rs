//! Errors of pod operations. Events and statuses show the message with its source errors.

use std::{io, path::PathBuf};

use kontiki_kubelet_core::references::RuntimeClassError;
use kontiki_kubelet_devices::dra;

use crate::{pod::user_namespaces, probes::error::ProbeError, runtime, volumes};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("command {command:?} exited with {code}: {output}")]
    HookFailed { command: Vec<String>, code: i32, output: String },
    #[error("the pod has no address")]
    NoAddress,
    #[error(
        "can't set `seLinuxOptions`, the containerd of this node does not label \
         containers: start the node with --selinux"
    )]
    SelinuxDisabled,
    #[error("failed to prepare subPath for volumeMount {volume:?} of container {container:?}")]
    SubPath { volume: String, container: String },
    #[error("the volume {0:?} was unmounted on the node; delete the pod, or reboot the node")]
    Unmounted(String),
    #[error("{}", crate::node::folder::LOST)]
    LostFolder,
    #[error("unable to create nested volume mountpoints")]
    NestedMountPoint(#[source] io::Error),
    #[error("cannot restore the addresses in {directory}")]
    RestoreAddresses { directory: PathBuf, source: io::Error },
    #[error("{path}")]
    LogDirectory { path: PathBuf, source: io::Error },
    /// The node cannot run this spec. The message matches Kubernetes.
    #[error("{0}")]
    Invalid(String),
    /// A runtime error. As in Kubernetes, the message omits the name of the call.
    #[error("{}", .0.message())]
    Runtime(runtime::Error),
    #[error("{}", .0.message())]
    HttpHook(ProbeError),
    #[error(transparent)]
    Systemd(#[from] runtime::systemd::Error),
    #[error(transparent)]
    RuntimeClass(#[from] RuntimeClassError),
    #[error(transparent)]
    UserNamespace(#[from] user_namespaces::Error),
    #[error(transparent)]
    Claims(#[from] dra::Error),
    #[error(transparent)]
    Fencing(#[from] crate::fencing::Error),
    #[error(transparent)]
    Volumes(#[from] volumes::Error),
    #[error(transparent)]
    Aborted(#[from] tokio::task::JoinError),
}

impl From<runtime::Error> for Error {
    fn from(error: runtime::Error) -> Error {
        Error::Runtime(error)
    }
}
