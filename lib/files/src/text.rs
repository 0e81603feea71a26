//! Reads text files of any editor.
//!
//! Files with a byte order mark are UTF-8 or UTF-16, as PowerShell's `>` and editors on Windows
//! write them. Without one they must be UTF-8: other encodings are not guessed, and the error has the
//! line of the first invalid byte.

use std::{fs::File, io::Read, path::Path};

use anyhow::{Context, Result, bail, ensure};

/// A larger file is probably the wrong one.
const BYTES_MAX: u64 = 64 << 20;

pub fn read(path: &Path) -> Result<String> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    read_from(file, &path.display().to_string())
}

/// Reads from `source`, which errors call `name`.
pub fn read_from(source: impl Read, name: &str) -> Result<String> {
    let mut bytes = Vec::new();
    let read = source.take(BYTES_MAX + 1).read_to_end(&mut bytes);
    read.with_context(|| format!("cannot read {name}"))?;
    ensure!(
        bytes.len() as u64 <= BYTES_MAX,
        "{name} has more than {} megabytes; is it the right file?",
        BYTES_MAX >> 20
    );
    decode(bytes).with_context(|| format!("cannot read {name}"))
}

/// Splits a text into lines that end with LF, CRLF or a bare CR.
pub fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('\r'))
}

/// Decodes a file, without its byte order mark.
fn decode(bytes: Vec<u8>) -> Result<String> {
    match bytes.as_slice() {
        [0xEF, 0xBB, 0xBF, text @ ..] => utf8(text.to_vec()),
        [0xFF, 0xFE, text @ ..] => utf16(text, u16::from_le_bytes),
        [0xFE, 0xFF, text @ ..] => utf16(text, u16::from_be_bytes),
        text if text.contains(&0) => {
            bail!("it holds zero bytes: it is no text, or UTF-16 without a mark; save it as UTF-8")
        }
        _ => utf8(bytes),
    }
}

fn utf8(bytes: Vec<u8>) -> Result<String> {
    String::from_utf8(bytes).or_else(|error| {
        let (bytes, at) = (error.as_bytes(), error.utf8_error().valid_up_to());
        let line = 1 + bytes[..at].iter().filter(|byte| **byte == b'\n').count();
        bail!(
            "it is not UTF-8: byte 0x{:02X} in line {line}; it was saved in another encoding, such \
             as Windows-1252: save it as UTF-8",
            bytes[at]
        )
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String> {
    ensure!(bytes.len().is_multiple_of(2), "it is UTF-16 by its mark, and ends within a character");
    let units: Vec<u16> = bytes.as_chunks().0.iter().copied().map(unit).collect();
    String::from_utf16(&units).context("it is UTF-16 by its mark, and holds half a character")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let units = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let text = "name: Jürgen 😀\r\n";
        for (bytes, form) in [
            (text.as_bytes().to_vec(), "UTF-8"),
            ([&[0xEF, 0xBB, 0xBF][..], text.as_bytes()].concat(), "UTF-8 with a mark"),
            (
                [vec![0xFF, 0xFE], units(text, u16::to_le_bytes)].concat(),
                "UTF-16, little end first",
            ),
            ([vec![0xFE, 0xFF], units(text, u16::to_be_bytes)].concat(), "UTF-16, big end first"),
        ] {
            assert_eq!(decode(bytes).unwrap(), text, "{form}");
        }
        assert_eq!(decode(Vec::new()).unwrap(), "");
    }

    #[test]
    fn other_encodings_are_reported_with_the_line() {
        for (bytes, expected) in [
            (&b"a: b\nc: caf\xE9\n"[..], "not UTF-8: byte 0xE9 in line 2; it was saved in another"),
            (b"a\0b\0", "UTF-16 without a mark"),
            (b"\xFF\xFEa", "ends within a character"),
            (b"\xFF\xFE\x00\xD8a\0", "half a character"),
        ] {
            let error = decode(bytes.to_vec()).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
