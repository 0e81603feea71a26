//! Accesses the files in a backup directory by object key, like a bucket.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt},
    path::Path,
};

use anyhow::{Result, ensure};
use bytes::Bytes;
use kontiki_repository::OBJECT_BYTES_MAX;

use super::{Directory, PARTIAL, check_disk};

impl Directory {
    pub(crate) async fn keys(&self, prefix: String) -> Result<Vec<(String, u64)>> {
        self.blocking(move |root| Ok(list(root, &prefix)?)).await
    }

    pub(crate) async fn get(
        &self,
        key: String,
        range: Option<Range<u64>>,
    ) -> Result<Option<Bytes>> {
        self.blocking(move |root| {
            let Some(file) = if_exists(File::open(root.join(key)))? else { return Ok(None) };
            let Range { start, end } = range.unwrap_or(0..u64::MAX);
            let length = end.min(file.metadata()?.len()).saturating_sub(start) as usize;
            ensure!(length <= OBJECT_BYTES_MAX, "{length} bytes are too many to read at once");
            let mut bytes = vec![0; length];
            file.read_exact_at(&mut bytes, start)?;
            Ok(Some(Bytes::from(bytes)))
        })
        .await
    }

    pub(crate) async fn put(&self, key: String, bytes: Bytes) -> Result<()> {
        let folders = self.folders.clone();
        self.blocking(move |root| {
            // The temporary name is random, because a former leader may still be writing the same
            // key.
            let partial = root.join(format!("{key}.{:08x}{PARTIAL}", rand::random::<u32>()));
            let file = {
                let _folders = folders.lock();
                create_parents(&std::path::absolute(&partial)?)?;
                File::options().write(true).create_new(true).mode(0o600).open(&partial)?
            };
            write(file, &partial, &root.join(key), &bytes)
                .inspect_err(|_| drop(fs::remove_file(&partial)))
        })
        .await
    }

    /// Removes a file and any folders that become empty.
    pub(crate) async fn remove(&self, key: String) -> Result<()> {
        let folders = self.folders.clone();
        self.blocking(move |root| {
            let path = root.join(key);
            if_exists(fs::remove_file(&path))?;
            let _folders = folders.lock();
            let _ = path
                .ancestors()
                .skip(1)
                .take_while(|folder| *folder != root)
                .try_for_each(fs::remove_dir);
            Ok(())
        })
        .await
    }
}

fn list(root: &Path, prefix: &str) -> io::Result<Vec<(String, u64)>> {
    let first = prefix.trim_end_matches(|c: char| c != '/');
    let mut folders = vec![first.to_owned()];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in if_exists(fs::read_dir(root.join(&folder)))?.into_iter().flatten() {
            let entry = entry?;
            let key = format!("{folder}{}", entry.file_name().to_string_lossy());
            if !key.starts_with(prefix) {
                continue;
            }
            match if_exists(entry.metadata())? {
                Some(metadata) if metadata.is_dir() => folders.push(format!("{key}/")),
                Some(metadata) if metadata.is_file() => found.push((key, metadata.len())),
                _ => {}
            }
        }
    }
    Ok(found)
}

fn write(mut file: File, partial: &Path, path: &Path, bytes: &[u8]) -> Result<()> {
    // Twice the size is required, so that the last pack leaves room for the catalog and for
    // pruning.
    check_disk(&file, 2 * bytes.len() as u64)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    Ok(kontiki_base::fs::rename(partial, path)?)
}

/// Creates and fsyncs a file's parent directories.
fn create_parents(path: &Path) -> io::Result<()> {
    let Some(folder) = path.parent().filter(|folder| !folder.exists()) else { return Ok(()) };
    create_parents(folder)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    folder.parent().map_or(Ok(()), kontiki_base::fs::sync_directory)
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
