//! The volumes of a pod. Volume types that end with the pod implement `Plugin` and are listed in
//! `PLUGINS`. Volumes whose storage is elsewhere, such as PersistentVolumes, are handled in
//! `storage`.
//!
//! The files of a volume are computed in `payload` (pure) and written in one atomic step by
//! `atomic_writer`; [`filesystem`] mounts and creates directories, and [`sub_path`] mounts a part
//! of a volume.
//!
//! ```text
//! DATA/pods/UID/volumes/kubernetes.io~KIND/NAME/
//!     ..data -> ..1763633000.123        replaced by one rename
//!     message -> ..data/message         the path that containers open
//! DATA/pods/UID/volume-subpaths/NAME/CONTAINER/INDEX    a subPath mount
//! ```

mod atomic_writer;
mod counts;
mod csi;
mod empty_dir;
mod error;
pub mod file_access;
mod files;
pub mod filesystem;
mod gate;
mod host_path;
pub mod image;
mod local;
mod metrics;
mod mount_error;
mod nfs;
mod outdated_folders;
mod ownership;
mod payload;
mod pod_volumes;
mod program;
mod replicated;
mod storage;
pub mod sub_path;
mod usage;
mod writable;

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

pub use counts::Count;
pub use csi::{
    CsiHandler,
    root::{
        folder as plugin_folder, is_own_link as is_plugin_root_link, prepare as prepare_plugin_root,
    },
};
pub use error::Error;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Volume};
use kontiki_client::{Informer, ListOptions, Store};
use kontiki_kubelet_core::{
    NodeHandle,
    environment::{self, fields::Allocatable},
    locks::Locks,
    paths::Paths,
    references::ReferencedObjects,
    tokens,
};
use kontiki_kubelet_runtime::Runtime;
use local::sync::LocalVolumes;
pub use local::{
    freeze::guard,
    space::{Reserve, set_reserve, usable as usable_space},
};
pub use mount_error::MountError;
use payload::Tokens;
pub use replicated::kill_pods;
pub use storage::Usage;
use storage::{StoragePlugin, in_use::VolumesInUse};
pub use writable::{Backing, WritableVolume};

pub struct Options {
    pub paths: Paths,
    /// The data directory under the path that drivers know, from [`prepare_plugin_root`].
    pub plugin_root: PathBuf,
    /// The id of the current boot. Mounts that were recorded with another boot id no longer exist.
    pub boot_id: String,
    pub node_addresses: Vec<IpAddr>,
    pub allocatable: Allocatable,
    pub stats_period: Duration,
    /// Keeps Services and host ports from the ports of replicated volumes.
    pub reserve_copy_ports: ReservePorts,
}

pub type ReservePorts = Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Owns the volumes and the CSI drivers of a node.
pub struct VolumeManager {
    options: Options,
    node: NodeHandle,
    /// A cache that holds only this node's Node object.
    nodes: Store<Node>,
    runtime: Runtime,
    references: Arc<ReferencedObjects>,
    tokens: Arc<tokens::Tokens>,
    csi: csi::Drivers,
    storage: VolumesInUse,
    local_volumes: LocalVolumes,
    copies: replicated::Copies,
    prepared: counts::PreparedPods,
    stats: usage::StatsCache,
    /// Locks by pod uid, because containers that start together may mount the same image volume.
    image_locks: Locks,
}

impl VolumeManager {
    /// Creates the manager, and restores the volumes in use from the records in the pods'
    /// directories.
    pub fn open(
        options: Options,
        node: NodeHandle,
        nodes: Store<Node>,
        runtime: Runtime,
        references: Arc<ReferencedObjects>,
        tokens: Arc<tokens::Tokens>,
    ) -> VolumeManager {
        let drivers = Informer::start(node.client.clone(), ListOptions::default(), &node.tasks);
        let storage = VolumesInUse::restore(&options.paths);
        storage.watch_node(&nodes);
        VolumeManager {
            csi: csi::Drivers::new(drivers, options.plugin_root.clone()),
            local_volumes: LocalVolumes::new(&options.paths),
            copies: replicated::Copies::new(&options.paths, &node.name),
            prepared: counts::PreparedPods::default(),
            stats: usage::StatsCache::default(),
            image_locks: Locks::default(),
            storage,
            options,
            node,
            nodes,
            runtime,
            references,
            tokens,
        }
    }

    pub fn plugin_root(&self) -> &Path {
        self.csi.root()
    }

    /// Returns the Node's `status.volumesInUse`.
    pub fn attachable_in_use(&self) -> Vec<String> {
        self.storage.attachable()
    }
}

/// The volumes of a pod that are set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountedVolumes {
    /// The mounted volumes, by name.
    pub volumes: BTreeMap<String, MountedVolume>,
    /// When a service account token has to be refreshed.
    pub refresh_at: Option<Timestamp>,
}

/// A volume that is set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountedVolume {
    pub path: PathBuf,
    pub read_only: bool,
    /// Whether the kubelet writes the volume's contents, and creates mount points in it for other
    /// volumes.
    pub is_kubelet_written: bool,
    /// Whether only this pod uses the volume's files, so that they may get the pod's SELinux label.
    pub belongs_to_pod: bool,
    pub is_device: bool,
    /// The group that owns the volume's files, if an administrator has named a group.
    pub group: Option<i64>,
    /// The time at which the volume has to be set up again.
    pub refresh_at: Option<Timestamp>,
}

pub(crate) trait Plugin: Sync {
    /// Returns the plugin's name in pod directories, as in Kubernetes.
    fn name(&self) -> &'static str;

    /// Returns whether a volume is of this type.
    fn supports(&self, volume: &Volume) -> bool;

    /// Returns whether the kubelet writes the volume's contents. Such a volume is set up again when
    /// its contents change, and is read-only for containers.
    fn requires_remount(&self) -> bool {
        false
    }

    fn is_read_only(&self) -> bool {
        self.requires_remount()
    }

    /// Returns whether only the pod uses the volume's files.
    fn belongs_to_pod(&self) -> bool {
        true
    }

    /// Sets up or updates a volume and returns its path. Must be idempotent: it is called again
    /// after a failure or a restart of the kubelet, while containers use the volume.
    fn set_up(&self, volume: &Volume, context: &SetUpContext<'_>) -> Result<PathBuf, Error>;
}

pub(crate) static PLUGINS: &[&dyn Plugin] = &[
    &files::CONFIG_MAP,
    &files::DOWNWARD_API,
    &empty_dir::EmptyDir,
    &host_path::HostPath,
    &image::Image,
    &files::PROJECTED,
    &files::SECRET,
];

/// All types of volumes with storage outside of the pod's directory. A replicated volume has
/// `spec.local` too, so its plugin comes first.
static STORAGE_PLUGINS: &[&dyn StoragePlugin] =
    &[&csi::Csi, &host_path::PersistentHostPath, &replicated::Replicated, &local::Local, &nfs::Nfs];

/// The inputs that a plugin needs to set up a volume.
pub(crate) struct SetUpContext<'a> {
    /// The volume's directory. A hostPath volume does not use it.
    pub path: PathBuf,
    /// The pod, its node, and the objects that it refers to.
    pub environment: &'a environment::Context<'a>,
    /// Tokens of the pod's service account.
    pub tokens: &'a Tokens,
}

impl SetUpContext<'_> {
    /// Returns the pod's `fsGroup`, which owns its volumes.
    fn group(&self) -> Option<u32> {
        ownership::group(self.environment.pod)
    }
}

fn find_plugin(volume: &Volume) -> Option<&'static dyn Plugin> {
    PLUGINS.iter().copied().find(|plugin| plugin.supports(volume))
}

/// Runs blocking file operations.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}
