//! Why a device plugin is refused, or a container does not get its devices.

use kontiki_kubelet_core::{grpc::CallError, state_file::WriteError};
use kontiki_plugins::device_plugin::VERSION;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot allocate unregistered device {resource}")]
    Unregistered { resource: String },
    #[error("no healthy devices present; cannot allocate unhealthy devices {resource}")]
    Unhealthy { resource: String },
    #[error(
        "requested number of devices unavailable for {resource}. Requested: {missing}, \
         Available: {available}"
    )]
    Unavailable { resource: String, missing: usize, available: usize },
    #[error("the device plugin of {resource} has not registered yet")]
    PluginMissing { resource: String },
    #[error("failed to get device plugin options")]
    Options(#[source] CallError),
    #[error("device plugin GetPreferredAllocation rpc failed with err")]
    PreferredAllocation(#[source] CallError),
    #[error("no containers return in allocation response")]
    EmptyResponse,
    #[error("device plugin PreStartContainer rpc failed with err")]
    PreStart(#[source] CallError),
    #[error(
        "requested API version {version:?} is not supported by kubelet. \
         Supported version is [{VERSION:?}]"
    )]
    UnsupportedVersion { version: String },
    #[error("the ResourceName {name:?} is invalid")]
    InvalidResourceName { name: String },
    #[error("manager version, {VERSION}, is not among plugin supported versions {versions:?}")]
    NoCommonVersion { versions: Vec<String> },
    #[error("invalid name of device plugin socket")]
    InvalidSocketName(#[source] Box<Error>),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Checkpoint(#[from] WriteError),
}
