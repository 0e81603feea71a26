//! Finds the image that a volume's pods use.
//!
//! Pods use the path in the PersistentVolume. After a change of the data directory, that path
//! still leads to the former directory, and a file of the same name in the new one is only a copy.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::Object;

use super::{image::Image, plan, sync};
use crate::{VolumeManager, filesystem, in_background};

/// Returns whether an image exists at the volume's own path, in this or a former data directory.
pub(super) async fn has_own_image(volume: &PersistentVolume) -> io::Result<bool> {
    let ending = Path::new("local-volumes").join(volume.name());
    Ok(Path::new(plan::path(volume)).ends_with(ending)
        && tokio::fs::try_exists(sync::image_of(volume).file).await?)
}

/// Returns the image that pods use, or else `usual`, its path in the node's directory. Fails if the
/// image is gone but still attached, because pods would not see a restored one.
pub(super) async fn find(
    manager: &VolumeManager,
    name: &str,
    usual: PathBuf,
) -> io::Result<PathBuf> {
    let Some(volume) = sync::fetch(manager, name).await? else { return Ok(usual) };
    let image = sync::image_of(&volume);
    if has_own_image(&volume).await? {
        return Ok(image.file);
    }
    let is_used = manager.storage.uses_persistent_volume(name);
    in_background(move || {
        if is_used && is_attached(&image)? && !image.file.try_exists()? {
            return Err(io::Error::other(format!(
                "{} is gone, but pods still use its data; copy what you need out of them, and \
                 then delete them",
                image.file.display()
            )));
        }
        Ok(usual)
    })
    .await
}

/// Returns whether an image without a file is attached. `losetup` finds a device only by its file.
fn is_attached(image: &Image) -> io::Result<bool> {
    if let Some(mount_point) = &image.mount_point {
        return filesystem::is_mount_point(mount_point);
    }
    let ending = format!("/{} (deleted)\n", image.file.file_name().unwrap_or_default().display());
    let mut devices = fs::read_dir("/sys/block").into_iter().flatten().flatten();
    Ok(devices.any(|device| {
        fs::read_to_string(device.path().join("loop/backing_file"))
            .is_ok_and(|file| file.ends_with(&ending))
    }))
}

/// Fails if pods use an image outside of the node's `directory`. Links to that directory are fine.
pub(super) async fn refuse_elsewhere(
    volume: &PersistentVolume,
    directory: &Path,
) -> io::Result<()> {
    let identity = async |path: &Path| {
        tokio::fs::metadata(path).await.ok().map(|found| (found.dev(), found.ino()))
    };
    let own_directory = Path::new(plan::path(volume)).with_file_name("");
    if has_own_image(volume).await? && identity(&own_directory).await != identity(directory).await {
        plan::check_path(volume, directory).map_err(io::Error::other)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[tokio::test]
    async fn an_image_in_a_former_directory_counts_and_its_copy_does_not() {
        let root = tempfile::tempdir().unwrap();
        for directory in ["old/local-volumes", "new/local-volumes", "other"] {
            fs::create_dir_all(root.path().join(directory)).unwrap();
            fs::write(root.path().join(directory).join("pvc-1.img"), "").unwrap();
        }
        std::os::unix::fs::symlink("new", root.path().join("link")).unwrap();
        let directory = root.path().join("new/local-volumes");
        for (path, has_image, is_elsewhere) in [
            ("new/local-volumes/pvc-1", true, false),
            ("link/local-volumes/pvc-1", true, false),
            ("old/local-volumes/pvc-1", true, true),
            ("lost/local-volumes/pvc-1", false, false),
            ("other/pvc-1", false, false),
        ] {
            let path = root.path().join(path).display().to_string();
            let volume =
                json!({"metadata": {"name": "pvc-1"}, "spec": {"local": {"path": path.as_str()}}});
            let volume = PersistentVolume::from_value(volume).unwrap();
            assert_eq!(has_own_image(&volume).await.unwrap(), has_image, "{path}");
            let outcome = refuse_elsewhere(&volume, &directory).await;
            assert_eq!(outcome.is_err(), is_elsewhere, "{path}");
        }
    }
}
