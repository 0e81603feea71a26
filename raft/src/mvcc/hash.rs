//! Hashes the logical content between the compact revision and another one. Members with the same
//! content have the same hash, however far each has deleted compacted history.

use std::ops::ControlFlow;

use super::{
    merge, range,
    record::{Header, Version},
    view::View,
};
use crate::{
    error::Error,
    types::{KeyRange, Revision, WatchEventKind},
};

/// The hash of everything visible at some revision between the compact revision and `at`.
///
/// It is the sum of the hashes of versions. Of each key, all versions after the compact revision
/// count, and the one that is visible at it. A deletion before it counts like a missing key.
pub(crate) fn hash(view: &impl View, at: Option<Revision>) -> Result<(Revision, u64), Error> {
    hash_with_progress(view, at, &mut |_| ControlFlow::Continue(()))
}

/// Like [`hash`], and tells `progress` the size of each version that is read. If that breaks, the
/// result is [`Error::ShutDown`].
pub(crate) fn hash_with_progress(
    view: &impl View,
    at: Option<Revision>,
    progress: &mut dyn FnMut(usize) -> ControlFlow<()>,
) -> Result<(Revision, u64), Error> {
    let header = Header::load(view)?;
    let at = range::resolve_revision(&header, at)?;
    let mut sum = 0u64;
    let mut done: Option<Vec<u8>> = None;
    let mut is_abandoned = false;
    let everything = KeyRange::prefix("");
    merge::versions(view, &everything, &mut |key, stored| {
        if progress(key.len() + stored.len()).is_break() {
            is_abandoned = true;
            return Ok(ControlFlow::Break(()));
        }
        if done.as_deref() == Some(key) {
            return Ok(ControlFlow::Continue(()));
        }
        let version = Version::decode_head(stored)?;
        if version.modified > at {
            return Ok(ControlFlow::Continue(()));
        }
        if version.modified > header.compact_revision || version.kind == WatchEventKind::Put {
            sum = sum.wrapping_add(hash_record(key, stored));
        }
        if version.modified <= header.compact_revision {
            let done = done.get_or_insert_default();
            done.clear();
            done.extend_from_slice(key);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    if is_abandoned {
        return Err(Error::ShutDown);
    }
    Ok((at, hash_record(&at.0.to_be_bytes(), &sum.to_be_bytes())))
}

/// Hashes a key and a value, eight bytes at a time.
fn hash_record(key: &[u8], value: &[u8]) -> u64 {
    let seed = fold(SEED ^ key.len() as u64, value.len() as u64);
    absorb(absorb(seed, key), value)
}

const SEED: u64 = 0xcbf2_9ce4_8422_2325;
const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

fn absorb(hash: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let hash = words.iter().fold(hash, |hash, word| fold(hash, u64::from_le_bytes(*word)));
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    fold(hash, u64::from_le_bytes(last))
}

/// Uses both halves of the product.
fn fold(hash: u64, word: u64) -> u64 {
    let product = u128::from(hash ^ word).wrapping_mul(u128::from(FACTOR));
    #[expect(clippy::cast_possible_truncation, reason = "the lower half is meant")]
    let (low, high) = (product as u64, (product >> 64) as u64);
    low ^ high.rotate_left(29) ^ hash.rotate_left(11)
}

#[cfg(test)]
mod tests {
    use super::hash_record;

    #[test]
    fn every_bit_changes_the_hash() {
        let (key, value) = (b"registry/pods/a".as_slice(), b"a value of some length".to_vec());
        let whole = hash_record(key, &value);
        for bit in 0..value.len() * 8 {
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(hash_record(key, &flipped), whole, "bit {bit}");
        }
        assert_ne!(hash_record(b"a", b"bc"), hash_record(b"ab", b"c"));
        assert_ne!(hash_record(b"a", b""), hash_record(b"a", b"\0"));
    }
}
