//! Volumes whose storage is outside of the pod's directory: PersistentVolumes, and types such as
//! `nfs` that a pod declares itself. Each type is a [`StoragePlugin`], one row of [`STORAGE_PLUGINS`].
//!
//! ```text
//! claim ─> PersistentVolume ─> record ─> attached ─> stage ─> set_up ─> containers
//!                              on disk               once     once for each pod
//! pod ends ─> tear_down ─> unstage, after the last pod ─> record removed
//! ```
//!
//! The record is written before the first step and removed after the last, so every kubelet that
//! starts later knows what has to be undone. [`in_use`] has the volumes of all pods, [`set_up`] and
//! [`tear_down`] call the plugins.
//!
//! ```text
//! DATA/pods/UID/storage/NAME.json                              the record
//! DATA/pods/UID/volumes/kubernetes.io~PLUGIN/SPEC_NAME         StorageVolume::path
//! DATA/pods/UID/volumeDevices/kubernetes.io~PLUGIN/SPEC_NAME   the same, for volumeMode Block
//! DATA/plugins/kubernetes.io/PLUGIN/                           for stage: Paths::plugin
//! ```

pub(crate) mod claims;
pub(crate) mod expansion;
pub(crate) mod in_use;
pub(crate) mod records;
pub(crate) mod set_up;
pub(crate) mod tear_down;

use std::path::PathBuf;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod, Volume};
use kontiki_api::Object;
use kontiki_kubelet_core::paths::Paths;

use crate::{Error, STORAGE_PLUGINS, VolumeManager};

/// Annotation of a PersistentVolume: the group that owns its files.
const GROUP_ANNOTATION: &str = "pv.beta.kubernetes.io/gid";

/// A type of volumes with storage outside of the pod's directory.
///
/// The contract of all calls:
///
/// - They are repeated after a failure, a restart of the kubelet or a reboot, and may find the work
///   done, half done or undone. Each must lead to the same result from there.
/// - For one volume of one pod there is one call at a time. `stage` and `unstage` of a volume never
///   run at the same time either, whichever pods use it.
/// - A call is dropped only when the kubelet stops. So each must end within two minutes, whatever a
///   server or a driver does: it fails then, and is repeated with back-off.
/// - Nothing may block the thread, not even a `stat` of a volume: its server may not respond.
/// - Errors are the reason alone, without the volume's name. They appear in the pod's events.
#[async_trait]
pub(crate) trait StoragePlugin: Send + Sync {
    /// Its name in Kubernetes without `kubernetes.io/`, such as `csi`. It is part of paths.
    fn name(&self) -> &'static str;

    fn supports(&self, source: &Source) -> bool;

    /// What identifies the storage on this node, whichever pod uses it. The unique name in the
    /// Node's status is `kubernetes.io/PLUGIN/ID`; a `csi` volume has `DRIVER^HANDLE`.
    fn volume_id(&self, volume: &StorageVolume) -> String {
        match &volume.source {
            Source::Persistent(found) => found.name().to_owned(),
            Source::Inline(_) => format!("{}-{}", volume.pod_uid, volume.name),
        }
    }

    /// Whether the attach-detach controller attaches the volume to the node. Then the Node's status
    /// has it in `volumesInUse` from before `stage` until after `unstage`, and `stage` is called
    /// only once it is in `volumesAttached`.
    async fn is_attachable(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
    ) -> Result<bool, Error> {
        Ok(false)
    }

    /// The steps that all pods of the node share, such as a mount at a global path. It is called
    /// before the first pod's `set_up`, and again after a restart of the kubelet when a pod has to
    /// be set up.
    async fn stage(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
        _pod: &Pod,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Makes the volume usable for one pod, normally by a mount at [`StorageVolume::path`]. Parent
    /// directories exist. It is called again when [`Ready::refresh_at`] has come, while containers
    /// use the volume.
    async fn set_up(
        &self,
        manager: &VolumeManager,
        volume: &StorageVolume,
        pod: &Pod,
    ) -> Result<Ready, Error>;

    /// Undoes `set_up`. It is also called if that failed or never ran. The kubelet then unmounts
    /// what is left at [`StorageVolume::path`] and removes the directory.
    async fn tear_down(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Undoes `stage` after the last pod's `tear_down`. It is also called if that failed or never
    /// ran, or if an earlier kubelet called it.
    async fn unstage(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
    ) -> Result<(), Error> {
        Ok(())
    }

    /// Whether the node has work to do when a volume grows. Then the kubelet calls `expand` when
    /// the capacity of the PersistentVolume exceeds that of its claim, and updates the claim.
    fn expands_on_node(&self) -> bool {
        false
    }

    /// Grows a volume that is set up to `size` bytes.
    async fn expand(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
        _ready: &Ready,
        _size: i64,
    ) -> Result<(), ExpandError> {
        Ok(())
    }

    /// Returns a volume's usage. With `None`, the kubelet measures the file system or device
    /// itself.
    async fn usage(
        &self,
        _manager: &VolumeManager,
        _volume: &StorageVolume,
        _ready: &Ready,
    ) -> Result<Option<Usage>, Error> {
        Ok(None)
    }
}

/// A volume of a pod, with everything that its plugin needs, also when the objects are gone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StorageVolume {
    pub name: String,
    pub pod_uid: String,
    pub pod_namespace: String,
    pub pod_name: String,
    /// Where its data is.
    pub source: Source,
    /// Whether the pod can only read it.
    pub read_only: bool,
}

/// Where the data of a volume is.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Source {
    /// The pod declares it, such as `nfs` or an inline `csi` volume.
    Inline(Box<Volume>),
    /// A PersistentVolume, bound to the claim that the pod names or that was made for it.
    Persistent(Box<PersistentVolume>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Ready {
    /// Its directory on the node, or its device for volumeMode Block.
    pub path: PathBuf,
    /// Whether no one but the pod uses its files, so that they may get the pod's SELinux label.
    pub belongs_to_pod: bool,
    /// When `set_up` has to be called again, for example because a token expires.
    pub refresh_at: Option<Timestamp>,
}

#[derive(Debug)]
pub(crate) struct ExpandError {
    pub cause: Error,
    pub kind: ExpandFailure,
}

/// What follows from a failed expansion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpandFailure {
    /// The driver was not reached, or may still be working.
    Undecided,
    /// The driver has given up, but may succeed at another try.
    Failed,
    /// The driver grows no volume that is in use. Pods may use it at its present size.
    InUse,
    /// The same size can never succeed.
    Infeasible,
}

/// How full a volume is. Unknown figures are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Size in bytes.
    pub capacity: Option<u64>,
    /// Bytes that a pod can write.
    pub available: Option<u64>,
    /// Used bytes.
    pub used: Option<u64>,
    pub inodes: Option<u64>,
    pub inodes_free: Option<u64>,
    pub inodes_used: Option<u64>,
    /// Whether the volume does not work correctly, if its driver tells.
    pub abnormal: Option<bool>,
}

impl StorageVolume {
    pub(crate) fn new(pod: &Pod, name: &str, source: Source, read_only: bool) -> StorageVolume {
        StorageVolume {
            name: name.to_owned(),
            pod_uid: pod.uid().to_owned(),
            pod_namespace: pod.namespace().to_owned(),
            pod_name: pod.name().to_owned(),
            source,
            read_only,
        }
    }

    /// The name of the PersistentVolume, or that in the pod. Paths and messages of Kubernetes have
    /// this name.
    pub(crate) fn spec_name(&self) -> &str {
        self.persistent_volume().map_or(&self.name, Object::name)
    }

    pub(crate) fn persistent_volume(&self) -> Option<&PersistentVolume> {
        match &self.source {
            Source::Persistent(found) => Some(found),
            Source::Inline(_) => None,
        }
    }

    /// Whether it is a block device, not a file system.
    pub(crate) fn is_block(&self) -> bool {
        let spec = self.persistent_volume().and_then(|found| found.spec.as_ref());
        spec.and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
    }

    /// The group in the annotation of its PersistentVolume.
    pub(crate) fn group(&self) -> Option<i64> {
        let annotations = self.persistent_volume()?.metadata.annotations.as_ref()?;
        annotations.get(GROUP_ANNOTATION)?.parse().ok()
    }

    /// Where a plugin mounts it for the pod, or puts its device.
    pub(crate) fn path(&self, paths: &Paths, plugin: &dyn StoragePlugin) -> PathBuf {
        if self.is_block() {
            return paths.volume_device(&self.pod_uid, plugin.name(), self.spec_name());
        }
        paths.volume(&self.pod_uid, plugin.name(), self.spec_name())
    }

    pub(crate) fn plugin(&self) -> Option<&'static dyn StoragePlugin> {
        find_plugin(&self.source)
    }

    /// The name of its plugin in metrics. CSI volumes have that of their driver too.
    pub(crate) fn plugin_in_metrics(&self, plugin: &dyn StoragePlugin) -> String {
        let driver = match &self.source {
            Source::Inline(volume) => volume.csi.as_ref().map(|source| &source.driver),
            Source::Persistent(found) => {
                found.spec.as_ref().and_then(|spec| Some(&spec.csi.as_ref()?.driver))
            }
        };
        let driver = driver.map(|driver| format!(":{driver}")).unwrap_or_default();
        format!("kubernetes.io/{}{driver}", plugin.name())
    }

    /// Its name in `volumesInUse` and `volumesAttached` of the Node's status.
    pub(crate) fn unique_name(&self, plugin: &dyn StoragePlugin) -> String {
        format!("kubernetes.io/{}/{}", plugin.name(), plugin.volume_id(self))
    }
}

fn find_plugin(source: &Source) -> Option<&'static dyn StoragePlugin> {
    STORAGE_PLUGINS.iter().copied().find(|plugin| plugin.supports(source))
}

/// Whether a pod's volume is set up by a [`StoragePlugin`].
pub(crate) fn has_storage(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.ephemeral.is_some()
        || find_plugin(&Source::Inline(Box::new(volume.clone()))).is_some()
}
