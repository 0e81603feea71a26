//! Caches recently written keys: every write of a key first reads its current version.
//!
//! Two generations approximate an LRU cache. A key that is read moves to the young generation. When
//! that is full, it becomes the old one, and the previous old one is dropped. Only the task that
//! applies entries uses the cache, so it is never stale.

use std::{cell::RefCell, collections::HashMap, io, time::Duration};

use bytes::Bytes;
use tokio::time::Instant;

use super::{prefetch::Prefetched, read_times::ReadTimes};
use crate::mvcc::{Space, View, Writes, view::Visit};

/// Bytes of keys and records in one generation.
const GENERATION_BYTES_MAX: usize = 24 << 20;
/// Larger records are not cached: few would fit, and reading one costs little compared with writing it.
const RECORD_BYTES_MAX: usize = 512;
/// Approximate memory of an entry besides its key and record.
const ENTRY_BYTES: usize = 96;

/// Records of the most recently written keys.
#[derive(Default)]
pub(super) struct RecentKeys {
    young: HashMap<Box<[u8]>, Bytes>,
    old: HashMap<Box<[u8]>, Bytes>,
    young_bytes: usize,
}

impl RecentKeys {
    fn get(&mut self, key: &[u8]) -> Option<Bytes> {
        if let Some(record) = self.young.get(key) {
            return Some(record.clone());
        }
        let (key, record) = self.old.remove_entry(key)?;
        self.insert(key, record.clone());
        Some(record)
    }

    fn insert(&mut self, key: Box<[u8]>, record: Bytes) {
        let size = |key: usize, record: &Bytes| key + record.len() + ENTRY_BYTES;
        let length = key.len();
        self.young_bytes += size(length, &record);
        if let Some(before) = self.young.insert(key, record) {
            self.young_bytes = self.young_bytes.saturating_sub(size(length, &before));
        }
        if self.young_bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
    }

    fn remove(&mut self, key: &[u8]) {
        self.old.remove(key);
        if let Some(before) = self.young.remove(key) {
            let size = key.len() + before.len() + ENTRY_BYTES;
            self.young_bytes = self.young_bytes.saturating_sub(size);
        }
    }

    /// Updates the cache with writes.
    pub(super) fn record(&mut self, writes: &Writes) {
        for (key, record) in writes.of(Space::Current) {
            match record {
                Some(record) if record.len() <= RECORD_BYTES_MAX => {
                    self.old.remove(key);
                    self.insert(key.into(), record.clone());
                }
                _ => self.remove(key),
            }
        }
    }

    /// Clears the cache, when the state is replaced.
    pub(super) fn clear(&mut self) {
        *self = RecentKeys::default();
    }
}

/// A view that uses the cache and prefetched keys. The state does not change while it exists.
pub(super) struct CachedView<'a, V: View> {
    below: V,
    recent: RefCell<&'a mut RecentKeys>,
    prefetched: Prefetched,
    read_times: &'a ReadTimes,
    /// For each space: a transaction compares a key, then writes it, and puts share their lease.
    last_read: [RefCell<Option<LastRead>>; Space::ALL.len()],
}

/// The last key that was not cached, and its record.
type LastRead = (Vec<u8>, Option<Bytes>);

impl<'a, V: View> CachedView<'a, V> {
    pub(super) fn new(
        below: V,
        recent: &'a mut RecentKeys,
        prefetched: Prefetched,
        read_times: &'a ReadTimes,
    ) -> CachedView<'a, V> {
        let recent = RefCell::new(recent);
        CachedView { below, recent, prefetched, read_times, last_read: Default::default() }
    }

    /// Reads a current key that is not cached.
    fn read_current(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        if let Some(read) = self.prefetched.get(key) {
            self.read_times.record(read.took);
            return Ok(read.record.clone());
        }
        let start = Instant::now();
        let record = self.below.get(Space::Current, key);
        self.read_times.record(start.elapsed());
        record
    }
}

impl<V: View> View for CachedView<'_, V> {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Bytes>> {
        let is_current = space == Space::Current;
        if is_current && let Some(record) = self.recent.borrow_mut().get(key) {
            self.read_times.record(Duration::ZERO);
            return Ok(Some(record));
        }
        let mut last_read = self.last_read[space as usize].borrow_mut();
        if let Some((_, record)) = last_read.as_ref().filter(|(last, _)| last == key) {
            return Ok(record.clone());
        }
        let record = if is_current { self.read_current(key) } else { self.below.get(space, key) }?;
        *last_read = Some((key.to_vec(), record.clone()));
        Ok(record)
    }

    fn walk(
        &self,
        space: Space,
        start: &[u8],
        end: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> io::Result<()> {
        self.below.walk(space, start, end, visit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        mvcc::{Overlay, view::Memory},
        state::prefetch::Read,
    };

    fn written(recent: &mut RecentKeys, key: &[u8], record: Option<Vec<u8>>) {
        let below = Memory::default();
        let mut overlay = Overlay::new(&below);
        match record {
            Some(record) => overlay.put(Space::Current, key.to_vec(), record),
            None => overlay.remove(Space::Current, key.to_vec()),
        }
        recent.record(&overlay.into_writes());
    }

    #[test]
    fn cache_returns_the_last_write_and_forgets_deleted_keys() {
        let mut recent = RecentKeys::default();
        written(&mut recent, b"a", Some(b"1".to_vec()));
        written(&mut recent, b"a", Some(b"2".to_vec()));
        assert_eq!(recent.get(b"a").as_deref(), Some(&b"2"[..]));
        written(&mut recent, b"a", None);
        assert_eq!(recent.get(b"a"), None);
    }

    /// Writes other keys that take so many MiB of the cache.
    fn fill(recent: &mut RecentKeys, mebibytes: std::ops::Range<u32>) {
        for n in mebibytes.start << 11..mebibytes.end << 11 {
            written(recent, &n.to_be_bytes(), Some(vec![0; 512 - ENTRY_BYTES - 4]));
        }
    }

    #[test]
    fn keys_that_are_read_stay_cached() {
        let mut recent = RecentKeys::default();
        written(&mut recent, b"wanted", Some(b"1".to_vec()));
        written(&mut recent, b"forgotten", Some(b"1".to_vec()));
        for n in 0..60 {
            fill(&mut recent, n..n + 1);
            assert!(recent.get(b"wanted").is_some(), "after {n} MiB of others");
            assert!(recent.young_bytes <= GENERATION_BYTES_MAX);
        }
        assert!(recent.get(b"forgotten").is_none());
        let held = recent.young.len() + recent.old.len();
        assert!(held * 512 <= 2 * GENERATION_BYTES_MAX, "{held} records are held");
    }

    #[test]
    fn key_does_not_reappear_from_the_old_generation() {
        let mut recent = RecentKeys::default();
        for key in [b"deleted", b"growing"] {
            written(&mut recent, key, Some(b"old".to_vec()));
        }
        fill(&mut recent, 0..30);
        written(&mut recent, b"deleted", Some(b"new".to_vec()));
        written(&mut recent, b"deleted", None);
        written(&mut recent, b"growing", Some(vec![0; RECORD_BYTES_MAX + 1]));
        assert_eq!((recent.get(b"deleted"), recent.get(b"growing")), (None, None));
    }

    #[test]
    fn view_tells_uncached_keys_apart() {
        let empty = Memory::default();
        let mut below = Overlay::new(&empty);
        below.put(Space::Current, b"a".to_vec(), "current");
        below.put(Space::Meta, b"a".to_vec(), "meta");
        let mut recent = RecentKeys::default();
        let read = Read { record: Some("early".into()), took: Duration::ZERO };
        let (prefetched, times) = ([("c".into(), read)], ReadTimes::default());
        let view = CachedView::new(below, &mut recent, prefetched.into(), &times);
        for (space, key, record) in [
            (Space::Current, b"c", Some("early")),
            (Space::Meta, b"c", None),
            (Space::Current, b"a", Some("current")),
            (Space::Current, b"a", Some("current")),
            (Space::Meta, b"a", Some("meta")),
            (Space::Current, b"b", None),
            (Space::Current, b"b", None),
            (Space::Current, b"a", Some("current")),
        ] {
            assert_eq!(view.get(space, key).unwrap(), record.map(Bytes::from));
        }
    }
}
