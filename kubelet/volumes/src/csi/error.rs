//! Why a CSI driver is refused, or cannot serve a volume.

use std::{io, path::PathBuf};

use kontiki_kubelet_core::tokens;

use super::node_client;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("volumeattachments {name:?} is not attached yet")]
    NotAttached { name: String },
    #[error("fetching {title} {namespace}/{name} failed")]
    Secret { title: String, namespace: String, name: String, source: Box<kontiki_client::Error> },
    #[error("driver name {driver} not found in the list of registered CSI drivers")]
    NotRegistered { driver: String },
    #[error("cannot read CSIDriver {driver}: no API server was reachable since the start")]
    NotSynced { driver: String },
    #[error("another driver with the name {name:?} is already registered with version {version}")]
    AlreadyRegistered { name: String, version: String },
    #[error("the driver supports the versions {versions:?} of the interface, 1.x is required")]
    NoCommonVersion { versions: Vec<String> },
    /// The space before the colon matches Kubernetes' message.
    #[error("Expander.NodeExpand failed to expand the volume ")]
    Expand(#[source] node_client::Error),
    #[error("NodeGetInfo: the driver has no id for this node")]
    NoNodeId,
    #[error("error updating {kind} object with CSI driver node info")]
    UpdateNode { kind: &'static str, source: kontiki_client::Error },
    #[error("the volume has no CSI source")]
    NotCsi,
    #[error("applyFSGroup failed for vol {handle}")]
    FsGroup { handle: String, source: io::Error },
    #[error("validation failed for CSI Driver {name} at endpoint {endpoint}")]
    InvalidDriver { name: String, endpoint: String, source: Box<Error> },
    #[error("NodeGetInfo")]
    NodeInfo(#[source] node_client::Error),
    #[error("cannot link {path} to it")]
    Link { path: PathBuf, source: io::Error },
    #[error("{path} is a link to another directory")]
    ForeignLink { path: PathBuf },
    #[error("{path} is still a mount of {source_path}, with the volumes of its pods; reboot")]
    FormerMount { path: PathBuf, source_path: PathBuf },
    /// The driver does not support this volume. The message matches Kubernetes.
    #[error("{0}")]
    Invalid(String),
    /// The error that the attacher wrote into the VolumeAttachment.
    #[error("{0}")]
    Attach(String),
    #[error(transparent)]
    Call(#[from] node_client::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Api(#[from] kontiki_client::Error),
    #[error(transparent)]
    Token(#[from] tokens::Error),
}

impl From<Error> for crate::Error {
    fn from(error: Error) -> crate::Error {
        crate::Error::Plugin(Box::new(error))
    }
}

#[cfg(test)]
mod tests {
    use kontiki_base::errors::error_chain;

    use super::*;

    #[test]
    fn nested_errors_have_the_text_of_kubernetes() {
        let call = Error::Call(node_client::Error(tonic::Status::internal("busy")));
        let error = crate::Error::TearDown { name: "pv".to_owned(), source: Box::new(call.into()) };
        assert_eq!(
            error_chain(&error),
            "UnmountVolume.TearDown failed for volume \"pv\" : rpc error: code = Internal desc = busy"
        );
    }
}
