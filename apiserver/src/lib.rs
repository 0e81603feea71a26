//! The API server: the only crate that depends on both Kubernetes and Raft.
//!
//! ```text
//! server                     sockets and callers in this process
//!   pipeline                 stages that every request passes: authentication, authorization, ...
//!     verbs, subresources    create, get, list, watch, update, patch, delete for any resource
//!       kontiki_resources    what differs by kind: schema, defaults, validation
//!       aggregation          groups that other servers have: requests are forwarded to them
//!       node_usage           usage of nodes and pods, as their kubelets last said
//!       admission            plugins that change or refuse objects
//!       conversion_webhooks  custom resources in another version than they are stored in
//!       quota                resource quotas, charged in the transaction of a write
//!       cache                the watch caches: all objects as JSON, and windows of recent events
//!       webhook_client       HTTPS to webhooks
//!       dial                 connections to kubelets and pods, directly or by the agents' tunnels
//!       storage              keys, encoding and transactions of the replicated store
//! ```

pub mod admission;
mod aggregation;
mod backlog;
mod bootstrap;
pub mod cache;
mod cluster_reader;
mod compaction;
mod conversion_webhooks;
mod conversions;
mod diagnostics;
pub mod dial;
pub mod discovery;
mod endpoints;
pub mod extension;
mod health;
pub mod kubelets;
pub mod metrics;
mod node_usage;
mod openapi;
pub mod options;
mod overload;
pub mod pipeline;
mod pod_conditions;
mod quota;
mod rbac_compiler;
pub mod request_annotations;
pub mod request_context;
pub mod response;
pub mod reviews;
mod running_clock;
mod scale_object;
pub mod server;
pub mod server_state;
pub mod services;
pub mod shared_seat;
pub mod storage;
pub mod streams;
pub mod subresources;
mod sync;
pub mod tunnels;
pub mod verbs;
mod webhook_client;
pub mod writer;

pub use extension::{DynExtension, Extension};
pub use options::{FrontProxy, Options, Secrets};
pub use response::{Body, REVISION_HEADER};
pub use server::{ApiServer, Error, InProcess};
