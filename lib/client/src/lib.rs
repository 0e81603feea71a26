//! The client of the API server.
//!
//! [`Client`] sends typed requests. Its transport is mutual TLS with fail-over between the servers of
//! a cluster ([`transport`]), or the API server's own service in the same process. An [`informer`]
//! keeps a local copy of a kind up to date by a watch. [`events`] records Events. With
//! [`leadership`] a component acts only while its member leads.

mod body;
pub mod client;
mod cluster_size;
pub mod discovery;
pub mod error;
pub mod events;
mod failures;
mod fallback;
pub mod informer;
mod interner;
pub mod leadership;
mod metrics;
mod named_watch;
mod object_key;
pub mod renewals;
pub mod store;
pub mod transport;
pub mod unreadable;

pub use body::{Body, BodyError};
pub use client::{Client, DeleteOptions, List, ListOptions, Patch, Propagation, Written};
pub use cluster_size::{ClusterSize, Pacer};
pub use error::{Cause, Details, Error};
pub use events::{EventRecorder, EventType, Regarding};
pub use fallback::Fallback;
pub use informer::Informer;
pub use interner::Interner;
pub use leadership::{FenceReceiver, Leadership, Term};
pub use named_watch::NamedWatch;
pub use object_key::ObjectKey;
pub use renewals::Renewals;
pub use store::{Change, Store};
pub use transport::{ConnectOptions, Proxy, Route, ServerList, Standing, Standings, Steering};
pub use unreadable::Unreadable;
