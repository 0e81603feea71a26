//! One pass that makes a sparse file equal to another, and writes only what differs.

use std::{
    fs::File,
    io,
    ops::Range,
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    thread,
};

use futures::future::try_join_all;
use kontiki_base::CancellationToken;
use parking_lot::Mutex;
use rustix::{
    fs::{FallocateFlags, SeekFrom, fallocate, seek},
    io::Errno,
};

use crate::{
    in_background,
    local::space::{self, CHECK_BYTES},
};

/// The chunk size. Two chunks fit into the cache of one CPU core.
pub(super) const CHUNK: u64 = 256 << 10;
const PIECE: usize = 32 << 10;
const THREADS_MAX: usize = 8;

pub(super) struct Files {
    pub image: File,
    pub copy: File,
    /// The directory that holds the copy.
    pub directory: PathBuf,
    /// The bytes that all passes have compared.
    pub compared: AtomicU64,
}

struct Pass {
    files: Arc<Files>,
    length: u64,
    skipped: Vec<Range<u64>>,
    position: Mutex<u64>,
    written: AtomicU64,
    cancelled: CancellationToken,
}

/// Returns the number of threads that are worth using while writers are paused.
pub(super) fn all_threads() -> usize {
    thread::available_parallelism().map_or(1, |cores| cores.get().min(THREADS_MAX))
}

/// Runs one pass. A chunk is left out if it lies entirely within one of the `skipped` ranges, which
/// must be sorted. Dropping the future stops the threads.
pub(super) async fn run(
    files: &Arc<Files>,
    skipped: Vec<Range<u64>>,
    threads: usize,
) -> io::Result<()> {
    let files = files.clone();
    let cancelled = CancellationToken::new();
    let _cancel = cancelled.clone().drop_guard();
    let pass = in_background(move || {
        let length = files.image.metadata()?.len();
        files.copy.set_len(length)?;
        let position = Mutex::new(0);
        let written = AtomicU64::new(0);
        Ok(Arc::new(Pass { files, length, skipped, position, written, cancelled }))
    })
    .await?;
    let workers = vec![pass; threads].into_iter().map(|pass| in_background(move || pass.work()));
    try_join_all(workers).await.map(drop)
}

impl Pass {
    fn work(&self) -> io::Result<()> {
        let mut wanted = vec![0; CHUNK as usize];
        let mut found = vec![0; CHUNK as usize];
        while let Some(start) = self.next_chunk()? {
            let length = CHUNK.min(self.length - start) as usize;
            let wanted = &mut wanted[..length];
            let found = &mut found[..length];
            self.files.image.read_exact_at(wanted, start)?;
            self.files.copy.read_exact_at(found, start)?;
            for (index, (new, old)) in wanted.chunks(PIECE).zip(found.chunks(PIECE)).enumerate() {
                if new != old {
                    self.write(new, start + (index * PIECE) as u64)?;
                }
            }
            self.files.compared.fetch_add(length as u64, Relaxed);
        }
        Ok(())
    }

    /// Returns the next chunk with data in either file. Blocks that the image has discarded must be
    /// removed from the copy too.
    fn next_chunk(&self) -> io::Result<Option<u64>> {
        let mut position = self.position.lock();
        while !self.cancelled.is_cancelled() {
            let Files { image, copy, .. } = &*self.files;
            let data = next_data(image, *position)?.min(next_data(copy, *position)?);
            if data >= self.length {
                return Ok(None);
            }
            let start = data - data % CHUNK;
            *position = start + CHUNK;
            let index = self.skipped.partition_point(|range| range.end < start + CHUNK);
            match self.skipped.get(index).filter(|range| range.start <= start) {
                Some(range) => *position = range.end - range.end % CHUNK,
                None => return Ok(Some(start)),
            }
        }
        Err(io::ErrorKind::Interrupted.into())
    }

    fn write(&self, piece: &[u8], offset: u64) -> io::Result<()> {
        static ZEROS: [u8; PIECE] = [0; PIECE];
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if piece == &ZEROS[..piece.len()]
            && fallocate(&self.files.copy, hole, offset, piece.len() as u64).is_ok()
        {
            return Ok(());
        }
        if self.written.fetch_add(PIECE as u64, Relaxed).is_multiple_of(CHECK_BYTES) {
            space::check(&self.files.directory, CHECK_BYTES.min(self.length - offset))?;
        }
        self.files.copy.write_all_at(piece, offset)
    }
}

fn next_data(file: &File, from: u64) -> io::Result<u64> {
    match seek(file, SeekFrom::Data(from)) {
        Err(Errno::NXIO) => Ok(u64::MAX),
        outcome => Ok(outcome?),
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt};

    use super::*;

    #[tokio::test]
    async fn passes_follow_writes_holes_and_growth_outside_of_skipped_ranges() {
        let root = tempfile::tempdir().unwrap();
        let paths = ["image", "copy"].map(|name| root.path().join(name));
        let [image, copy] = paths.each_ref().map(|path| File::create_new(path).unwrap());
        let directory = root.path().to_owned();
        let files = Arc::new(Files { image, copy, directory, compared: AtomicU64::new(0) });
        let write = |offset: u64, byte: u8| files.image.write_all_at(&[byte], offset).unwrap();
        let are_equal = || fs::read(&paths[0]).unwrap() == fs::read(&paths[1]).unwrap();
        for offset in [0, CHUNK - 1, 5 * CHUNK, 20 * CHUNK + 7] {
            write(offset, 1);
        }
        run(&files, Vec::new(), 1).await.unwrap();
        assert!(are_equal());
        assert!(files.copy.metadata().unwrap().blocks() * 512 < 4 * CHUNK);

        files.image.set_len(CHUNK).unwrap();
        write(3, 2);
        write(30 * CHUNK, 2);
        run(&files, Vec::new(), 3).await.unwrap();
        assert!(are_equal());

        let offsets = [CHUNK, 2 * CHUNK, 3 * CHUNK + 1];
        for offset in offsets {
            write(offset, 3);
        }
        run(&files, vec![0..1, CHUNK + 1..3 * CHUNK + 1], 3).await.unwrap();
        let copied = fs::read(&paths[1]).unwrap();
        assert_eq!(offsets.map(|offset| copied[offset as usize]), [3, 0, 3]);
    }
}
