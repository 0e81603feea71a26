//! Encrypts and decrypts a whole backup of the cluster's state.
//!
//! ```text
//! magic | memory | passes | salt | tag || 64 KiB | tag || 64 KiB | tag || ... || the rest | tag
//! ```
//!
//! The key is derived from the passphrase with Argon2id and a new salt for each file. A segment's
//! nonce contains its index and a last-segment flag, so reordering and truncation are detected. The
//! header has its own tag, which distinguishes a wrong passphrase from damaged contents.

use std::{
    fs::File,
    io::{self, Read, Seek},
    path::Path,
};

use anyhow::{Context, Result, anyhow};
use aws_lc_rs::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream, stream::BoxStream};
use kontiki_raft::backup::{self, Inspection};
use kontiki_repository::passphrase::spellings;
use tempfile::NamedTempFile;

use crate::encrypted_keys::{self, MEMORY_KIB, PASSES, SALT_BYTES};

/// The marker at the start of an encrypted file. The last character is the format version.
const MAGIC: &[u8; 16] = b"KONTIKI-SEALED-1";
const TAG_BYTES: usize = 16;
const HEADER_BYTES: usize = MAGIC.len() + 2 * size_of::<u32>() + SALT_BYTES + TAG_BYTES;
const SEGMENT_BYTES: usize = 64 << 10;
const PIECE_BYTES: u64 = 1 << 20;

pub(crate) type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// The error for a backup that may be intact, but needs another passphrase.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Locked {
    #[error(
        "the backup is encrypted: give its passphrase with --passphrase-file to a command, or with \
         --backup-passphrase-file to the servers"
    )]
    NoPassphrase,
    #[error(
        "the passphrase does not open the backup, or its first bytes are damaged; give the one that it was \
         made with"
    )]
    WrongPassphrase,
}

/// Returns the encrypted size of a backup whose plaintext size is `bytes`.
pub(crate) fn encrypted_bytes(bytes: u64) -> u64 {
    HEADER_BYTES as u64 + bytes + bytes.div_ceil(SEGMENT_BYTES as u64) * TAG_BYTES as u64
}

/// Encrypts a backup stream. Blocks while the key is derived.
pub(crate) fn encrypt(chunks: Chunks, passphrase: &str) -> Result<Chunks> {
    let salt: [u8; SALT_BYTES] = rand::random();
    let key = encrypted_keys::key(passphrase, &salt, MEMORY_KIB.get(), PASSES.get())?;
    let mut header =
        [&MAGIC[..], &MEMORY_KIB.get().to_be_bytes(), &PASSES.get().to_be_bytes(), &salt].concat();
    let tag = key
        .seal_in_place_separate_tag(nonce(0, false), Aad::from(&header), &mut [])
        .map_err(|_| anyhow!("cannot encrypt the backup"))?;
    header.extend_from_slice(tag.as_ref());
    let encryption =
        Encryption { key, chunks: chunks.fuse(), buffered: BytesMut::new(), number: 0 };
    let segments = stream::try_unfold(encryption, |mut encryption| async move {
        Ok(encryption.next_segment().await?.map(|segment| (segment, encryption)))
    });
    Ok(stream::iter([Ok(header.into())]).chain(segments).boxed())
}

/// Reads a file as a stream.
pub(crate) fn chunks_of(file: File) -> Chunks {
    let pieces = stream::try_unfold(file, |file| async move {
        tokio::task::yield_now().await;
        let mut piece = Vec::new();
        (&file).take(PIECE_BYTES).read_to_end(&mut piece)?;
        Ok((!piece.is_empty()).then(|| (Bytes::from(piece), file)))
    });
    pieces.boxed()
}

/// Reads and verifies a whole backup of `bytes` bytes, encrypted or not. `name` is used in errors.
pub(crate) fn inspect(
    mut source: impl Read + 'static,
    bytes: u64,
    name: &str,
    passphrase: Option<&str>,
) -> Result<Inspection> {
    let header = read_header(&mut source)?;
    if !header.starts_with(MAGIC) {
        return Ok(backup::inspect_stream(io::Cursor::new(header).chain(source), bytes, name)?);
    }
    let decryption = Decryption::open(&header, source, bytes, passphrase)?;
    let plain_bytes = decryption.plain_bytes();
    Ok(Inspection { bytes, ..backup::inspect_stream(decryption, plain_bytes, name)? })
}

/// Like [`inspect`], for a file. The passphrase is asked for only if the file is encrypted.
pub(crate) fn inspect_file(
    path: &Path,
    passphrase: impl FnOnce() -> Result<Option<String>>,
) -> Result<Inspection> {
    let Some(file) = open_if_encrypted(path) else { return Ok(backup::inspect(path)?) };
    let bytes = file.metadata()?.len();
    inspect(file, bytes, &path.display().to_string(), passphrase()?.as_deref())
}

/// Writes a private, decrypted copy into `directory`, if the file is encrypted.
pub(crate) fn decrypt_file(
    path: &Path,
    directory: &Path,
    passphrase: impl FnOnce() -> Result<Option<String>>,
) -> Result<Option<NamedTempFile>> {
    let Some(mut file) = open_if_encrypted(path) else { return Ok(None) };
    let bytes = file.metadata()?.len();
    let header = read_header(&mut file)?;
    let mut decryption = Decryption::open(&header, file, bytes, passphrase()?.as_deref())?;
    let mut copy = NamedTempFile::with_prefix_in("backup.reading-", directory)?;
    io::copy(&mut decryption, &mut copy).with_context(|| {
        format!("cannot decrypt {} into {}", path.display(), directory.display())
    })?;
    Ok(Some(copy))
}

/// Opens the file if it is encrypted. An unreadable file counts as not encrypted, because the
/// store's reader reports that error later.
fn open_if_encrypted(path: &Path) -> Option<File> {
    let mut file = File::open(path).ok()?;
    file.rewind().ok()?;
    let is_encrypted = read_header(&mut file).ok()?.starts_with(MAGIC);
    file.rewind().ok()?;
    is_encrypted.then_some(file)
}

fn read_header(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    source.take(HEADER_BYTES as u64).read_to_end(&mut header)?;
    Ok(header)
}

/// Returns the nonce of a segment. Number 0 is used for the header.
fn nonce(number: u64, is_last: bool) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..size_of::<u64>()].copy_from_slice(&number.to_be_bytes());
    nonce[NONCE_LEN - 1] = is_last.into();
    Nonce::assume_unique_for_key(nonce)
}

struct Encryption {
    key: LessSafeKey,
    chunks: stream::Fuse<Chunks>,
    buffered: BytesMut,
    number: u64,
}

impl Encryption {
    async fn next_segment(&mut self) -> io::Result<Option<Bytes>> {
        // Reading beyond the segment shows whether it is the last one.
        while self.buffered.len() <= SEGMENT_BYTES
            && let Some(chunk) = self.chunks.try_next().await?
        {
            self.buffered.extend_from_slice(&chunk);
        }
        if self.buffered.is_empty() {
            return Ok(None);
        }
        let mut segment = self.buffered.split_to(self.buffered.len().min(SEGMENT_BYTES)).to_vec();
        self.number += 1;
        let nonce = nonce(self.number, self.buffered.is_empty());
        self.key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut segment)
            .map_err(|_| io::Error::other("cannot encrypt the backup"))?;
        Ok(Some(segment.into()))
    }
}

struct Decryption<R> {
    key: LessSafeKey,
    source: R,
    segment: io::Cursor<Vec<u8>>,
    /// The bytes of the source that have not been read yet.
    left: u64,
    number: u64,
}

impl<R: Read> Decryption<R> {
    /// Starts decrypting a file of `bytes` bytes. `source` reads the data after the header.
    fn open(header: &[u8], source: R, bytes: u64, passphrase: Option<&str>) -> Result<Self> {
        let passphrase = passphrase.ok_or(Locked::NoPassphrase)?;
        let truncated = "the backup is truncated";
        let left = bytes.checked_sub(HEADER_BYTES as u64).context(truncated)?;
        let (fields, tag) = header.split_last_chunk::<TAG_BYTES>().context(truncated)?;
        let rest = fields.strip_prefix(MAGIC).context(truncated)?;
        let (memory_kib, rest) = rest.split_first_chunk().context(truncated)?;
        let (passes, salt) = rest.split_first_chunk().context(truncated)?;
        let memory_kib = u32::from_be_bytes(*memory_kib);
        let passes = u32::from_be_bytes(*passes);
        for passphrase in spellings(passphrase) {
            let key = encrypted_keys::key(&passphrase, salt, memory_kib, passes)?;
            if key.open_in_place(nonce(0, false), Aad::from(fields), &mut tag.to_vec()).is_ok() {
                let segment = io::Cursor::default();
                return Ok(Decryption { key, source, segment, left, number: 0 });
            }
        }
        Err(Locked::WrongPassphrase.into())
    }

    /// Returns the plaintext size of the remaining data.
    fn plain_bytes(&self) -> u64 {
        let segments = self.left.div_ceil((SEGMENT_BYTES + TAG_BYTES) as u64);
        self.left.saturating_sub(segments * TAG_BYTES as u64)
    }

    fn next_segment(&mut self) -> io::Result<Vec<u8>> {
        let mut segment = vec![0; self.left.min((SEGMENT_BYTES + TAG_BYTES) as u64) as usize];
        self.source.read_exact(&mut segment)?;
        self.left -= segment.len() as u64;
        self.number += 1;
        let nonce = nonce(self.number, self.left == 0);
        let Ok(plain) = self.key.open_in_place(nonce, Aad::empty(), &mut segment) else {
            let message = format!("segment {} is damaged or cut off", self.number);
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        };
        let length = plain.len();
        segment.truncate(length);
        Ok(segment)
    }
}

impl<R: Read> Read for Decryption<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let is_used_up = self.segment.position() == self.segment.get_ref().len() as u64;
        if is_used_up && self.left > 0 {
            self.segment = io::Cursor::new(self.next_segment()?);
        }
        self.segment.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSPHRASE: &str = "correct caf\u{e9}";

    async fn encrypted(plain: &[u8]) -> Vec<u8> {
        let chunks: Vec<_> = plain.chunks(5_000).map(|chunk| Ok(chunk.to_vec().into())).collect();
        let chunks = encrypt(stream::iter(chunks).boxed(), PASSPHRASE).unwrap();
        chunks.try_collect::<Vec<_>>().await.unwrap().concat()
    }

    fn decrypted(contents: &[u8], passphrase: Option<&str>) -> Result<Vec<u8>> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("backup");
        std::fs::write(&path, contents)?;
        let copy = decrypt_file(&path, directory.path(), || Ok(passphrase.map(str::to_owned)))?;
        Ok(std::fs::read(copy.context("it is not encrypted")?)?)
    }

    #[tokio::test]
    async fn all_sizes_come_back_as_they_were() {
        for length in [1, SEGMENT_BYTES, SEGMENT_BYTES + 1] {
            let plain: Vec<u8> = (0..length).map(|index| (index % 251) as u8).collect();
            let contents = encrypted(&plain).await;
            assert_eq!(contents.len() as u64, encrypted_bytes(length as u64));
            assert_eq!(decrypted(&contents, Some(PASSPHRASE)).unwrap(), plain);
        }
    }

    #[tokio::test]
    async fn an_accent_may_be_a_character_of_its_own() {
        let contents = encrypted(b"plain").await;
        assert_eq!(decrypted(&contents, Some("correct cafe\u{301}")).unwrap(), b"plain");
    }

    #[tokio::test]
    async fn damage_is_told_from_a_wrong_passphrase() {
        let intact = encrypted(&vec![7; 3 * SEGMENT_BYTES]).await;
        for passphrase in [None, Some("correct house")] {
            assert!(decrypted(&intact, passphrase).unwrap_err().is::<Locked>());
        }
        let stored_segment = SEGMENT_BYTES + TAG_BYTES;
        let mut changed = intact.clone();
        changed[intact.len() / 2] ^= 1;
        let mut swapped = intact.clone();
        swapped[HEADER_BYTES..][..2 * stored_segment].rotate_left(stored_segment);
        let mut greedy = intact.clone();
        greedy[MAGIC.len()] = 0xff;
        let without_last = &intact[..intact.len() - stored_segment];
        for contents in [&changed, &swapped, &greedy, without_last, &intact[..HEADER_BYTES - 1]] {
            assert!(!decrypted(contents, Some(PASSPHRASE)).unwrap_err().is::<Locked>());
        }
    }
}
