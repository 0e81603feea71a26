//! etcd's v3 API, for existing tools and clients.
//!
//! ```text
//! server     TLS, connections, and routing by path
//!   http_endpoints            health, version and metrics
//!   observed                  metrics of calls
//!   gateway                   the same services as JSON over HTTP
//!   kv, lease, cluster, maintenance, auth, watch,
//!   lock, election            one file per service; these two on `queue`
//!     requests   validation and conversion of requests: pure
//!     responses  conversion of responses: pure
//!     errors     etcd's error codes and messages
//!     api        shared by all services: the store, headers, read-only keys
//! ```
//!
//! The services run on the caller's runtime, never on Raft's. Keys and values are not copied
//! between the network and the store: messages refer to the received buffer.

mod api;
mod auth;
mod cluster;
mod election;
mod errors;
mod expiring;
mod gateway;
mod http_endpoints;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod observed;
mod queue;
mod requests;
mod responses;
mod server;
#[cfg(test)]
mod tests;
mod watch;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use kontiki_base::tls::{Credentials, Roots};

pub use self::server::serve;
use crate::backup::Attachment;

/// The version of etcd whose API this is: clients derive the available features from it.
pub const API_VERSION: &str = "3.6.0";

/// Returns the attachments of a store snapshot, or the reason why the snapshot must not be taken.
pub type SnapshotAttachments =
    Arc<dyn Fn() -> BoxFuture<'static, Result<Vec<Attachment>, String>> + Send + Sync>;

/// The options of the API.
#[derive(Clone)]
pub struct Options {
    pub identity: Credentials,
    /// The authorities for client certificates. A certificate is required, and gives full access.
    pub roots: Roots,
    /// Keys with this prefix belong to another writer, the API server: they can be read and watched
    /// through this API, but not written.
    pub read_only: Option<Bytes>,
    /// How often idle watches with `progress_notify` are notified.
    pub progress_notify_interval: Duration,
    pub snapshot_attachments: Option<SnapshotAttachments>,
}

/// Generated from `proto/etcd/`.
#[expect(
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod proto {
    pub(super) mod authpb {
        tonic::include_proto!("authpb");
    }
    pub(super) mod mvccpb {
        tonic::include_proto!("mvccpb");
    }
    pub(super) mod etcdserverpb {
        tonic::include_proto!("etcdserverpb");
    }
    pub(super) mod v3electionpb {
        tonic::include_proto!("v3electionpb");
    }
    pub(super) mod v3lockpb {
        tonic::include_proto!("v3lockpb");
    }

    /// The descriptors for reflection.
    pub(super) const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/etcd.bin"));
}
