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
use rustix::fs::{major, makedev, minor};

use super::{freeze, image::sync_parent, mounted::Mounted, plan, sync};
use crate::{VolumeManager, filesystem, in_background};

/// The extension of the file that marks an image as a copy that may be outdated.
pub(super) const REPLACED: &str = "replaced";

/// Returns whether an image exists at the volume's own path, in this or a former data directory.
pub(super) async fn has_own_image(volume: &PersistentVolume) -> io::Result<bool> {
    let ending = Path::new("local-volumes").join(volume.name());
    Ok(Path::new(plan::path(volume)).ends_with(ending)
        && tokio::fs::try_exists(sync::image_of(volume).file).await?)
}

/// Returns the image that pods use, or else `usual`, its path in the node's directory. Fails if
/// another file is attached in its place.
pub(super) async fn find(
    manager: &VolumeManager,
    name: &str,
    usual: PathBuf,
) -> io::Result<PathBuf> {
    let Some(volume) = sync::fetch(manager, name).await? else { return Ok(usual) };
    let file = if has_own_image(&volume).await? { sync::image_of(&volume).file } else { usual };
    refuse_replaced(manager, name, &file).await?;
    Ok(file)
}

/// Fails if the volume is attached from another file than `image`, which is then stale or missing.
/// Only this node's mounts and its pods' devices count, because other nodes on the same kernel may
/// have attached images of the same name.
pub(crate) async fn refuse_replaced(
    manager: &VolumeManager,
    name: &str,
    image: &Path,
) -> io::Result<()> {
    let pod_devices: Vec<PathBuf> = freeze::device_uses(manager)
        .map(|volume_use| volume_use.record)
        .filter(|record| record.volume.spec_name() == name)
        .filter(|record| record.boot_id == manager.options.boot_id)
        .filter_map(|record| Some(record.ready?.path))
        .collect();
    let name = name.to_owned();
    let image = image.to_owned();
    in_background(move || check_attachments(&name, &image, &pod_devices)).await
}

fn check_attachments(name: &str, image: &Path, pod_devices: &[PathBuf]) -> io::Result<()> {
    // The whole table is searched, because mounts move with a directory that is renamed.
    let mounts = filesystem::mounts_below(Path::new("/"))?.into_iter();
    let own_mount = fs::canonicalize(image.with_extension("")).ok();
    // An image that an administrator has mounted for reading cannot have newer data.
    let mounts = mounts.filter(|mount| {
        own_mount.as_ref() == Some(&mount.path) || mount.options.split(',').all(|flag| flag != "ro")
    });
    let mounts = mounts.filter(|mount| mount.path.ends_with(name)).filter_map(|mount| {
        let (major, minor) = mount.device.split_once(':')?;
        Some((mount.path, makedev(major.parse().ok()?, minor.parse().ok()?)))
    });
    let devices = pod_devices.iter().filter_map(|path| {
        let device = fs::metadata(path).ok()?.rdev();
        // A recorded device may have been detached and given to another volume.
        backing_path(device)?.contains(name).then(|| (path.clone(), device))
    });
    let identity = fs::metadata(image).ok().map(|found| (found.dev(), found.ino()));
    // The marker keeps the copy refused after the last pod has let go of the original.
    let marker = image.with_extension(REPLACED);
    let mut is_original_attached = false;
    for (path, device) in mounts.chain(devices) {
        let Some(attached) = backing_path(device) else { continue };
        let problem = match (identity, Mounted::backing_file(device)) {
            (None, _) => "is gone",
            (Some(identity), Ok(Some(backing))) if backing != identity => "was replaced",
            (Some(_), Ok(Some(_))) => {
                // A mount in another place may be an administrator's look at the copy.
                is_original_attached |=
                    pod_devices.contains(&path) || own_mount.as_ref() == Some(&path);
                continue;
            }
            _ => continue,
        };
        // The marker is empty, so that it fits on a full disk.
        if let Err(error) = fs::File::create(&marker).and_then(|_| sync_parent(&marker)) {
            tracing::warn!("cannot create {}: {error}", marker.display());
        }
        return Err(io::Error::other(format!(
            "{} {problem}, but pods still use its data, or {} still holds it (from {}); put the \
             original file or disk back, or else copy what you need, delete the pods, and \
             unmount what is left",
            image.display(),
            path.display(),
            attached.trim_end()
        )));
    }
    if identity.is_none() || !marker.try_exists()? {
        return Ok(());
    }
    if is_original_attached {
        return fs::remove_file(marker);
    }
    Err(io::Error::other(format!(
        "{} was replaced while pods used the original, so it may be outdated; put the newest \
         image there, and then delete {}. `losetup --list` shows if a device still holds the original",
        image.display(),
        marker.display()
    )))
}

/// Returns the kernel's name for the file behind a device, if that is an attached loop device.
fn backing_path(device: u64) -> Option<String> {
    let entry = format!("/sys/dev/block/{}:{}/loop/backing_file", major(device), minor(device));
    fs::read_to_string(entry).ok()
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
    use crate::local::{
        image::{Image, publish_incoming},
        is_supported,
    };

    #[tokio::test]
    async fn a_copy_does_not_pass_for_the_attached_image() {
        assert!(
            is_supported() && fs::File::open("/dev/loop-control").is_ok(),
            "this test needs root, loop devices, e2fsprogs and util-linux; `cargo xtask test --skip \
             root` leaves it out"
        );
        let name = format!("pvc-replaced-{}", std::process::id());
        for is_block in [false, true] {
            let root = tempfile::tempdir().unwrap();
            let path = root.path().join(&name);
            let file = path.with_extension("img");
            let original = path.with_extension("old");
            let mount_point = (!is_block).then_some(path);
            let image = Image { file: file.clone(), mount_point, options: Vec::new() };
            image.create(16 << 20).await.unwrap();
            let device = image.attach().await.unwrap();
            let pod_devices = Vec::from_iter(is_block.then_some(device));
            let intact = check_attachments(&name, &file, &pod_devices);
            fs::rename(&file, &original).unwrap();
            let gone = check_attachments(&name, &file, &pod_devices);
            let is_marked = file.with_extension(REPLACED).exists();
            fs::write(&file, "").unwrap();
            let replaced = check_attachments(&name, &file, &pod_devices);
            let without_pods = check_attachments(&name, &file, &[]);
            fs::rename(&original, &file).unwrap();
            let put_back = check_attachments(&name, &file, &pod_devices);
            image.detach().await.unwrap();

            intact.unwrap();
            assert!(is_marked);
            assert!(gone.unwrap_err().to_string().contains("is gone"));
            assert!(replaced.unwrap_err().to_string().contains("was replaced"));
            assert!(without_pods.unwrap_err().to_string().contains("was replaced"));
            put_back.unwrap();
            check_attachments(&name, &file, &[]).unwrap();
        }
    }

    #[test]
    fn a_marker_outlasts_a_missing_image_but_not_its_recovery() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("pvc-marked.img");
        let incoming = file.with_extension("incoming");
        fs::write(file.with_extension(REPLACED), "").unwrap();
        check_attachments("pvc-marked", &file, &[]).unwrap();
        fs::write(&file, "").unwrap();
        check_attachments("pvc-marked", &file, &[]).unwrap_err();
        fs::rename(&file, &incoming).unwrap();
        publish_incoming(&incoming, &file).unwrap();
        check_attachments("pvc-marked", &file, &[]).unwrap();
    }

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
