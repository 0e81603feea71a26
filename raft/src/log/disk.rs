//! The storage that the log needs. Simulations replace it.

use std::{
    io,
    ops::{ControlFlow, Range},
};

/// A write; several reach the disk together.
#[derive(Clone)]
pub(crate) enum LogWrite {
    /// A value next to the entries.
    Meta(String, Vec<u8>),
    /// An entry under its index.
    Entry(u64, Vec<u8>),
    Remove(Range<u64>),
}

/// Called for every entry: break to stop.
pub(crate) type VisitEntry<'a> = dyn FnMut(u64, &[u8]) -> io::Result<ControlFlow<()>> + 'a;

/// Storage for one log. Writes are visible at once, and may be lost in a crash until they are
/// synced. A prefix of the writes always survives.
pub(crate) trait LogDisk: Send + Sync {
    /// A value next to the entries.
    fn meta(&self, key: &str) -> io::Result<Option<Vec<u8>>>;

    /// Writes atomically, after everything written before.
    fn write(&self, writes: Vec<LogWrite>) -> io::Result<()>;

    /// Makes everything written so far durable.
    fn sync(&self) -> io::Result<()>;

    fn last(&self) -> io::Result<Option<Vec<u8>>>;

    /// Walks entries in order, beginning with index `from`.
    fn walk(&self, from: u64, visit: &mut VisitEntry<'_>) -> io::Result<()>;

    /// Deletes those entries before `first_kept` that it can delete without rewriting others.
    fn reclaim(&self, first_kept: u64) -> io::Result<()>;

    /// Frees the space of entries that are stored twice.
    fn drop_duplicates(&self) -> io::Result<()> {
        Ok(())
    }

    /// Frees the space of all entries before `first_kept`, even if others must be rewritten.
    fn shrink(&self, first_kept: u64) -> io::Result<()> {
        self.reclaim(first_kept)
    }
}
