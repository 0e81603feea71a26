//! The number of the last write that was synced, in a file next to the log: it shows whether a log
//! has lost its end.
//!
//! A log that was truncated by damage looks like one whose writer crashed in the middle of a
//! record. The mark tells them apart. It is written after every sync and not synced itself: after a
//! power failure it may be older than the log, never newer.

use std::{
    fs::{File, OpenOptions},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
};

use kontiki_base::fs::{PRIVATE, write_atomic};

use crate::disk::damage;

const NAME: &str = "SYNCED";
const BYTES: usize = 12;

/// The mark of an open log.
pub(super) struct SyncMark(File);

impl SyncMark {
    /// Opens or creates the mark in the log's directory, and reads it.
    pub(super) fn open(directory: &Path) -> io::Result<(SyncMark, u64)> {
        let path = directory.join(NAME);
        if !path.exists() {
            write_atomic(&path, encode(0), PRIVATE)?;
        }
        let mut file = OpenOptions::new().read(true).write(true).open(&path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let number = decode(&bytes).ok_or_else(|| {
            damage::corrupt(format!("{} at offset 0: no valid mark", path.display()))
        })?;
        Ok((SyncMark(file), number))
    }

    /// Records that everything up to this write is durable.
    pub(super) fn advance(&self, write: u64) -> io::Result<()> {
        self.0.write_all_at(&encode(write), 0)
    }
}

fn encode(write: u64) -> [u8; BYTES] {
    let mut bytes = [0; BYTES];
    bytes[..8].copy_from_slice(&write.to_be_bytes());
    let checksum = crc32fast::hash(&bytes[..8]).to_be_bytes();
    bytes[8..].copy_from_slice(&checksum);
    bytes
}

fn decode(bytes: &[u8]) -> Option<u64> {
    let bytes: [u8; BYTES] = bytes.try_into().ok()?;
    let write = u64::from_be_bytes(bytes[..8].try_into().ok()?);
    (encode(write) == bytes).then_some(write)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn sync_mark_is_read_back_and_its_damage_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let (mark, number) = SyncMark::open(directory.path()).unwrap();
        assert_eq!(number, 0);
        mark.advance(77).unwrap();
        assert_eq!(SyncMark::open(directory.path()).unwrap().1, 77);
        let path = directory.path().join(NAME);
        let mut bytes = fs::read(&path).unwrap();
        bytes[3] ^= 1;
        fs::write(&path, bytes).unwrap();
        let error = SyncMark::open(directory.path()).err().unwrap();
        assert!(error.to_string().ends_with("SYNCED at offset 0: no valid mark"), "{error}");
    }
}
