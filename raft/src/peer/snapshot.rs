//! Sends snapshots: one file after the other, each with its checksum.
//!
//! Complete files are kept when a transfer is interrupted. The next one from the same member skips
//! those that are unchanged: most of them, because tables never change. The sender's rate is
//! limited, so that a snapshot does not slow down writes.

mod rate_limiter;
mod receiving;

use std::{
    collections::BTreeMap,
    io::{self, Read},
    path::Path,
};

use bytes::Bytes;
use futures::Stream;
use kontiki_base::digest::Sha256;
use serde::{Deserialize, Serialize};

pub(super) use self::{rate_limiter::RateLimiter, receiving::Receiver};
use super::{encode, proto::Frame};
use crate::{
    failpoints::{Step, pass},
    raft_types::{SnapshotMeta, Vote},
    runtime::blocking_stream,
    state::snapshot::Snapshot,
};

/// Bytes per message.
const CHUNK_BYTES: usize = 256 << 10;
/// Messages that are read ahead of the network.
const CHUNKS_AHEAD: usize = 4;

/// The hashes of files that a receiver holds from an interrupted transfer, by name.
pub(super) type HeldFiles = BTreeMap<String, [u8; 32]>;

/// A message of a snapshot transfer.
#[derive(Serialize, Deserialize)]
enum Part {
    Begin {
        vote: Vote,
        meta: SnapshotMeta,
    },
    File {
        name: String,
    },
    Chunk {
        bytes: Bytes,
    },
    FileEnd {
        sha256: [u8; 32],
    },
    /// A file that the receiver holds already.
    Kept {
        name: String,
    },
    End {
        files: u32,
    },
}

/// The messages of a snapshot, without the files that the receiver holds. If a file cannot be read,
/// the stream ends early, which the receiver detects.
pub(super) fn send(
    vote: Vote,
    snapshot: Snapshot,
    held: HeldFiles,
    rate_limiter: RateLimiter,
) -> impl Stream<Item = Frame> + Send + 'static {
    blocking_stream(CHUNKS_AHEAD, move |push| {
        if let Err(error) = read(vote, &snapshot, &held, &rate_limiter, &|part| push(encode(&part)))
        {
            tracing::info!("failed to send a snapshot: {error}");
        }
    })
}

fn read(
    vote: Vote,
    snapshot: &Snapshot,
    held: &HeldFiles,
    rate_limiter: &RateLimiter,
    push: &dyn Fn(Part) -> io::Result<()>,
) -> io::Result<()> {
    push(Part::Begin { vote, meta: snapshot.meta.clone() })?;
    let files = snapshot.snapshot.files()?;
    for file in &files {
        pass(Step::SnapshotSend)?;
        let name = name_of(file)?;
        if let Some(hash) = held.get(&name)
            && read_file(file, rate_limiter, &|_| Ok(()))? == *hash
        {
            push(Part::Kept { name })?;
            continue;
        }
        push(Part::File { name })?;
        let chunk = |bytes| push(Part::Chunk { bytes });
        push(Part::FileEnd { sha256: read_file(file, rate_limiter, &chunk)? })?;
    }
    push(Part::End { files: u32::try_from(files.len()).unwrap_or(u32::MAX) })
}

fn name_of(file: &Path) -> io::Result<String> {
    let name = file.file_name().and_then(|name| name.to_str());
    name.map(str::to_owned).ok_or_else(|| io::Error::other("a file without a readable name"))
}

fn read_file(
    file: &Path,
    rate_limiter: &RateLimiter,
    chunk: &dyn Fn(Bytes) -> io::Result<()>,
) -> io::Result<[u8; 32]> {
    let mut file = std::fs::File::open(file)?;
    let mut digest = Sha256::default();
    loop {
        let mut bytes = Vec::with_capacity(CHUNK_BYTES);
        Read::by_ref(&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut bytes)?;
        if bytes.is_empty() {
            return Ok(digest.finalize());
        }
        rate_limiter.acquire(bytes.len());
        digest.update(&bytes);
        chunk(bytes.into())?;
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;
    use crate::{peer::decode, state::snapshot::SnapshotFiles};

    /// A snapshot with files of these sizes.
    fn snapshot(directory: &Path, files: &[(&str, usize)]) -> Snapshot {
        let reserved = SnapshotFiles::reserve(directory).unwrap();
        std::fs::create_dir_all(reserved.path()).unwrap();
        for (name, bytes) in files {
            std::fs::write(reserved.path().join(name), vec![7u8; *bytes]).unwrap();
        }
        Snapshot { meta: SnapshotMeta::default(), snapshot: reserved }
    }

    fn frames(snapshot: Snapshot, held: HeldFiles) -> impl Stream<Item = Frame> + Send + 'static {
        send(Vote::new(1, 1), snapshot, held, RateLimiter::new(u64::MAX))
    }

    #[tokio::test]
    async fn interrupted_transfer_resumes_with_the_missing_files() {
        let (sender, receiver) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let files = [("1.sst", CHUNK_BYTES * 3), ("2.sst", CHUNK_BYTES * 2), ("MANIFEST", 10)];
        let receiving = Receiver::new(receiver.path().to_owned());
        // The transfer is interrupted within the second file.
        let first = frames(snapshot(sender.path(), &files), HeldFiles::new());
        let broken = first.take(8).map(Ok).boxed();
        assert!(receiving.receive(crate::types::MemberId(1), broken).await.is_err());
        let held = receiving.held(crate::types::MemberId(1));
        assert_eq!(held.keys().collect::<Vec<_>>(), ["1.sst"]);
        assert!(receiving.held(crate::types::MemberId(2)).is_empty(), "another member's");

        // Meanwhile the second file has changed, and there is a third one.
        let files = [("1.sst", CHUNK_BYTES * 3), ("2.sst", 5), ("3.sst", 1), ("MANIFEST", 11)];
        let second: Vec<Frame> = frames(snapshot(sender.path(), &files), held).collect().await;
        let chunks: usize = second
            .iter()
            .filter_map(|frame| match decode(frame).unwrap() {
                Part::Chunk { bytes } => Some(bytes.len()),
                _ => None,
            })
            .sum();
        assert_eq!(chunks, 5 + 1 + 11, "held files are not sent again");
        let whole = futures::stream::iter(second.into_iter().map(Ok)).boxed();
        let (_, received) = receiving.receive(crate::types::MemberId(1), whole).await.unwrap();
        let sizes: Vec<u64> = received
            .snapshot
            .files()
            .unwrap()
            .iter()
            .map(|file| file.metadata().unwrap().len())
            .collect();
        assert_eq!(sizes, [CHUNK_BYTES as u64 * 3, 5, 1, 11]);
        assert!(receiving.held(crate::types::MemberId(1)).is_empty());
    }

    #[tokio::test]
    async fn changed_file_is_sent_again() {
        let (sender, receiver) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let held = HeldFiles::from([("1.sst".to_owned(), [0; 32])]);
        let frames: Vec<Frame> =
            frames(snapshot(sender.path(), &[("1.sst", 9)]), held).collect().await;
        let receiving = Receiver::new(receiver.path().to_owned());
        let whole = futures::stream::iter(frames.into_iter().map(Ok)).boxed();
        let (_, received) = receiving.receive(crate::types::MemberId(1), whole).await.unwrap();
        assert_eq!(received.snapshot.files().unwrap().len(), 1);
    }
}
