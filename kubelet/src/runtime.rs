//! containerd: its process, the CRI v1 client, its events, and the import of built-in images.
//!
//! This module only executes. Decisions are made in [`crate::pod::lifecycle`].

pub mod builtin;
pub mod client;
mod cni_plugins;
pub mod config;
pub mod containerd;
pub mod events;
pub mod features;
pub mod handlers;
pub mod import;
pub mod leases;
pub mod programs;
pub mod protect;
pub mod registries;
pub mod reservations;
pub mod snapshots;
pub mod startup;
pub mod state;

pub use client::{Error, Runtime};

/// The containerd namespace of CRI.
pub const NAMESPACE: &str = "k8s.io";
