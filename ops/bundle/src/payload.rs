//! Reads the programs that `cargo xtask release` has appended to the executable.
//!
//! ```text
//! frames    each file as a frame of Zstandard
//! index     a line for each: PATH SIZE FRAME-SIZE FRAME-SHA256
//! trailer   kontiki-programs-2 FRAMES-SIZE INDEX-SIZE INDEX-SHA256, with sizes of 12 digits
//! ```
//!
//! A binary reads only its own payload. The hashes detect corruption, but do not authenticate the
//! payload.

use std::{
    fs::File,
    io::{self, BufWriter, Read, Seek, SeekFrom, Take, Write},
    path::{Component, Path},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::digest::{Sha256, sha256_hex};

const MAGIC: &str = "kontiki-programs-2 ";
const TRAILER_SIZE: u64 = 110;
const DAMAGED: &str = "the programs in this kontiki are damaged; download and install it again";

pub(crate) struct Payload {
    file: File,
    /// The hash of the index, which covers all files.
    pub(crate) digest: String,
    pub(crate) entries: Vec<Entry>,
}

pub(crate) struct Entry {
    pub(crate) path: String,
    pub(crate) size: u64,
    frame_offset: u64,
    frame_size: u64,
    frame_digest: String,
}

impl Payload {
    /// Reads the payload of the running binary, even if its file has been replaced since.
    pub(crate) fn own() -> Result<Option<Payload>> {
        // A worker cannot run without /proc anyway, so no payload is needed in that case.
        File::open("/proc/self/exe").map_or(Ok(None), Payload::read)
    }

    /// Reads the payload of a file, or returns `None` if the file has no payload.
    pub(crate) fn read(file: File) -> Result<Option<Payload>> {
        let end = file.metadata()?.len().saturating_sub(TRAILER_SIZE);
        let mut trailer = Vec::new();
        part(&file, end, TRAILER_SIZE)?.read_to_end(&mut trailer)?;
        let Some(fields) = trailer.strip_prefix(MAGIC.as_bytes()) else { return Ok(None) };
        Payload::parse(file, end, &String::from_utf8_lossy(fields)).context(DAMAGED).map(Some)
    }

    fn parse(file: File, end: u64, trailer: &str) -> Option<Payload> {
        let [frames_size, index_size, digest] = words(trailer)?;
        let index_offset = end.checked_sub(index_size.parse().ok()?)?;
        let index = io::read_to_string(part(&file, index_offset, end - index_offset).ok()?).ok()?;
        let mut offset = index_offset.checked_sub(frames_size.parse().ok()?)?;
        let mut entries = Vec::new();
        for line in index.lines() {
            let entry = Entry::parse(line, offset)?;
            offset = offset.checked_add(entry.frame_size)?;
            entries.push(entry);
        }
        (sha256_hex(index) == digest).then(|| Payload { file, digest: digest.to_owned(), entries })
    }

    /// Verifies an entry's checksum, then decompresses the entry into `output`.
    pub(crate) fn extract(&self, entry: &Entry, output: &mut impl Write) -> Result<()> {
        let frame = || part(&self.file, entry.frame_offset, entry.frame_size);
        let mut hash = Sha256::default();
        io::copy(&mut frame()?, &mut hash)?;
        ensure!(hex::encode(hash.finalize()) == entry.frame_digest, DAMAGED);
        let mut output = BufWriter::with_capacity(256 << 10, output);
        zstd::stream::copy_decode(frame()?, &mut output)?;
        Ok(output.flush()?)
    }
}

impl Entry {
    fn parse(line: &str, frame_offset: u64) -> Option<Entry> {
        let [path, size, frame_size, frame_digest] = words(line)?;
        let is_inside =
            Path::new(path).components().all(|part| matches!(part, Component::Normal(_)));
        Some(Entry {
            path: is_inside.then(|| path.to_owned())?,
            size: size.parse().ok()?,
            frame_offset,
            frame_size: frame_size.parse().ok()?,
            frame_digest: frame_digest.to_owned(),
        })
    }
}

fn words<const COUNT: usize>(line: &str) -> Option<[&str; COUNT]> {
    line.split_whitespace().collect::<Vec<_>>().try_into().ok()
}

fn part(mut file: &File, offset: u64, size: u64) -> io::Result<Take<&File>> {
    file.seek(SeekFrom::Start(offset))?;
    Ok(file.take(size))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Builds a fake binary with `files` as its payload.
    pub(crate) fn binary(files: &[(&str, &str)]) -> Vec<u8> {
        let mut frames = Vec::new();
        let mut index = String::new();
        for (path, text) in files {
            let frame = zstd::encode_all(text.as_bytes(), 1).unwrap();
            let digest = sha256_hex(&frame);
            index += &format!("{path} {} {} {digest}\n", text.len(), frame.len());
            frames.extend(frame);
        }
        let digest = sha256_hex(&index);
        let end = format!("{index}{MAGIC}{:012} {:012} {digest}\n", frames.len(), index.len());
        [b"ELF".to_vec(), frames, end.into_bytes()].concat()
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Option<Payload>> {
        let mut file = tempfile::tempfile()?;
        file.write_all(bytes)?;
        Payload::read(file)
    }

    fn contents(bytes: &[u8]) -> Result<Vec<u8>> {
        let payload = read(bytes)?.context("none")?;
        let mut all = Vec::new();
        payload.entries.iter().try_for_each(|entry| payload.extract(entry, &mut all))?;
        Ok(all)
    }

    #[test]
    fn damage_to_any_byte_is_noticed() {
        let whole = binary(&[("bin/a", "one"), ("bin/b", "two")]);
        assert_eq!(contents(&whole).unwrap(), b"onetwo");
        let trailer = whole.len() - TRAILER_SIZE as usize;
        for offset in "ELF".len()..whole.len() {
            let mut bytes = whole.clone();
            bytes[offset] ^= 2;
            let is_magic = (trailer..trailer + MAGIC.len()).contains(&offset);
            let error = contents(&bytes).unwrap_err().to_string();
            assert_eq!(error, if is_magic { "none" } else { DAMAGED }, "{offset}");
        }
    }

    #[test]
    fn paths_cannot_leave_the_directory() {
        for path in ["/bin/a", "bin/../../a"] {
            assert_eq!(contents(&binary(&[(path, "")])).unwrap_err().to_string(), DAMAGED);
        }
    }

    #[test]
    fn a_plain_binary_has_none() {
        assert!(Payload::own().unwrap().is_none() && read(b"").unwrap().is_none());
    }
}
