//! The multi-version key-value model: the meaning of transactions, ranges and compactions.
//!
//! Three key spaces hold the data, and a fourth the metadata:
//!
//! ```text
//! current   key                      -> create, mod, version, lease, value
//! history   key . inverted revision  -> older versions (newest first), and deletions
//! changes   revision . position      -> key, kind: for watches of past revisions
//! meta      revision and compact revision, leases and their keys, remembered replies, applied entry
//! ```
//!
//! Everything here is pure: it reads a [`View`] and writes into an [`Overlay`], without clock,
//! randomness or disk. Equal inputs give equal bytes on every member.

pub(crate) mod apply;
pub(crate) mod compact;
pub(crate) mod duplicates;
pub(crate) mod hash;
pub(crate) mod keys;
pub(crate) mod lease;
mod merge;
pub(crate) mod range;
pub(crate) mod record;
pub(crate) mod replay;
mod rewind;
pub(crate) mod sessions;
pub(crate) mod txn;
pub(crate) mod view;

#[cfg(test)]
mod tests;

pub(crate) use view::{Overlay, Space, View, Writes};
