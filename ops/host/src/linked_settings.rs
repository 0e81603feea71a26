//! Prevents a server or agent from starting while its settings are on an unmounted share.
//!
//! A symlink to an empty directory is valid, but looks just like a symlink to an unmounted share.
//! So the data directory records which symlinks had non-empty targets at the last start.

use std::path::{Path, PathBuf};

use anyhow::Result;
use kontiki_config::fstab;
use kontiki_membership::server::rejoin::mounts;

use crate::listing::names;

pub(crate) const RECORD: &str = "linked-settings";
const DEFAULT_CONFIG: &str = "/etc/kontiki/config.yaml";

/// Returns the drop-in directory next to the configuration file.
pub(crate) fn drop_ins(config: Option<&Path>) -> PathBuf {
    config.unwrap_or(Path::new(DEFAULT_CONFIG)).with_added_extension("d")
}

/// Fails if the settings or the data are on an unmounted disk, or if a symlinked settings directory
/// has become empty since the last start.
pub fn check(config: Option<&Path>, data_dir: &Path) -> Result<()> {
    let drop_ins = drop_ins(config);
    fstab::refuse_unmounted(&drop_ins)?;
    for folder in fstab::DATA_FOLDERS {
        // A server that knows its store's disk waits for it later, with its agent running.
        if !mounts::is_awaited(data_dir, folder) {
            fstab::refuse_unmounted(&data_dir.join(folder))?;
        }
    }
    for part in ["store/log", "store/state"] {
        if !mounts::is_awaited(data_dir, "store") && !mounts::is_awaited(data_dir, part) {
            fstab::refuse_unmounted(&data_dir.join(part))?;
        }
    }
    let links = drop_ins.ancestors().filter(|path| path.is_symlink());
    let (empty, filled): (Vec<&Path>, Vec<&Path>) = links.partition(|link| names(link).is_empty());
    let former = std::fs::read_to_string(data_dir.join(RECORD)).unwrap_or_default();
    if let Err(error) = kontiki_config::refuse_unmounted(config) {
        // A host without `cluster.json` is refused even without a record, because it may only look
        // new: the missing settings may name another data directory that already belongs to a
        // cluster.
        let is_new = !data_dir.join("cluster.json").exists();
        if is_new || former.lines().any(|link| empty.contains(&Path::new(link))) {
            return Err(error);
        }
        tracing::warn!("{error:#}");
    }
    let present = Vec::from_iter(filled.iter().map(|link| link.to_string_lossy())).join("\n");
    // A full disk must not prevent the start.
    if present != former
        && let Err(error) = record(data_dir, &present)
    {
        tracing::warn!("the next start will not notice missing settings: {error:#}");
    }
    Ok(())
}

fn record(data_dir: &Path, links: &str) -> Result<()> {
    kontiki_files::create_private_directory(data_dir)?;
    kontiki_files::write_private(&data_dir.join(RECORD), links)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn an_empty_folder_is_refused_only_for_a_new_host_or_if_it_had_files() {
        for link in ["etc", "etc/config.yaml.d"] {
            let root = tempfile::tempdir().unwrap();
            let [link, config, share, data] =
                [link, "etc/config.yaml", "share", "data"].map(|name| root.path().join(name));
            fs::create_dir_all(link.parent().unwrap()).unwrap();
            fs::create_dir(&share).unwrap();
            std::os::unix::fs::symlink(&share, &link).unwrap();
            let starts = || check(Some(&config), &data).is_ok();
            assert!(!starts());
            fs::create_dir(&data).unwrap();
            fs::write(data.join("cluster.json"), "").unwrap();
            assert_eq!([starts(), starts()], [true, true]);
            fs::write(share.join("config.yaml"), "").unwrap();
            assert!(starts());
            fs::remove_file(share.join("config.yaml")).unwrap();
            assert_eq!([starts(), starts()], [false, false]);
            fs::remove_file(&link).unwrap();
            assert!(starts());
        }
    }
}
