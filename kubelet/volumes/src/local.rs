//! PersistentVolumes with `spec.local`: directories and disks that administrators have prepared,
//! and volumes that this kubelet makes itself for claims of the StorageClass `local`.
//!
//! ```text
//! DIRECTORY/pvc-UID.img        image with an ext4 file system, or the blocks of a device
//! DIRECTORY/pvc-UID            where it is mounted while pods use it
//! DIRECTORY/pvc-UID.incoming   an image that is being received or restored
//! DIRECTORY/pvc-UID.moved      an image that is sealed, because it moves to another node
//! DIRECTORY/adopted/DIGEST     the mark of a folder that an adopted volume has replaced
//! DIRECTORY/snapshots/NAME.img
//! DIRECTORY/tmp/               copies that end with their session
//! ```
//!
//! For volumes that the kubelet creates, [`plan`] decides the next steps and [`sync`] executes them
//! with [`image`]. Servers request copies of images in a [`session`].

mod adoption;
mod allowance;
mod backup;
mod copy;
mod device;
mod disk;
pub(crate) mod freeze;
pub(crate) mod image;
pub(crate) mod location;
pub(crate) mod mounted;
mod original;
pub(crate) mod plan;
mod session;
pub(crate) mod space;
pub(crate) mod sync;
mod transfer;

use std::{
    ffi::OsString,
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};

use crate::{
    Error, VolumeManager, filesystem, in_background, outdated_folders, ownership, program,
    storage::{Ready, Source, StoragePlugin, StorageVolume},
};

const MOUNT_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Local;

/// Returns whether this node has the programs and loop device support needed to create local
/// volumes.
pub(crate) fn is_supported() -> bool {
    let is_installed = |program: &&str| kontiki_base::programs::find(program).is_some();
    let missing: Vec<&str> =
        image::PROGRAMS.iter().copied().filter(|program| !is_installed(program)).collect();
    if !missing.is_empty() {
        tracing::info!(
            "this node offers no local volumes: install e2fsprogs and util-linux for {missing:?}"
        );
        return false;
    }
    Path::new("/dev/loop-control").exists()
}

fn local(source: &Source) -> Option<&PersistentVolume> {
    match source {
        Source::Persistent(found) if found.spec.as_ref()?.local.is_some() => Some(found),
        _ => None,
    }
}

#[async_trait]
impl StoragePlugin for Local {
    fn name(&self) -> &'static str {
        "local-volume"
    }

    fn supports(&self, source: &Source) -> bool {
        local(source).is_some()
    }

    async fn set_up(
        &self,
        manager: &VolumeManager,
        volume: &StorageVolume,
        pod: &Pod,
    ) -> Result<Ready, Error> {
        let found = local(&volume.source).ok_or(Error::NotLocal)?;
        if plan::is_made_here(found, &manager.node.name) {
            let own = manager.storage.get(&volume.pod_uid, &volume.name);
            let unneeded = own.map(|own| own.unneeded).unwrap_or_default();
            let usable = manager.local_volumes.wait_until_usable(found);
            unneeded.run_until_cancelled(usable).await.ok_or(Error::PodDeleted)??;
            let directory = manager.options.paths.local_volumes();
            outdated_folders::remember(&directory, &manager.node.name, found).await?;
        }
        let origin = prepare(manager, found, volume.read_only).await?;
        if volume.is_block() {
            return Ok(Ready { path: origin, ..Ready::default() });
        }
        let path = volume.path(&manager.options.paths, self);
        let target = path.clone();
        let mounted = path.clone();
        if !in_background(move || filesystem::is_mount_point(&mounted)).await? {
            in_background(move || fs::create_dir_all(target)).await?;
            bind(&origin, &path, &bind_options(manager, volume, found, &origin)).await?;
            give_to_pod(manager, pod, volume, &path).await?;
        }
        Ok(Ready { path, belongs_to_pod: true, refresh_at: None })
    }

    async fn unstage(&self, manager: &VolumeManager, volume: &StorageVolume) -> Result<(), Error> {
        let node = &manager.node.name;
        if let Some(own) = local(&volume.source).filter(|found| plan::is_made_here(found, node)) {
            return sync::detach(manager, volume, own).await;
        }
        let path = disk::mount_point(&manager.options.paths, volume.spec_name());
        Ok(in_background(move || filesystem::unmount_unused(&path)).await?)
    }
}

/// Makes a volume accessible on the node. Returns its directory, or its device for volumeMode
/// Block.
async fn prepare(
    manager: &VolumeManager,
    volume: &PersistentVolume,
    read_only: bool,
) -> Result<PathBuf, Error> {
    let is_block =
        volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block");
    let path = PathBuf::from(plan::path(volume));
    if plan::is_made_here(volume, &manager.node.name) {
        let device = sync::attach(manager, volume).await?;
        return Ok(if is_block { device } else { path });
    }
    let looked_up = path.clone();
    let found = in_background(move || fs::metadata(looked_up)).await;
    let found =
        found.map_err(|error| Error::MissingPath { path: path.to_owned(), source: error })?;
    match (is_block, found.file_type().is_block_device()) {
        (true, false) => Err(Error::NotBlockDevice { path: path.to_owned() }),
        (true, true) => Ok(path),
        (false, true) => disk::mount(manager, volume, &path, read_only).await,
        (false, false) if found.is_dir() => Ok(path),
        (false, false) => Err(Error::NotDirectory { path: path.to_owned() }),
    }
}

/// Returns the options of a pod's bind mount. If the kubelet mounted the file system itself, the
/// PersistentVolume's options apply to that mount instead.
fn bind_options(
    manager: &VolumeManager,
    volume: &StorageVolume,
    found: &PersistentVolume,
    origin: &Path,
) -> String {
    let mut options = vec!["bind".to_owned()];
    options.extend(volume.read_only.then(|| "ro".to_owned()));
    let is_directory = origin == Path::new(plan::path(found));
    if is_directory && !plan::is_made_here(found, &manager.node.name) {
        let of_volume = found.spec.as_ref().and_then(|spec| spec.mount_options.as_ref());
        options.extend(of_volume.into_iter().flatten().cloned());
    }
    options.join(",")
}

/// Mounts the volume's directory for a pod.
async fn bind(origin: &Path, target: &Path, options: &str) -> Result<(), Error> {
    let arguments: [OsString; 4] = ["-o".into(), options.into(), origin.into(), target.into()];
    program::run("mount", &arguments, MOUNT_LIMIT).await?;
    Ok(())
}

/// Applies the pod's `fsGroup` to a volume that has just been mounted for it. Ownership is not
/// changed while other pods use the volume, because they would lose access.
pub(crate) async fn give_to_pod(
    manager: &VolumeManager,
    pod: &Pod,
    volume: &StorageVolume,
    path: &Path,
) -> Result<(), Error> {
    if manager.storage.is_used_by_others(volume) {
        warn_of_other_group(manager, pod, volume, path).await;
    } else if !volume.read_only {
        ownership::apply(manager, pod, path, false).await?;
    }
    Ok(())
}

async fn warn_of_other_group(
    manager: &VolumeManager,
    pod: &Pod,
    volume: &StorageVolume,
    path: &Path,
) {
    let Some(wanted) = ownership::group(pod) else { return };
    let root = path.to_owned();
    let Ok(found) = in_background(move || Ok(fs::metadata(root)?.gid())).await else { return };
    if found != wanted {
        let name = volume.spec_name();
        let message = format!(
            "The requested fsGroup is {wanted}, but the volume {name} has GID {found}. The volume may not be shareable."
        );
        manager.node.warning(pod, None, "AlreadyMountedVolume", &message);
    }
}
