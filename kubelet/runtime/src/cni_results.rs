//! Removes damaged files in which containerd's CNI library keeps the result of a sandbox's network.
//!
//! The library does not sync them, so a power cut can leave them empty. Before version 1.2 it then
//! refuses to remove the sandbox's network, and the pod never starts again. A missing file is no
//! obstacle for it.

use std::{io, path::Path};

use serde::de::IgnoredAny;
use tokio::fs;

/// Where the library keeps the results of all container runtimes on the machine.
pub const DIRECTORY: &str = "/var/lib/cni/results";

/// Removes the results of one sandbox that are no JSON. Returns whether there were any.
pub(crate) async fn remove_damaged(directory: &Path, sandbox: &str) -> io::Result<bool> {
    // A file is named NETWORK-SANDBOX-INTERFACE, and the network may be that of another plugin.
    let infix = format!("-{sandbox}-");
    let mut has_removed = false;
    let mut entries = fs::read_dir(directory).await?;
    while let Some(entry) = entries.next_entry().await? {
        if !entry.file_name().to_string_lossy().contains(&infix) {
            continue;
        }
        let path = entry.path();
        if serde_json::from_slice::<IgnoredAny>(&fs::read(&path).await?).is_err() {
            fs::remove_file(&path).await?;
            tracing::info!("removed {}, which was not written completely", path.display());
            has_removed = true;
        }
    }
    Ok(has_removed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_damaged_results_of_the_sandbox_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let files = [
            ("kontiki-ab12-eth0", "", false),
            ("cni-loopback-ab12-lo", "\0\0\0\0", false),
            ("cbr0-ab12-eth1", r#"{"kind":"cniCa"#, false),
            ("cbr0-ab12-eth2", r#"{"kind":"cniCacheV1"}"#, true),
            ("podman-ab123-eth0", "", true),
        ];
        for (name, content, _) in files {
            fs::write(directory.path().join(name), content).await.unwrap();
        }
        assert!(remove_damaged(directory.path(), "ab12").await.unwrap());
        for (name, _, stays) in files {
            assert_eq!(directory.path().join(name).exists(), stays, "{name}");
        }
        assert!(!remove_damaged(directory.path(), "ab12").await.unwrap());
    }
}
