//! The storage that the state needs. Simulations replace it.

use std::{io, ops::ControlFlow, path::Path};

use bytes::Bytes;

use super::db::RocksState;
use crate::{
    disk::CorruptionSignal,
    mvcc::{Space, View},
};

/// A key with its new value, or `None` to delete it.
pub(crate) type Write = ((Space, Vec<u8>), Option<Bytes>);

/// Storage for one state. Writes are visible at once. A crash reverts to the last flush, which
/// always holds a prefix of the writes.
pub(crate) trait StateDisk: Send + Sync {
    fn read(&self) -> Box<dyn View + '_>;

    /// A snapshot for a full scan, which does not fill the block cache.
    fn read_once(&self) -> Box<dyn View + '_> {
        self.read()
    }

    /// A view of the latest writes, for the only writer.
    fn live(&self) -> Box<dyn View + '_>;

    /// Writes atomically, without making it durable.
    fn write(&self, writes: &mut dyn Iterator<Item = Write>) -> io::Result<()>;

    /// Whether writes are stalled by compactions.
    fn is_write_stalled(&self) -> bool {
        false
    }

    /// Removes all keys from `from` (inclusive) to `to` (exclusive), without making it durable.
    fn remove_range(&self, space: Space, from: &[u8], to: &[u8]) -> io::Result<()> {
        let mut found = Vec::new();
        self.live().walk(space, from, Some(to), &mut |key, _| {
            found.push(((space, key.to_vec()), None));
            ControlFlow::Continue(())
        })?;
        self.write(&mut found.into_iter())
    }

    /// Makes everything written so far durable.
    fn flush(&self) -> io::Result<()>;

    /// Flushes, and rewrites the files without the values that were deleted or replaced.
    fn rewrite(&self) -> io::Result<()> {
        self.flush()
    }

    /// Rewrites the files of one space in the same way, and returns true, if `room` bytes suffice.
    fn shrink(&self, _space: Space, _room: u64) -> io::Result<bool> {
        Ok(true)
    }

    /// Lets files be merged in the background only if `room` bytes suffice for that.
    fn limit_merges(&self, _room: u64) -> io::Result<()> {
        Ok(())
    }

    /// Bytes of the tables and memtables.
    fn bytes(&self) -> u64;

    /// Bytes that a flush would write.
    fn unflushed_bytes(&self) -> u64 {
        0
    }

    /// Bytes that can be written before a flush begins by itself.
    fn bytes_until_flush(&self) -> u64 {
        0
    }

    /// Writes a checkpoint of the current state, or a slightly later one, to the new directory `path`.
    fn checkpoint(&self, path: &Path) -> io::Result<()>;

    /// Opens a checkpoint read-only.
    fn open_checkpoint(&self, path: &Path) -> io::Result<Box<dyn StateDisk>>;

    /// Opens the files in `from` as the next state below `root`.
    fn successor(&self, root: &Path, from: &Path) -> io::Result<Box<dyn StateDisk>>;

    /// Makes this the state that a restart opens, durably.
    fn make_current(&self, root: &Path) -> io::Result<()>;

    /// The signal for corrupt data.
    fn corruption_signal(&self) -> CorruptionSignal {
        CorruptionSignal::default()
    }

    /// Deletes the files once there are no readers.
    fn discard(&self);
}

/// An open state.
pub(crate) struct StateDb(Box<dyn StateDisk>);

impl StateDb {
    /// Opens the state in the directory `root`, or creates an empty one.
    pub(crate) fn open_current(root: &Path) -> io::Result<StateDb> {
        Ok(StateDb(Box::new(RocksState::open_current(root)?)))
    }

    #[cfg(test)]
    pub(crate) fn on(disk: Box<dyn StateDisk>) -> StateDb {
        StateDb(disk)
    }

    /// Opens a checkpoint read-only.
    pub(crate) fn open_read_only(path: &Path) -> io::Result<StateDb> {
        Ok(StateDb(Box::new(RocksState::open_read_only(path)?)))
    }

    pub(crate) fn read(&self) -> Box<dyn View + '_> {
        self.0.read()
    }

    /// A snapshot for a full scan, which does not fill the block cache.
    pub(crate) fn read_once(&self) -> Box<dyn View + '_> {
        self.0.read_once()
    }

    /// A view of the latest writes, for the only writer.
    pub(crate) fn live(&self) -> Box<dyn View + '_> {
        self.0.live()
    }

    /// Writes atomically, without making it durable.
    pub(crate) fn write(&self, writes: impl IntoIterator<Item = Write>) -> io::Result<()> {
        self.0.write(&mut writes.into_iter())
    }

    /// Whether writes are stalled by compactions.
    pub(crate) fn holds_up_writes(&self) -> bool {
        self.0.is_write_stalled()
    }

    /// Removes all keys from `from` (inclusive) to `to` (exclusive).
    pub(crate) fn remove_range(&self, space: Space, from: &[u8], to: &[u8]) -> io::Result<()> {
        self.0.remove_range(space, from, to)
    }

    /// Makes everything written so far durable.
    pub(crate) fn flush(&self) -> io::Result<()> {
        self.0.flush()
    }

    /// Flushes, and rewrites the files without the values that were deleted or replaced.
    pub(crate) fn rewrite(&self) -> io::Result<()> {
        self.0.rewrite()
    }

    /// Rewrites the files of one space in the same way, and returns true, if `room` bytes suffice.
    pub(crate) fn shrink(&self, space: Space, room: u64) -> io::Result<bool> {
        self.0.shrink(space, room)
    }

    /// Lets files be merged in the background only if `room` bytes suffice for that.
    pub(crate) fn limit_merges(&self, room: u64) -> io::Result<()> {
        self.0.limit_merges(room)
    }

    /// Bytes that a flush would write.
    pub(crate) fn unflushed_bytes(&self) -> u64 {
        self.0.unflushed_bytes()
    }

    /// Returns how much may be written with `available` bytes on the disk: what a flush would leave
    /// of them, or else what causes no flush.
    pub(crate) fn room(&self, available: u64) -> u64 {
        let without_flush = available.min(self.0.bytes_until_flush());
        available.saturating_sub(self.unflushed_bytes()).max(without_flush)
    }

    /// The signal for corrupt data.
    pub(crate) fn alarm(&self) -> CorruptionSignal {
        self.0.corruption_signal()
    }

    /// Bytes of the tables and memtables.
    pub(crate) fn disk_bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// Flushes, and writes a checkpoint to `path`.
    pub(super) fn checkpoint(&self, path: &Path) -> io::Result<()> {
        self.0.checkpoint(path)
    }

    /// Opens a checkpoint of this state read-only.
    pub(super) fn open_checkpoint(&self, path: &Path) -> io::Result<StateDb> {
        self.0.open_checkpoint(path).map(StateDb)
    }

    /// Opens the files in `from` as the next state below `root`.
    pub(super) fn successor(&self, root: &Path, from: &Path) -> io::Result<StateDb> {
        self.0.successor(root, from).map(StateDb)
    }

    /// Makes this the state that a restart opens, and discards the previous one.
    pub(super) fn replace(&self, root: &Path, before: &StateDb) -> io::Result<()> {
        self.0.make_current(root)?;
        before.0.discard();
        Ok(())
    }
}
