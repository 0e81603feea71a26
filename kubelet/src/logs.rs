//! Container logs: the line format of CRI ([`mod@line`], pure), reading and following ([`read`]),
//! rotation ([`rotate`]), and the links for log agents ([`links`]).

pub mod line;
pub mod links;
pub mod read;
pub mod rotate;

use std::{io, path::Path};

use kontiki_base::fs::sync_directory;
use kontiki_kubelet_core::paths;
use tokio::io::{AsyncReadExt, AsyncSeekExt};

use crate::options::Options;

/// Limits of a termination message from a log, as in Kubernetes.
const MESSAGE_LINES: usize = 80;
const MESSAGE_BYTES: u64 = 2048;

/// The end of a file as text; empty if it cannot be read.
pub async fn tail_of_file(path: &Path, limit: u64) -> String {
    let Ok(mut file) = tokio::fs::File::open(path).await else { return String::new() };
    let length = file.metadata().await.map_or(0, |metadata| metadata.len());
    if length > limit && file.seek(io::SeekFrom::Start(length - limit)).await.is_err() {
        return String::new();
    }
    let mut bytes = Vec::new();
    match file.take(limit).read_to_end(&mut bytes).await {
        Ok(_) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(_) => String::new(),
    }
}

/// The last lines of a container's log, as a termination message.
pub async fn tail_of_log(path: &Path) -> String {
    let text = tail_of_file(path, MESSAGE_BYTES * 4).await;
    let mut messages: Vec<String> = text
        .lines()
        .filter_map(|text| line::parse(text.as_bytes()))
        .map(|line| {
            let end = if line.partial { "" } else { "\n" };
            format!("{}{end}", String::from_utf8_lossy(line.message))
        })
        .collect();
    let excess = messages.len().saturating_sub(MESSAGE_LINES);
    messages.drain(..excess);
    let text = messages.concat();
    let limit = usize::try_from(MESSAGE_BYTES).expect("the limit is small");
    let mut start = text.len().saturating_sub(limit);
    while !text.is_char_boundary(start) {
        start += 1;
    }
    text[start..].to_owned()
}

/// Removes the logs of a pod whose containers were removed, so that no power cut brings them back.
/// Logs that stay only take space, so they do not keep their pod from being deleted.
pub async fn remove_for_pod(options: &Options, uid: &str) {
    for root in options.paths().pod_log_roots() {
        if let Err(error) = remove_below(&root, uid).await {
            let root = root.display();
            tracing::warn!("cannot delete a removed pod's logs: {error}; delete {root}/*_{uid}");
        }
    }
    links::remove_dangling(&options.container_log_dir, &options.pod_log_dir).await;
    // The pod's folder, which is deleted next, may be on another disk. A failed sync has no remedy:
    // the logs are gone, and come back only if the power is cut soon.
    let directories = [options.pod_log_dir.clone(), options.container_log_dir.clone()];
    let sync = move || directories.map(|directory| sync_directory(&directory));
    let _ = tokio::task::spawn_blocking(sync).await;
}

async fn remove_below(root: &Path, uid: &str) -> io::Result<()> {
    // The name of an orphaned pod is unknown after a boot.
    let mut entries = match tokio::fs::read_dir(root).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    while let Some(entry) = entries.next_entry().await? {
        if paths::holds_logs_of(&entry.file_name(), uid) {
            tokio::fs::remove_dir_all(entry.path()).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn only_the_logs_of_the_pod_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let directories = ["shop_web_12", "shop_web_312", "shop_12_3"];
        let directories = directories.map(|name| root.path().join(name));
        for directory in &directories {
            fs::create_dir_all(directory.join("nginx")).unwrap();
        }

        remove_below(root.path(), "12").await.unwrap();

        assert_eq!(directories.map(|directory| directory.exists()), [false, true, true]);
    }

    #[tokio::test]
    async fn logs_that_stay_are_an_error_and_a_missing_root_is_none() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("shop_web_12"), "").unwrap();

        let error = remove_below(root.path(), "12").await.unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::NotADirectory);
        remove_below(&root.path().join("missing"), "12").await.unwrap();
    }
}
