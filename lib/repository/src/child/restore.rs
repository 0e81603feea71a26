//! Writes the image of a snapshot, pack by pack: in the order of the image, each chunk could need a
//! request of its own.

use std::{
    fs::File,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::Path,
};

use anyhow::{Context, Result, ensure};
use kontiki_base::digest::sha256;
use kontiki_transfer::{Key, child::STEP_BYTES};
use rustic_core::{Id, IndexedFullStatus, Repository, repofile::BlobType};

use super::backend::{Backend, IMAGE};

struct Chunk {
    id: Id,
    pack: Id,
    /// In the pack.
    start: u32,
    end: u32,
    /// In the image.
    position: u64,
}

/// Returns the length of the image.
pub(super) fn run(backend: &Backend, key: &Key, snapshot: &str, path: &Path) -> Result<u64> {
    let repository = backend.open(key)?.to_indexed()?;
    let (chunks, size) = locate(&repository, snapshot)?;
    let failed = || format!("cannot write {}", path.display());
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    let file = file.with_context(failed)?;
    file.set_len(size).with_context(failed)?;

    // Holes take no time, so progress counts what is downloaded.
    let packs = || chunks.chunk_by(|one, next| one.pack == next.pack);
    let length = |pack: &[Chunk]| pack[pack.len() - 1].end - pack[0].start;
    let progress = repository.progress_bytes("restoring");
    progress.set_length(packs().map(|pack| u64::from(length(pack))).sum());
    let mut reserved = 0;
    for pack in packs() {
        backend.prefetch(pack[0].pack, pack[0].start, length(pack))?;
        for equal in pack.chunk_by(|one, next| one.id == next.id) {
            let id = equal[0].id;
            let bytes = repository.cat_blob(BlobType::Data, id.to_hex().as_str())?;
            ensure!(Id::new(sha256(&bytes)) == id, "the chunk {id} is damaged; use another backup");
            if bytes.iter().all(|byte| *byte == 0) {
                continue;
            }
            for chunk in equal {
                while reserved < bytes.len() as u64 {
                    // One sync at the end would delay those of all other writers.
                    file.sync_data().with_context(failed)?;
                    backend.reserve()?;
                    reserved += STEP_BYTES;
                }
                reserved -= bytes.len() as u64;
                file.write_all_at(&bytes, chunk.position).with_context(failed)?;
            }
        }
        progress.inc(length(pack).into());
    }
    file.sync_all().with_context(failed)?;
    Ok(size)
}

/// The chunks of the image in the order of their packs, and its length.
fn locate(repository: &Repository<IndexedFullStatus>, snapshot: &str) -> Result<(Vec<Chunk>, u64)> {
    let snapshot = repository.get_snapshot_from_str(snapshot, |_| true)?;
    let image = repository.node_from_snapshot_and_path(&snapshot, IMAGE)?;
    let (mut chunks, mut position) = (Vec::new(), 0);
    for id in image.content.iter().flatten() {
        let entry = repository.get_index_entry(id)?;
        let start = entry.location.offset;
        let end = start.saturating_add(entry.location.length);
        chunks.push(Chunk {
            id: id.into_inner(),
            pack: entry.pack.into_inner(),
            start,
            end,
            position,
        });
        position += u64::from(entry.data_length());
    }
    let size = image.meta.size;
    ensure!(position == size, "the snapshot has {position} of {size} bytes; use another backup");
    chunks.sort_unstable_by_key(|chunk| (chunk.pack, chunk.start, chunk.position));
    Ok((chunks, size))
}
