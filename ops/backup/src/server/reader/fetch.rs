//! Finds the backup that a user means, and copies it from the destination.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use kontiki_repository::Objects;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;

use crate::server::{
    destination::Destination,
    directory::{FREE_BYTES_MAX, FREE_SHARE},
    name::{Name, Stored},
};

const PIECE_BYTES: u64 = 8 << 20;

/// `wanted` is `latest`, a time or a name. Only a name can mean another cluster than `cluster`.
pub(crate) fn select(all: &[Stored], wanted: &str, cluster: Option<u64>) -> Result<Stored> {
    let missing = || format!("there is no backup for {wanted:?}. {}", overview(all));
    if let Some(name) = Name::parse(wanted) {
        return all.iter().copied().find(|one| one.name == name).with_context(missing);
    }
    let limit = if wanted == "latest" { Some(Timestamp::MAX) } else { wanted.parse().ok() };
    let limit = limit.with_context(|| {
        format!("{wanted:?} is not `latest`, a time such as 20260102T030405Z, or a backup's name")
    })?;
    let mut found = all.to_vec();
    found.retain(|one| one.name.time <= limit && cluster.is_none_or(|id| id == one.name.cluster));
    let newest = found.iter().max_by_key(|one| (one.name.time, one.name)).with_context(missing)?;
    ensure!(
        found.iter().all(|one| one.name.cluster == newest.name.cluster),
        "{wanted:?} fits backups of several clusters; give a name. {}",
        overview(&found)
    );
    Ok(*newest)
}

/// A sentence that helps to choose.
pub(super) fn overview(all: &[Stored]) -> String {
    if all.is_empty() {
        return "The destination has no backups".to_owned();
    }
    let mut names: Vec<Name> = all.iter().map(|one| one.name).collect();
    names.sort();
    let clusters = names.chunk_by(|one, other| one.cluster == other.cluster);
    let spans = clusters.map(|names| format!("from {} to {}", names[0], names[names.len() - 1]));
    format!("There are backups {}", spans.collect::<Vec<_>>().join(", and "))
}

/// Writes a private file in `directory`, if there is room to unpack it too.
pub(crate) async fn download(
    destination: &Destination,
    Stored { name, bytes }: Stored,
    directory: &Path,
) -> Result<NamedTempFile> {
    let disk = rustix::fs::statvfs(directory)?;
    let reserve = (disk.f_blocks * disk.f_frsize / FREE_SHARE).min(FREE_BYTES_MAX);
    let needed = bytes.saturating_mul(2).saturating_add(reserve);
    ensure!(
        disk.f_bavail * disk.f_frsize >= needed,
        "reading {name} needs {} MiB free in {}",
        needed >> 20,
        directory.display()
    );
    let temporary = NamedTempFile::with_prefix_in("backup.reading-", directory)?;
    let (mut file, key) = (tokio::fs::File::from_std(temporary.reopen()?), name.to_string());
    for start in (0..bytes).step_by(PIECE_BYTES as usize) {
        let piece = destination.get(&key, Some(start..bytes.min(start + PIECE_BYTES))).await?;
        file.write_all(&piece.with_context(|| format!("{name} has just expired"))?).await?;
        file.flush().await?;
        // One large write-back would delay the syncs of the store's log.
        file.sync_data().await?;
    }
    Ok(temporary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_are_selected_by_time_or_name() {
        let names = [
            "kontiki-0000000000000001-1-20260101T000000Z-1.backup",
            "kontiki-0000000000000001-2-20260103T000000Z-2.backup",
            "kontiki-0000000000000002-1-20260104T000000Z-3.backup",
        ];
        let all = names.map(|name| Stored { name: Name::parse(name).unwrap(), bytes: 0 });
        for (wanted, cluster, expected) in [
            ("latest", Some(1), "revision 2"),
            ("20260103T000000Z", None, "revision 2"),
            ("2026-01-03T00:30:00+01:00", Some(1), "revision 1"),
            (names[2], Some(1), "revision 3"),
            ("latest", None, "several clusters"),
            ("latest", Some(3), "there is no backup"),
            ("20250101T000000Z", Some(1), "there is no backup"),
            ("../other", Some(1), "is not `latest`"),
        ] {
            let found = match select(&all, wanted, cluster) {
                Ok(stored) => format!("revision {}", stored.name.revision),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{wanted}: {found}");
        }
    }
}
