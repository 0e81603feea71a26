//! Removes `/var/lib/kubelet`, if it is this node's link or directory.

use std::{fs, path::Path};

use anyhow::{Context, Result};
use kontiki_kubelet::volumes::{is_plugin_root_link, plugin_folder};

use super::data::{delete, mounts, unmount};
use crate::listing::names;

pub(super) const PATH: &str = "/var/lib/kubelet";

/// Removes what the kubelet of the data directory `kubelet` has at `well_known`. Returns notes
/// about what was kept.
pub(super) fn remove(kubelet: &Path, well_known: &Path) -> Result<Vec<String>> {
    if is_plugin_root_link(kubelet, well_known) {
        kontiki_files::remove_if_exists(well_known)?;
    }
    if !plugin_folder::is_owned(kubelet, well_known) {
        return Ok(Vec::new());
    }
    // The mount table lists canonical paths.
    let real = fs::canonicalize(well_known)?;
    for inner in ["plugins", "pods"] {
        unmount(|| mounts(&real.join(inner)))?;
    }
    let kept = mounts(&real)?;
    for name in plugin_folder::DIRECTORIES {
        delete(&real.join(name), &kept)?;
    }
    // An administrator's profiles stay, and so does the directory with them.
    let _ = fs::remove_dir(real.join(plugin_folder::PROFILES));
    plugin_folder::remove_links(kubelet, well_known)
        .with_context(|| format!("cannot remove the links in {}", kubelet.display()))?;
    // This file is deleted last, because a second run recognizes the directory by it.
    delete(&real.join(plugin_folder::OWNER), &[])?;
    let _ = fs::remove_dir(&real);
    let note = |name: String| format!("Kept {}.", well_known.join(name).display());
    Ok(names(&real).into_iter().map(note).collect())
}

#[cfg(test)]
mod tests {
    use kontiki_kubelet::volumes::prepare_plugin_root;

    use super::*;

    #[test]
    fn only_the_nodes_own_directory_is_emptied_and_settings_are_kept() {
        let root = tempfile::tempdir().unwrap();
        let (data, known) = (root.path().join("data"), root.path().join("kubelet"));
        prepare_plugin_root(&data, Some(&known));
        fs::create_dir(known.join("pods/1")).unwrap();
        fs::write(known.join("config.json"), "{}").unwrap();
        assert!(remove(root.path(), &known).unwrap().is_empty());
        assert!(known.join("pods/1").exists(), "the directory of another node was emptied");

        let kept = format!("Kept {}/config.json.", known.display());
        assert_eq!(remove(&data, &known).unwrap(), [kept]);
        assert!(names(&data).is_empty());

        fs::remove_file(known.join("config.json")).unwrap();
        prepare_plugin_root(&data, Some(&known));
        assert!(remove(&data, &known).unwrap().is_empty() && !known.exists());
    }
}
