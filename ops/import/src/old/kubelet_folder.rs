//! Sets the old kubelet's folder aside. Kontiki mounts its own at that path, where the manifests of
//! CSI drivers and device plugins expect it.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::fs::rename;
use kontiki_kubelet::volumes::filesystem::mounts_below;

use super::at;
use crate::{pods::unmount_below, systemd};

pub(crate) const FOLDER: &str = "/var/lib/kubelet";
pub(crate) const SET_ASIDE: &str = "/var/lib/kubelet.before-kontiki";

/// Returns where a file of the old installation is now, which may be in the folder that is set aside.
pub(super) fn locate(root: &Path, path: &str) -> PathBuf {
    let set_aside = at(root, SET_ASIDE);
    match Path::new(path).strip_prefix(FOLDER) {
        Ok(inside) if set_aside.symlink_metadata().is_ok() => set_aside.join(inside),
        _ => at(root, path),
    }
}

/// Copies the seccomp profiles and the credentials for registries to Kontiki's kubelet, which has
/// them at the same paths once it runs.
pub(crate) async fn copy_settings(root: &Path, data_dir: &Path) -> Result<()> {
    let target = data_dir.join("kubelet");
    let Ok(folder) = fs::canonicalize(locate(root, FOLDER)) else { return Ok(()) };
    for name in ["seccomp", "config.json"] {
        let Ok(source) = fs::canonicalize(folder.join(name)) else { continue };
        kontiki_files::create_private_directory(&target)?;
        // Links stay links, because other programs keep their targets current.
        let (program, flags) =
            if source.starts_with(&folder) { ("cp", "-aT") } else { ("ln", "-sfT") };
        systemd::run(Path::new(program), &[Path::new(flags), &source, &target.join(name)], "")
            .await?;
    }
    kontiki_files::sync_tree(&target)
}

/// Returns the ids of the images that a kubelet from 1.35 on has pulled with a pod's credentials, and
/// gives to no other pod.
pub(crate) fn private_images() -> Vec<String> {
    let folder = locate(Path::new("/"), &format!("{FOLDER}/image_manager/pulled"));
    let private_id = |entry: fs::DirEntry| {
        let record: serde_json::Value =
            serde_json::from_slice(&fs::read(entry.path()).ok()?).ok()?;
        let mut owners = record["credentialMapping"].as_object()?.values();
        let is_private = owners.any(|owner| owner["nodePodsAccessible"] != true);
        Some(record["imageRef"].as_str().filter(|_| is_private)?.to_owned())
    };
    fs::read_dir(folder).into_iter().flatten().flatten().filter_map(private_id).collect()
}

pub(super) fn check_flag(root_dir: Option<&str>) -> Result<()> {
    let folder = root_dir.unwrap_or(FOLDER);
    ensure!(
        Path::new(folder) == Path::new(FOLDER),
        "the kubelet has the --root-dir {folder}, which is no known layout; make {FOLDER} a link to \
         it, and remove the flag"
    );
    Ok(())
}

fn is_set_aside() -> bool {
    Path::new(SET_ASIDE).symlink_metadata().is_ok()
}

/// Fails if the folder cannot be set aside.
pub(crate) fn check() -> Result<()> {
    let mounts = mounts_below(Path::new(FOLDER)).context("cannot read the table of mounts")?;
    ensure!(
        is_set_aside() || mounts.iter().all(|mount| mount.path != Path::new(FOLDER)),
        "{FOLDER} is a mount point, so it cannot be set aside; mount that disk elsewhere, and make \
         {FOLDER} a link to it"
    );
    Ok(())
}

/// Unmounts the volumes of the stopped pods, and renames the folder. Nothing in it is deleted.
pub(crate) async fn set_aside() -> Result<()> {
    if is_set_aside() || !Path::new(FOLDER).exists() {
        return Ok(());
    }
    let real = fs::canonicalize(FOLDER)?;
    // A volume that stayed mounted would be mounted twice, or be written from two nodes later.
    unmount_below(&real.join("pods")).await?;
    unmount_below(&real.join("plugins")).await?;
    rename(Path::new(FOLDER), Path::new(SET_ASIDE))
        .with_context(|| format!("cannot rename {FOLDER} to {SET_ASIDE}"))
}

/// Puts the folder back, after Kontiki's has gone.
pub(crate) fn put_back() -> Result<()> {
    if !is_set_aside() {
        return Ok(());
    }
    // A link cannot replace the empty folder on which Kontiki's was mounted.
    let _ = fs::remove_dir(FOLDER);
    rename(Path::new(SET_ASIDE), Path::new(FOLDER)).with_context(|| {
        format!(
            "cannot rename {SET_ASIDE} to {FOLDER}; move away what is there, and run this again"
        )
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[tokio::test]
    async fn links_among_the_settings_stay_links() {
        let root = tempfile::tempdir().unwrap();
        let root = &root.path().canonicalize().unwrap();
        let old = at(root, FOLDER);
        systemd::write_file(&old.join("seccomp/audit.json"), "{}", 0o600).unwrap();
        systemd::write_file(&root.join("logins.json"), "{}", 0o600).unwrap();
        symlink("/none/profiles", old.join("seccomp/operator")).unwrap();
        symlink("../../../logins.json", old.join("config.json")).unwrap();
        for _ in 0..2 {
            copy_settings(root, &root.join("data")).await.unwrap();
        }
        let new = root.join("data/kubelet");
        assert_eq!(fs::read_to_string(new.join("seccomp/audit.json")).unwrap(), "{}");
        assert_eq!(
            fs::read_link(new.join("seccomp/operator")).unwrap(),
            Path::new("/none/profiles")
        );
        assert_eq!(fs::read_link(new.join("config.json")).unwrap(), root.join("logins.json"));
    }
}
