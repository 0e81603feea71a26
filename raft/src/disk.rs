//! The health of a member's disk: latency, free space and corruption.
//!
//! With a slow or full disk, a member continues with what it can still do, and tells the others
//! ([`latency`], [`space`]). With corrupt or missing data, it stops and reports the file and the
//! offset ([`damage`], [`wal`]).

pub(crate) mod damage;
pub(crate) mod database;
pub(crate) mod directory;
pub(crate) mod in_place;
pub(crate) mod latency;
pub(crate) mod own_files;
pub(crate) mod space;
mod table;
pub(crate) mod wal;

pub use self::latency::UsualFsync;
pub(crate) use self::{
    damage::{CorruptionSignal, io_error},
    latency::FsyncLatencies,
    space::SpaceLevel,
};
