//! Finds the sockets in a directory and its subdirectories.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use futures::future::select_all;
use walkdir::{
    DirEntry,
    os::unix::{FileTypeExt, MetadataExt},
};

use crate::directory_watch::DirectoryWatch;

/// The maximum number of files and directories to scan. A node has only a few plugins.
const ENTRIES_MAX: usize = 1000;
/// The maximum number of directories that are watched for changes, starting with the outermost.
const WATCHES_MAX: usize = 32;

/// Distinguishes a socket from a later socket at the same path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SocketId {
    device: u64,
    inode: u64,
    changed: (i64, i64),
}

/// The sockets in a directory, which is created if it does not exist.
pub(super) struct Sockets {
    directory: PathBuf,
    watches: BTreeMap<PathBuf, DirectoryWatch>,
}

impl Sockets {
    pub(super) fn new(directory: PathBuf) -> Sockets {
        Sockets { directory, watches: BTreeMap::new() }
    }

    /// The sockets that are there now. Names that start with a dot are ignored, as in Kubernetes.
    pub(super) async fn read(&mut self) -> BTreeMap<PathBuf, SocketId> {
        if let Err(error) = tokio::fs::create_dir_all(&self.directory).await {
            tracing::warn!("cannot create {}: {error}", self.directory.display());
        }
        // Repeat the listing until every directory is already watched, so that no change is missed.
        let mut known = usize::MAX;
        let mut entries = Vec::new();
        while known != self.watches.len() {
            known = self.watches.len();
            entries = self.entries().await;
            let directories = entries.iter().filter(|entry| entry.file_type().is_dir());
            let directories: Vec<&Path> =
                directories.map(DirEntry::path).take(WATCHES_MAX).collect();
            self.watches.retain(|path, _| directories.contains(&path.as_path()));
            for directory in directories {
                let watch = || DirectoryWatch::new(directory);
                self.watches.entry(directory.to_owned()).or_insert_with(watch);
            }
        }
        let sockets = entries.iter().filter(|entry| entry.file_type().is_socket());
        sockets.filter_map(|socket| Some((socket.path().to_owned(), socket_id(socket)?))).collect()
    }

    async fn entries(&self) -> Vec<DirEntry> {
        let directory = self.directory.clone();
        let read = move || {
            let visible = |entry: &DirEntry| {
                entry.depth() == 0 || !entry.file_name().as_encoded_bytes().starts_with(b".")
            };
            let walk = crate::walk::bounded(&directory)
                .sort_by_file_name()
                .into_iter()
                .filter_entry(visible);
            walk.filter_map(Result::ok).take(ENTRIES_MAX).collect()
        };
        tokio::task::spawn_blocking(read).await.unwrap_or_default()
    }

    /// Waits for a change.
    pub(super) async fn changed(&self) {
        if self.watches.is_empty() {
            return std::future::pending().await;
        }
        select_all(self.watches.values().map(|watch| Box::pin(watch.changed()))).await;
    }
}

fn socket_id(socket: &DirEntry) -> Option<SocketId> {
    let metadata = socket.metadata().ok()?;
    Some(SocketId {
        device: metadata.dev(),
        inode: metadata.ino(),
        changed: (metadata.ctime(), metadata.ctime_nsec()),
    })
}

#[cfg(test)]
impl SocketId {
    pub(super) fn test(inode: u64) -> SocketId {
        SocketId { device: 0, inode, changed: (0, 0) }
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::net::UnixListener, time::Duration};

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn new_and_replaced_sockets_are_seen() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("registry");
        let mut sockets = Sockets::new(path.clone());
        assert!(sockets.read().await.is_empty());
        std::fs::create_dir(path.join("inner")).unwrap();
        let changed = async |sockets: &Sockets| {
            timeout(Duration::from_secs(20), sockets.changed()).await.unwrap();
        };
        changed(&sockets).await;
        sockets.read().await;
        let _listener = UnixListener::bind(path.join("inner/a.sock")).unwrap();
        let _hidden = UnixListener::bind(path.join(".hidden.sock")).unwrap();
        std::fs::write(path.join("file"), "").unwrap();
        changed(&sockets).await;
        let first = sockets.read().await;
        assert_eq!(first.keys().collect::<Vec<_>>(), [&path.join("inner/a.sock")]);
        std::fs::remove_file(path.join("inner/a.sock")).unwrap();
        let _listener = UnixListener::bind(path.join("inner/a.sock")).unwrap();
        assert_ne!(sockets.read().await, first, "a replaced socket looks like the old one");
    }
}
