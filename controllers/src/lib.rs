//! The controllers of kube-controller-manager.
//!
//! A controller is a pure function from the cluster cache and the time to a [`action::Plan`]
//! ([`controller::Controller`]). Watches only queue keys. The [`runtime`] waits and writes:
//!
//! ```text
//!  informers ──> cache ──────────> plan(cache, key, now) ──> Plan ──> execute ──> API server
//!      │           │                       ^                             │
//!      └── wake ───┴──> queue (keys) ──────┘ <── once the cache shows ───┘
//!                                                 the plan's own writes
//! ```
//!
//! There is no expectations cache: a key is planned again only after the informers have passed the
//! revision of its own last write. Informers run on every server, so that a new leader has a
//! complete cache. Only the leader makes plans, and its writes carry its fence.

pub mod action;
mod attachdetach;
mod bootstrapsigner;
mod builtin;
mod certificates;
pub mod cluster_cache;
mod clusterroleaggregation;
pub mod controller;
mod cronjob;
mod custom_scale;
mod daemonset;
mod defaultclass;
mod deployment;
mod devicetainteviction;
mod disruption;
mod dnsservice;
mod documents;
mod endpoints;
mod endpointslice;
mod ephemeralvolume;
mod fencing;
mod garbagecollector;
mod horizontalpodautoscaler;
mod ingress;
mod job;
mod live_owners;
mod loadbalancer;
mod namespace;
mod namespace_content;
mod nodeipam;
mod nodelifecycle;
mod nodes;
mod options;
mod persistentvolume;
mod podgc;
mod pods;
mod protection;
mod replicaset;
mod resourceclaim;
mod resourcemetrics;
mod respread;
mod revisions;
pub mod runtime;
mod service;
mod serviceaccount;
mod serviceaddresses;
mod statefulset;
#[cfg(test)]
mod testing;
mod tokencleaner;
mod ttlafterfinished;
mod volumeexpansion;

pub use options::{
    AddressRange, AutoscalerOptions, ClusterKeys, EarlyEviction, Options, VersionGate,
};
pub use runtime::history::{AttemptReport, History, HistoryFilter, Outcome};
pub use service::Service;
