//! The kubelet: runs the pods of a node with containerd.
//!
//! Pods come from the API or from manifest files. Each pod has a worker, which uses pure functions
//! to plan its actions ([`pod::lifecycle::plan`]) and to compute its status ([`pod::status`]).
//! Other modules do the I/O: probes, the Node object, and the HTTPS server. containerd
//! ([`runtime`]), [`volumes`], [`images`], [`fencing`] and devices are separate crates.
//!
//! Invariants: pods keep running without an API server. A kubelet that stops, crashes or is
//! replaced does not affect containers. Changes are detected by events, not by polling, with a slow
//! periodic sync as a fallback.

pub mod logs;
pub mod metrics;
pub mod node;
pub mod options;
pub mod pod;
mod pod_network;
pub mod pod_resources;
pub mod probes;
pub mod server;
pub mod service;
pub mod sources;
mod stats;

pub use kontiki_kubelet_core::resources;
pub use kontiki_kubelet_fencing as fencing;
pub use kontiki_kubelet_images as images;
pub use kontiki_kubelet_runtime as runtime;
pub use kontiki_kubelet_volumes as volumes;
pub use options::Options;
pub use pod_network::{PodNetwork, Withdrawn};
pub use service::{Error, Service};
