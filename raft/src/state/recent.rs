//! Caches recently written keys: every write of a key first reads its current version.
//!
//! An entry is rarely in the CPU's caches, so it is one allocation, which a record of the same length
//! overwrites. Entries are evicted one at a time, by the clock algorithm. Only the task that applies
//! entries uses the cache, so it is never stale.

use std::hash::{BuildHasher, RandomState};

use hashbrown::HashTable;

use crate::{
    memory,
    mvcc::{Space, Writes},
};

/// Bytes of all entries.
const BYTES_MAX: usize = 48 << 20;
/// Larger records are not cached: few would fit, and reading one costs little compared with writing it.
const RECORD_BYTES_MAX: usize = 512;
/// Approximate memory of an entry besides its key and record.
const ENTRY_BYTES: usize = 96;
/// The step of the clock's hand. It is odd, so it reaches every bucket, and large, so that evictions are
/// spread over the table.
const HAND_STEP: usize = 0x9e37_79b9;

/// Records of recently written keys.
#[derive(Default)]
pub(super) struct RecentKeys {
    entries: HashTable<Entry>,
    hasher: RandomState,
    bytes: usize,
    /// Counts the buckets that eviction has passed.
    hand: usize,
}

struct Entry {
    key_and_record: Box<[u8]>,
    /// The hash of the key, so that the table grows without reading keys.
    hash: u64,
    record_bytes: u16,
    /// Whether it was read since the hand passed it.
    was_read: bool,
}

impl Entry {
    fn key_bytes(&self) -> usize {
        self.key_and_record.len() - usize::from(self.record_bytes)
    }

    fn has_key(&self, hash: u64, key: &[u8]) -> bool {
        self.hash == hash && self.key_and_record[..self.key_bytes()] == *key
    }

    fn bytes(&self) -> usize {
        self.key_and_record.len() + ENTRY_BYTES
    }
}

impl RecentKeys {
    /// The current record of a key, if it is cached.
    pub(super) fn get(&mut self, key: &[u8]) -> Option<&[u8]> {
        let hash = self.hasher.hash_one(key);
        let entry = self.entries.find_mut(hash, |entry| entry.has_key(hash, key))?;
        entry.was_read = true;
        Some(&entry.key_and_record[key.len()..])
    }

    /// Updates the cache with writes.
    pub(super) fn record(&mut self, writes: &Writes) {
        for (key, record) in writes.in_space(Space::Current) {
            let record = record.filter(|record| record.len() <= RECORD_BYTES_MAX);
            self.set(key, record.map(AsRef::as_ref));
        }
    }

    /// Replaces the record of a key, or removes it.
    fn set(&mut self, key: &[u8], record: Option<&[u8]>) {
        let hash = self.hasher.hash_one(key);
        let mut was_read = false;
        if let Ok(mut found) = self.entries.find_entry(hash, |entry| entry.has_key(hash, key)) {
            let before = &mut found.get_mut().key_and_record[key.len()..];
            if let Some(record) = record.filter(|record| record.len() == before.len()) {
                return before.copy_from_slice(record);
            }
            let (entry, _) = found.remove();
            self.bytes -= entry.bytes();
            was_read = entry.was_read;
        }
        let Some(record) = record else { return };
        let record_bytes = u16::try_from(record.len()).expect("larger records are not cached");
        let entry =
            Entry { key_and_record: [key, record].concat().into(), hash, record_bytes, was_read };
        self.bytes += entry.bytes();
        self.entries.insert_unique(hash, entry, |entry| entry.hash);
        while self.bytes > memory::buffer(BYTES_MAX) {
            self.advance_hand();
        }
    }

    /// Evicts the entry in the next bucket, unless it was read.
    fn advance_hand(&mut self) {
        self.hand = self.hand.wrapping_add(HAND_STEP);
        let bucket = self.hand % self.entries.num_buckets();
        if let Ok(mut entry) = self.entries.get_bucket_entry(bucket)
            && !std::mem::take(&mut entry.get_mut().was_read)
        {
            self.bytes -= entry.remove().0.bytes();
        }
    }

    /// Clears the cache, when the state is replaced.
    pub(super) fn clear(&mut self) {
        *self = RecentKeys::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mvcc::{Overlay, view::Memory};

    fn write(recent: &mut RecentKeys, key: &[u8], record: Option<&[u8]>) {
        let below = Memory::default();
        let mut overlay = Overlay::new(&below);
        match record {
            Some(record) => overlay.put(Space::Current, key.to_vec(), record.to_vec()),
            None => overlay.remove(Space::Current, key.to_vec()),
        }
        recent.record(&overlay.into_writes());
    }

    #[test]
    fn cache_has_the_last_write_of_a_key_or_nothing() {
        let mut recent = RecentKeys::default();
        let (largest, too_large) = ([7; RECORD_BYTES_MAX], [7; RECORD_BYTES_MAX + 1]);
        write(&mut recent, b"a1", Some(b"other"));
        let others = recent.bytes;
        let steps: [(Option<&[u8]>, bool); 8] = [
            (Some(b"1"), true),
            (Some(b"2"), true),
            (Some(b"longer"), true),
            (Some(b""), true),
            (None, false),
            (Some(&largest), true),
            (Some(&too_large), false),
            (None, false),
        ];
        for (record, is_cached) in steps {
            write(&mut recent, b"a", record);
            let expected = record.filter(|_| is_cached);
            assert_eq!(recent.get(b"a"), expected);
            let bytes = expected.map_or(0, |record| 1 + record.len() + ENTRY_BYTES);
            assert_eq!(recent.bytes, others + bytes);
        }
        assert_eq!(recent.get(b"a1"), Some(&b"other"[..]));
    }

    #[test]
    fn full_cache_evicts_only_what_it_must_and_keeps_keys_that_are_read() {
        const OTHER_BYTES: usize = 512;
        let fitting = BYTES_MAX / OTHER_BYTES;
        let mut recent = RecentKeys::default();
        write(&mut recent, b"wanted", Some(b"1"));
        write(&mut recent, b"forgotten", Some(b"1"));
        // Enough for the hand to pass every bucket after the table has last grown.
        for n in 0..6 * fitting {
            let key = n.to_be_bytes();
            assert!(recent.get(b"wanted").is_some(), "after {n} others");
            recent.set(b"wanted", Some(&key[..n % 2]));
            recent.set(&key, Some(&[0; OTHER_BYTES - ENTRY_BYTES][key.len()..]));
            assert!(recent.bytes <= BYTES_MAX);
            assert!(n < fitting || recent.bytes + OTHER_BYTES >= BYTES_MAX, "after {n} others");
        }
        assert!(recent.get(b"forgotten").is_none());
        assert_eq!(recent.entries.iter().map(Entry::bytes).sum::<usize>(), recent.bytes);
    }
}
