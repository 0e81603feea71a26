//! containerd: its process, the CRI v1 client, its events, and the import of built-in images.
//!
//! This crate only executes. Decisions are made by the kubelet's pod workers.

pub mod builtin;
pub mod cgroup_driver;
pub mod client;
pub mod cni_list;
pub mod cni_options;
pub mod cni_plugins;
pub mod cni_results;
pub mod config;
pub mod containerd;
pub mod ctr;
pub mod events;
pub mod features;
pub mod handlers;
pub mod import;
pub mod leases;
pub mod metrics;
pub mod programs;
pub mod protect;
pub mod registries;
mod requests;
pub mod reservations;
pub mod snapshots;
pub mod state;
pub mod systemd;
mod tables;

pub use client::{Error, Runtime};

/// The containerd namespace of CRI.
pub const NAMESPACE: &str = "k8s.io";
