//! The replicated store: a multi-version key-value store on RocksDB, replicated by Raft.
//!
//! It stores bytes and does not know about Kubernetes. [`types`] defines its data model, [`Store`]
//! is the handle. The modules, from pure logic to I/O:
//!
//! ```text
//! mvcc       transactions, ranges and compaction as pure functions over a view of the state
//! state      that state on RocksDB, as openraft's state machine; snapshots of it
//! log        the Raft log on its own RocksDB, with group commit
//! watch      delivery of new changes, and replay of past ones
//! identity   which member this is, and of which cluster
//! peer       communication between members over mutual TLS
//! store      the handle: proposals, reads, leadership, leases, compaction, membership
//! backup     backups, restores, and recovery after the loss of a quorum
//! etcd       etcd's v3 API
//! ```
//!
//! `openraft::Raft` is used only in this crate, behind a handle without type parameters.

pub mod backup;
pub mod etcd;
#[doc(hidden)]
pub mod failpoints;
#[doc(hidden)]
pub mod mutations;
mod reply;
pub mod types;

mod codec;
mod command;
mod disk;
mod environment;
mod error;
mod identity;
mod lessor;
mod log;
mod memory;
mod metrics;
mod mvcc;
mod options;
mod peer;
mod proposals;
mod raft_types;
mod runtime;
#[cfg(test)]
mod sim;
mod stall_detector;
mod state;
mod store;
mod watch;
mod watch_hub;

pub use disk::{
    UsualFsync,
    directory::is_mount_point,
    in_place::{DAMAGE_MARK, is_being_replaced, is_replacement_entry},
    own_files::{is_store_entry, is_store_file},
    space::wait_for_space,
};
pub use error::{CommandError, Error};
pub use identity::{DATA_LEVEL, FIRST_RANDOM_GENERATION, PROTOCOL_VERSION};
pub use kontiki_base::Fence;
pub use memory::use_small_buffers;
pub use options::{Options, PeerTls, Retention, Start, Timing, Tuning};
pub use store::{Alarm, AskError, MemberReport, MemberStatus, Status, Store};
pub use types::*;
pub use watch::{ProgressRequest, Watch, WatchError};
