//! Sets a replicated volume up for a pod, once its copy on this node may be written.

use std::{
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::Duration,
};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, local_volumes::PROVISIONED_BY, replicated_volumes::PROVISIONER};
use kontiki_kubelet_drbd::{Resource, device_size};
use kontiki_replication::{Side, StoredRecord};
use tokio::time::timeout;

use super::{keeper::blocking, record::Snapshot};
use crate::{
    Error, VolumeManager, filesystem,
    gate::Gate,
    in_background,
    local::{self, image},
    program,
    storage::{ExpandError, ExpandFailure, Ready, Source, StoragePlugin, StorageVolume},
};

/// How often a pod that waits gets an Event.
const REMINDER: Duration = Duration::from_secs(60);

pub(crate) struct Replicated;

#[async_trait]
impl StoragePlugin for Replicated {
    fn name(&self) -> &'static str {
        "replicated"
    }

    fn supports(&self, source: &Source) -> bool {
        matches!(source, Source::Persistent(found) if found.annotation(PROVISIONED_BY) == Some(PROVISIONER))
    }

    async fn set_up(
        &self,
        manager: &VolumeManager,
        volume: &StorageVolume,
        pod: &Pod,
    ) -> Result<Ready, Error> {
        let name = volume.spec_name();
        let copy =
            volume.persistent_volume().and_then(|found| Side::on_node(found, &manager.node.name));
        copy.ok_or_else(|| Error::NoCopy { name: name.to_owned() })?;
        let own = manager.storage.get(&volume.pod_uid, &volume.name).ok_or(Error::PodDeleted)?;
        let path = volume.path(&manager.options.paths, self);
        if own.record.ready.is_none() {
            // The mount of an interrupted set-up would keep the volume from a handover.
            let former = path.clone();
            in_background(move || filesystem::unmount_all(&former)).await?;
        }
        let gate = manager.copies.gate(name);
        let entered = own.unneeded.run_until_cancelled(enter(manager, &gate, pod, name)).await;
        let device = entered.flatten().ok_or(Error::PodDeleted)?;
        // The lock keeps other pods and the last pass of a snapshot from a file system that changes.
        let _lock = manager.local_volumes.lock(name).lock_owned().await;
        if volume.is_block() {
            return Ok(Ready { path: device, ..Ready::default() });
        }
        let mounted = path.clone();
        if !in_background(move || filesystem::is_mount_point(&mounted)).await? {
            mount(manager, &gate, volume, &device, &path).await?;
            local::give_to_pod(manager, pod, volume, &path).await?;
        }
        Ok(Ready { path, belongs_to_pod: true, refresh_at: None })
    }

    fn expands_on_node(&self) -> bool {
        true
    }

    async fn expand(
        &self,
        manager: &VolumeManager,
        volume: &StorageVolume,
        _: &Ready,
        size: i64,
    ) -> Result<(), ExpandError> {
        // After a fail-over the volume cannot grow, and its pod has to start nevertheless.
        let grown = grow_file_system(manager, volume, size.unsigned_abs()).await;
        grown.map_err(|cause| ExpandError { cause, kind: ExpandFailure::InUse })
    }

    async fn tear_down(
        &self,
        manager: &VolumeManager,
        volume: &StorageVolume,
    ) -> Result<(), Error> {
        manager.copies.gate(volume.spec_name()).leave(&volume.pod_uid);
        Ok(())
    }
}

/// Follows the keepers, which grow the device.
async fn grow_file_system(
    manager: &VolumeManager,
    volume: &StorageVolume,
    size: u64,
) -> Result<(), Error> {
    let name = volume.spec_name();
    let device = manager.copies.gate(name).device_of(&volume.pod_uid);
    let device = device.ok_or_else(|| Error::NotReady { name: name.to_owned() })?;
    let front = Resource::new(name).front;
    blocking(move || front.enlarge()).await?;
    if device_size(&device) < size {
        return Err(Error::CopiesNotGrown);
    }
    if !volume.is_block() {
        image::grow_file_system(&device).await?;
    }
    Ok(())
}

/// Waits at the gate without a limit, because a back-off would prolong the pod's downtime.
async fn enter(manager: &VolumeManager, gate: &Gate, pod: &Pod, name: &str) -> Option<PathBuf> {
    loop {
        if let Ok(device) = timeout(REMINDER, gate.enter(pod.uid())).await {
            return device;
        }
        let usual = || "the other node still uses it, or this copy is not current".to_owned();
        let message =
            format!("Volume {name} is not ready: {}", gate.problem().unwrap_or_else(usual));
        manager.node.warning(pod, None, "FailedMount", &message);
    }
}

/// Mounts the device, after making its file system if the volume is new.
async fn mount(
    manager: &VolumeManager,
    gate: &Gate,
    volume: &StorageVolume,
    device: &Path,
    path: &Path,
) -> Result<(), Error> {
    let name = volume.spec_name();
    let is_new = !Snapshot::read(manager, name).await?.stored.is_formatted;
    let read = device.to_owned();
    // Another pod of the claim may have the file system, which this one then shares.
    let is_mounted = in_background(move || image::is_claimed(&read)).await?;
    let read = device.to_owned();
    // A record from a backup may call a volume new that has data.
    if is_new && !in_background(move || has_file_system(&read)).await? {
        program::run_to_end("mkfs.ext4", &image::format_arguments(device)).await?;
    } else if !is_mounted {
        image::check_before_mount(device).await?;
    }
    tokio::fs::create_dir_all(path).await?;
    let spec = volume.persistent_volume().and_then(|found| found.spec.as_ref());
    let own = spec.and_then(|spec| spec.mount_options.as_deref()).unwrap_or_default();
    let options = [&["nodiscard".to_owned()], own].concat().join(",");
    let arguments: [OsString; 6] =
        ["-t".into(), "ext4".into(), "-o".into(), options.into(), device.into(), path.into()];
    // The mount waits as long as writes are held.
    program::run_to_end("mount", &arguments).await?;
    let target = path.to_owned();
    in_background(move || {
        let is_own_entry = |entry: fs::DirEntry| entry.file_name() == "lost+found";
        if is_new && fs::read_dir(&target)?.flatten().all(is_own_entry) {
            image::open_to_all(&target)?;
        }
        Ok(())
    })
    .await?;
    if is_new {
        let snapshot = Snapshot::read(manager, name).await?;
        // The writes of a copy that has lost the volume can look successful.
        if !snapshot.stored.record.is_writer(snapshot.side) || !gate.has_user(&volume.pod_uid) {
            return Err(Error::NotReady { name: name.to_owned() });
        }
        let formatted = StoredRecord { is_formatted: true, ..snapshot.stored.clone() };
        snapshot.write(manager, formatted).await?;
    }
    Ok(())
}

/// Looks for ext4's superblock, which `mkfs.ext4` writes last.
fn has_file_system(device: &Path) -> std::io::Result<bool> {
    const MAGIC_OFFSET: u64 = 1024 + 0x38;
    const MAGIC: u16 = 0xef53;
    let mut magic = [0; 2];
    File::open(device)?.read_exact_at(&mut magic, MAGIC_OFFSET)?;
    Ok(u16::from_le_bytes(magic) == MAGIC)
}
