//! Encodes values: a format version, a checksum, and postcard.
//!
//! Everything that is stored or sent carries the version of its format, so that a release can read
//! the data of an older one, and does not misread that of a newer one.

use serde::{Serialize, de::DeserializeOwned};

use crate::error::Corrupt;

/// The format that this release writes.
pub(crate) const FORMAT: u8 = 2;

/// A buffer of the exact size: counting is cheaper than growing.
fn with_exact_capacity<T: Serialize>(header: usize, value: &T) -> Vec<u8> {
    Vec::with_capacity(header + size(value))
}

/// Encodes with a leading format version.
pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = with_exact_capacity(1, value);
    bytes.push(FORMAT);
    append(value, bytes)
}

/// Appends the encoding of a value. It does not use `to_extend`, which copies byte by byte.
pub(crate) fn append<T: Serialize>(value: &T, bytes: Vec<u8>) -> Vec<u8> {
    postcard::serialize_with_flavor(value, bytes).expect("encoding into memory cannot fail")
}

/// The encoded size of a value.
pub(crate) fn size<T: Serialize>(value: &T) -> usize {
    postcard::serialized_size(value).expect("counting bytes cannot fail")
}

/// Decodes a value of [`encode`]. `what` names it in errors.
pub(crate) fn decode<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Corrupt> {
    let (format, body) =
        bytes.split_first().ok_or_else(|| Corrupt::new(what, "it is empty".to_owned()))?;
    if *format != FORMAT {
        return Err(Corrupt::new(
            what,
            format!("format {format} is unknown to this release, which knows {FORMAT}"),
        ));
    }
    postcard::from_bytes(body).map_err(|error| Corrupt::new(what, error.to_string()))
}

/// Encodes with format version and checksum, for data on disk.
pub(crate) fn seal<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = with_exact_capacity(5, value);
    bytes.extend([FORMAT, 0, 0, 0, 0]);
    let mut bytes = append(value, bytes);
    let checksum = crc32fast::hash(&bytes[5..]).to_be_bytes();
    bytes[1..5].copy_from_slice(&checksum);
    bytes
}

/// Verifies and decodes a value of [`seal`].
pub(crate) fn unseal<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Corrupt> {
    let Some((&[format, a, b, c, d], body)) = bytes.split_first_chunk::<5>() else {
        return Err(Corrupt::new(what, format!("only {} bytes long", bytes.len())));
    };
    if format != FORMAT {
        return Err(Corrupt::new(
            what,
            format!("format {format} is unknown to this release, which knows {FORMAT}"),
        ));
    }
    let (expected, actual) = (u32::from_be_bytes([a, b, c, d]), crc32fast::hash(body));
    if expected != actual {
        return Err(Corrupt::new(
            what,
            format!("checksum {actual:08x} differs from the stored {expected:08x}"),
        ));
    }
    postcard::from_bytes(body).map_err(|error| Corrupt::new(what, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn corruption_and_newer_formats_are_detected() {
        let sealed = seal(&("pods", 7u64));
        assert_eq!(unseal::<(String, u64)>("x", &sealed).unwrap(), ("pods".to_owned(), 7));
        let mut flipped = sealed.clone();
        *flipped.last_mut().unwrap() ^= 1;
        assert!(
            unseal::<(String, u64)>("x", &flipped).unwrap_err().to_string().contains("checksum")
        );
        let mut newer = sealed;
        newer[0] = 9;
        assert!(unseal::<(String, u64)>("x", &newer).unwrap_err().to_string().contains("format 9"));
        assert!(unseal::<u64>("x", &[1, 2]).is_err());
    }
}
