//! Code shared by the parts of the kubelet: readers of a pod's spec and resources, the objects and
//! tokens that pods refer to, files, plugin sockets, and the [`NodeHandle`].
//!
//! This crate does not depend on containerd, volumes, devices or images.

pub mod cancellable;
pub mod directory_watch;
pub mod disk_usage;
pub mod environment;
pub mod grpc;
pub mod labels;
pub mod locks;
pub mod metrics;
mod node;
pub mod paths;
pub mod plugin_registration;
pub mod references;
pub mod resources;
pub mod spec;
pub mod state_file;
pub mod tokens;
pub mod walk;

pub use node::{NodeHandle, PodWorkers, StatusTrigger};
