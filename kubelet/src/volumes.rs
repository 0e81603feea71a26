//! The volumes of a pod. Volumes that end with the pod are [`Plugin`]s, rows of [`PLUGINS`]. Those
//! whose storage is elsewhere, such as PersistentVolumes, are in [`storage`].
//!
//! The files of a volume are computed in [`payload`] (pure) and written in one atomic step by
//! [`atomic_writer`]; [`filesystem`] mounts and creates directories, and [`sub_path`] mounts a part
//! of a volume.
//!
//! ```text
//! DATA/pods/UID/volumes/kubernetes.io~KIND/NAME/
//!     ..data -> ..1763633000.123        replaced by one rename
//!     message -> ..data/message         the path that containers open
//! DATA/pods/UID/volume-subpaths/NAME/CONTAINER/INDEX    a subPath mount
//! ```

pub mod atomic_writer;
pub mod counts;
mod empty_dir;
mod error;
pub mod file_access;
mod files;
pub mod filesystem;
mod host_path;
pub mod image;
pub mod local;
mod nfs;
pub mod ownership;
pub mod payload;
pub mod program;
pub mod storage;
pub mod sub_path;
pub mod usage;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

pub use error::Error;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection, Volume};
use kontiki_api::{Object, PodReferences};
use kontiki_base::errors::error_chain;
use payload::Tokens;

use crate::{
    environment, metrics,
    node::context::Context,
    options::Paths,
    pod::{operations::Cancellable, spec::PodExt},
    tokens::PodTokenRequest,
};

/// The volumes of a pod that are set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountedVolumes {
    /// By volume name.
    pub volumes: BTreeMap<String, MountedVolume>,
    /// When a service account token has to be refreshed.
    pub refresh_at: Option<Timestamp>,
}

/// A volume that is set up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MountedVolume {
    /// Its path on the node.
    pub path: PathBuf,
    /// Whether containers can only read it.
    pub read_only: bool,
    /// Whether the kubelet writes its contents, and creates mount points in it for other volumes.
    pub is_kubelet_written: bool,
    /// Whether no one else uses its files, so that they may get the pod's SELinux label.
    pub belongs_to_pod: bool,
    /// Whether it is a block device.
    pub is_device: bool,
    /// The group that owns its files, if an administrator has named one.
    pub group: Option<i64>,
    /// When it has to be set up again.
    pub refresh_at: Option<Timestamp>,
}

/// A volume type.
pub trait Plugin: Sync {
    /// Its name in the directories of pods, as in Kubernetes.
    fn name(&self) -> &'static str;

    /// Whether a volume is of this type.
    fn supports(&self, volume: &Volume) -> bool;

    /// Whether the kubelet writes its contents: it is set up again when they change, and containers
    /// can only read it.
    fn requires_remount(&self) -> bool {
        false
    }

    /// Whether containers can only read it.
    fn is_read_only(&self) -> bool {
        self.requires_remount()
    }

    /// Whether no one but the pod uses its files.
    fn belongs_to_pod(&self) -> bool {
        true
    }

    /// Sets up or updates a volume and returns its path. Must be idempotent: it is called again
    /// after a failure or a restart of the kubelet, while containers use the volume.
    fn set_up(&self, volume: &Volume, context: &SetUpContext<'_>) -> Result<PathBuf, String>;
}

/// All volume types.
pub static PLUGINS: &[&dyn Plugin] = &[
    &files::CONFIG_MAP,
    &files::DOWNWARD_API,
    &empty_dir::EmptyDir,
    &host_path::HostPath,
    &image::Image,
    &files::PROJECTED,
    &files::SECRET,
];

/// What a plugin needs to set up a volume.
pub struct SetUpContext<'a> {
    /// The volume's directory. A hostPath volume does not use it.
    pub path: PathBuf,
    /// The pod, its node, and the objects that it refers to.
    pub environment: &'a environment::Context<'a>,
    /// Tokens of the pod's service account.
    pub tokens: &'a Tokens,
}

impl SetUpContext<'_> {
    /// The pod's `fsGroup`, which owns its volumes.
    fn group(&self) -> Option<u32> {
        ownership::group(self.environment.pod)
    }
}

fn find_plugin(volume: &Volume) -> Option<&'static dyn Plugin> {
    PLUGINS.iter().copied().find(|plugin| plugin.supports(volume))
}

/// The service account tokens in a pod's projected volumes.
fn token_projections(pod: &Pod) -> impl Iterator<Item = (&str, &ServiceAccountTokenProjection)> {
    pod.pod_spec().volumes.iter().flatten().flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| &projected.sources).flatten();
        sources.filter_map(|source| {
            Some((volume.name.as_str(), source.service_account_token.as_ref()?))
        })
    })
}

/// Sets up a pod's volumes. Volumes in `current` are updated if their plugin requires it, and kept
/// otherwise. While it waits for storage, it can be cancelled.
pub async fn prepare(
    context: &Arc<Context>,
    pod: &Pod,
    current: &BTreeMap<String, MountedVolume>,
    cancellable: &Cancellable,
) -> Result<MountedVolumes, Vec<Error>> {
    cancellable.set(true);
    let storage = storage::set_up::set_up_all(context, pod, current).await?;
    cancellable.set(false);
    let mut current = current.clone();
    current.extend(storage);
    let mounted = prepare_contents(context, pod, current).await.map_err(|error| vec![error])?;
    counts::set_prepared(pod.uid());
    Ok(mounted)
}

/// Sets up the volumes that end with the pod.
async fn prepare_contents(
    context: &Context,
    pod: &Pod,
    current: BTreeMap<String, MountedVolume>,
) -> Result<MountedVolumes, Error> {
    let pod_error = |reason: String| Error::of_volume("", &reason);
    let objects = context
        .references
        .fetch(pod, &PodReferences::of_volumes(pod))
        .await
        .map_err(|error| pod_error(error_chain(&error)))?;
    let mut refresh_at = current.values().filter_map(|volume| volume.refresh_at).min();
    let mut tokens = Tokens::new();
    for (volume, projection) in token_projections(pod) {
        let wanted = PodTokenRequest::projection(pod, projection);
        let token = context.tokens.get(&wanted).await.map_err(|error| {
            Error::of_volume(volume, &format!("failed to fetch token: {}", error_chain(&error)))
        })?;
        refresh_at = Some(refresh_at.map_or(token.refresh_at, |time| time.min(token.refresh_at)));
        tokens.insert(wanted.key(), token.token);
    }
    let paths = context.options.paths();
    let allocatable = context.allocatable();
    let node_addresses = context.options.node_addresses.clone();
    let pod = pod.clone();
    let work = move || {
        let environment = environment::Context {
            pod: &pod,
            pod_addresses: &[],
            node_addresses: &node_addresses,
            allocatable,
            objects: &objects,
            services: &BTreeMap::new(),
        };
        set_up(&paths, &environment, &tokens, current)
    };
    let volumes = tokio::task::spawn_blocking(work)
        .await
        .map_err(|error| pod_error(format!("volume set-up was aborted: {error}")))??;
    Ok(MountedVolumes { volumes, refresh_at })
}

fn set_up(
    paths: &Paths,
    environment: &environment::Context<'_>,
    tokens: &Tokens,
    mut mounted: BTreeMap<String, MountedVolume>,
) -> Result<BTreeMap<String, MountedVolume>, Error> {
    let pod = environment.pod;
    for volume in pod.pod_spec().volumes.iter().flatten() {
        if storage::has_storage(volume) {
            continue;
        }
        let failed = |reason: String| Error::of_volume(&volume.name, &reason);
        let plugin = find_plugin(volume)
            .ok_or_else(|| failed("this node does not support this volume type".to_owned()))?;
        let is_kubelet_written = plugin.requires_remount();
        if mounted.contains_key(&volume.name) && !is_kubelet_written {
            continue;
        }
        let path = paths.volume(pod.uid(), plugin.name(), &volume.name);
        let context = SetUpContext { path, environment, tokens };
        let start = tokio::time::Instant::now();
        let path = plugin.set_up(volume, &context);
        metrics::record_storage_operation(&counts::label(plugin), "volume_mount", start, &path);
        let set_up = MountedVolume {
            path: path.map_err(failed)?,
            read_only: plugin.is_read_only(),
            is_kubelet_written,
            belongs_to_pod: plugin.belongs_to_pod(),
            ..MountedVolume::default()
        };
        mounted.insert(volume.name.clone(), set_up);
    }
    Ok(mounted)
}

/// Removes all volumes of a pod whose containers have exited, but not its other files.
pub async fn release(context: &Context, uid: &str) -> Result<(), String> {
    let paths = context.options.paths();
    let sub_paths = paths.sub_paths(uid);
    // They are mounted from the volumes.
    in_background(move || sub_path::remove_all(&sub_paths)).await?;
    storage::tear_down::tear_down_all(context, uid).await?;
    image::release(context, uid).await?;
    counts::set_released(uid);
    let volumes = paths.pod(uid).join("volumes");
    in_background(move || filesystem::unmount_and_remove(&volumes)).await
}

/// Removes all volumes of a pod whose containers have exited, and its directory.
pub async fn tear_down(context: &Context, uid: &str) -> Result<(), String> {
    release(context, uid).await?;
    let directory = context.options.paths().pod(uid);
    in_background(move || filesystem::unmount_and_remove(&directory)).await
}

/// Runs blocking file operations.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let outcome = tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?;
    outcome.map_err(|error| error.to_string())
}
