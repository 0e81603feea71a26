//! Links to the logs of containers in one directory. Log agents read them there, and parse pod and
//! container from their names.
//!
//! ```text
//! /var/log/containers/POD_NAMESPACE_CONTAINER-ID.log -> /var/log/pods/NAMESPACE_POD_UID/CONTAINER/0.log
//! ```

use std::{io, path::Path};

const SUFFIX: &str = ".log";
/// Longest file name of common file systems. Longer names are truncated.
const NAME_MAX: usize = 255;

pub fn name(pod: &str, namespace: &str, container: &str, id: &str) -> String {
    let mut name = format!("{pod}_{namespace}_{container}-{id}");
    name.truncate(NAME_MAX - SUFFIX.len());
    name + SUFFIX
}

pub async fn create(directory: &Path, name: &str, log: &Path) {
    let link = async {
        tokio::fs::create_dir_all(directory).await?;
        tokio::fs::symlink(log, directory.join(name)).await
    };
    match link.await {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            tracing::warn!("cannot create a link to {} for log agents: {error}", log.display());
        }
        _ => {}
    }
}

/// Removes links to files below `logs` that do not exist any more. Other links in the directory
/// stay.
pub async fn remove_dangling(directory: &Path, logs: &Path) {
    let Ok(mut links) = tokio::fs::read_dir(directory).await else { return };
    while let Ok(Some(link)) = links.next_entry().await {
        let Ok(log) = tokio::fs::read_link(link.path()).await else { continue };
        // A log is missing for a moment while it is rotated.
        if log.starts_with(logs)
            && matches!(tokio::fs::try_exists(&log).await, Ok(false))
            && super::rotate::rotated(&log).await.is_empty()
            && let Err(error) = tokio::fs::remove_file(link.path()).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot delete the dangling link {}: {error}", link.path().display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_names_contain_pod_and_container() {
        let id = "0123456789abcdef".repeat(4);
        assert_eq!(name("web-1", "shop", "nginx", &id), format!("web-1_shop_nginx-{id}.log"));
        let long = name(&"p".repeat(253), "shop", "nginx", &id);
        assert_eq!((long.len(), long.ends_with("ppp.log")), (255, true));
    }

    #[tokio::test]
    async fn only_own_dangling_links_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [pods, containers] = ["pods", "containers"].map(|name| directory.path().join(name));
        std::fs::create_dir_all(&pods).unwrap();
        let logs = ["a", "b"].map(|name| pods.join(name));
        for (log, link) in logs.iter().zip(["a.log", "b.log"]) {
            std::fs::write(log, "").unwrap();
            create(&containers, link, log).await;
        }
        create(&containers, "other.log", Path::new("/nowhere/other")).await;
        std::fs::remove_file(&logs[0]).unwrap();
        remove_dangling(&containers, &pods).await;
        let mut left: Vec<String> = std::fs::read_dir(&containers)
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        left.sort();
        assert_eq!(left, ["b.log", "other.log"]);
    }
}
