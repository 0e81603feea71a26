//! Catalogs and repository paths. A catalog is the file `BACKUP.volumes` next to a backup, and
//! names each claim's restic snapshot. Repositories are at
//! `volumes/CLUSTER-GENERATION/NAMESPACE/CLAIM-RANDOM`.

use std::fmt;

use anyhow::{Context, Result, ensure};
use kontiki_repository::Objects;
use kontiki_transfer::{
    is_name,
    state::{Catalog, Saved},
};
use serde::Deserialize;

use super::{destination::Destination, name::Name};

pub(super) const SUFFIX: &str = ".volumes";

pub(crate) async fn read(destination: &Destination, backup: Name) -> Result<Option<Catalog>> {
    let key = key(backup);
    let catalog = destination.get(&key, None).await?.map(|bytes| parse(&bytes)).transpose();
    catalog.with_context(|| Invalid(format!("cannot read the catalog {key} in {destination}")))
}

/// The error for a catalog that is damaged or was written by a later release.
#[derive(Debug)]
pub(super) struct Invalid(String);

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The error for a backup whose catalog was written, and is gone.
#[derive(Debug)]
pub(super) struct Lost(pub(super) Name);

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the catalog {} is lost, so the volumes of that backup cannot be restored. Put the file \
             back, or read their data with restic and then delete {}",
            key(self.0),
            self.0
        )
    }
}

impl std::error::Error for Lost {}

pub(crate) async fn write(
    destination: &Destination,
    backup: Name,
    catalog: &Catalog,
) -> Result<()> {
    destination.put(&key(backup), serde_json::to_vec_pretty(catalog)?.into()).await
}

pub(super) fn key(backup: Name) -> String {
    format!("{backup}{SUFFIX}")
}

/// Returns the path prefix of all repositories of a backup's cluster and generation.
pub(crate) fn repositories(backup: Name) -> String {
    format!("volumes/{:016x}-{}/", backup.cluster, backup.generation)
}

pub(crate) fn new_repository(backup: Name, namespace: &str, claim: &str) -> String {
    // The claim name is truncated, because a directory name is limited to 255 bytes.
    format!("{}{namespace}/{claim:.200}-{:08x}", repositories(backup), rand::random::<u32>())
}

/// Splits an object key into the repository path and the path within the repository.
pub(super) fn split(key: &str) -> Option<(&str, &str)> {
    let (end, _) = key.match_indices('/').nth(3)?;
    is_repository(&key[..end]).then(|| (&key[..end], &key[end + 1..]))
}

fn is_repository(path: &str) -> bool {
    path.starts_with("volumes/") && path.split('/').count() == 4 && path.split('/').all(is_name)
}

fn parse(bytes: &[u8]) -> Result<Catalog> {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
    }
    let Head { format } = serde_json::from_slice(bytes)?;
    ensure!(format == Catalog::FORMAT, "it has format {format}; use the release that wrote it");
    let catalog: Catalog = serde_json::from_slice(bytes)?;
    catalog.entries().flat_map(|entry| &entry.saved).try_for_each(check)?;
    Ok(catalog)
}

pub(super) fn check(Saved { repository, snapshot, .. }: &Saved) -> Result<()> {
    ensure!(is_repository(repository), "{repository:?} is not the path of a repository");
    let is_id = snapshot.len() == 64 && snapshot.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(is_id, "{snapshot:?} is not the id of a snapshot");
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unknown_formats_and_foreign_paths_are_refused() {
        let backup =
            Name { cluster: 1, generation: 2, time: jiff::Timestamp::UNIX_EPOCH, revision: 3 };
        let path = new_repository(backup, "shop", &"c".repeat(253));
        let id = "a".repeat(64);
        assert!(path.split('/').all(|part| part.len() <= 255));
        for (format, repository, snapshot, expected) in [
            (1, &*path, &*id, "valid"),
            (2, &*path, &*id, "it has format 2"),
            (1, "volumes/../../x", &*id, "not the path"),
            (1, "volumes/a/b", &*id, "not the path"),
            (1, &*path, "latest", "not the id"),
        ] {
            let saved = json!({"repository": repository, "snapshot": snapshot, "time": backup.time, "size": 1});
            let entry = json!({"namespace": "shop", "claim": "c", "volume": "v", "saved": saved});
            let text = json!({"format": format, "complete": true, "claims": [entry]}).to_string();
            match parse(text.as_bytes()) {
                Ok(_) => assert_eq!(expected, "valid"),
                Err(error) => {
                    assert!(expected != "valid" && error.to_string().contains(expected), "{error}")
                }
            }
        }
    }
}
