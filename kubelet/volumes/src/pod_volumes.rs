//! Sets up and removes all volumes of one pod.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use kontiki_api::{Object, PodReferences};
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{
    cancellable::Cancellable, environment, paths::Paths, tokens::PodTokenRequest,
};

use crate::{
    Error, MountError, MountedVolume, MountedVolumes, SetUpContext, VolumeManager, counts,
    filesystem, find_plugin, image, in_background, metrics,
    payload::Tokens,
    storage::{self, claims::used_volumes},
    sub_path,
};

impl VolumeManager {
    /// Sets up a pod's volumes. Volumes in `current` are updated if their plugin requires it, and
    /// kept otherwise. The call can be cancelled while it waits for storage.
    pub async fn prepare(
        self: &Arc<Self>,
        pod: &Pod,
        current: &BTreeMap<String, MountedVolume>,
        cancellable: &Cancellable,
    ) -> Result<MountedVolumes, Vec<MountError>> {
        cancellable.set(true);
        let storage = storage::set_up::set_up_all(self, pod, current).await?;
        cancellable.set(false);
        let mut current = current.clone();
        current.extend(storage);
        let mounted = prepare_contents(self, pod, current).await.map_err(|error| vec![error])?;
        self.prepared.insert(pod.uid());
        Ok(mounted)
    }

    /// For a hollow agent: reads the objects and tokens of a pod's volumes, and sets nothing up.
    pub async fn prepare_hollow(&self, pod: &Pod) -> Result<MountedVolumes, MountError> {
        let (_, _, refresh_at) = fetch_contents(self, pod).await?;
        Ok(MountedVolumes { volumes: BTreeMap::new(), refresh_at })
    }

    /// Returns whether a pod's volume was mounted at its set-up, and is no longer. A container would
    /// get the empty directory below it.
    pub async fn is_unmounted(&self, uid: &str, name: &str) -> bool {
        let record = self.storage.get(uid, name).map(|known| known.record);
        // A host's path may be an automount that has expired, and returns at the next access.
        let mounted = record.filter(|record| {
            let is_of_host =
                record.volume.plugin().is_some_and(|plugin| plugin.name() == "host-path");
            record.is_mounted && !record.volume.is_block() && !is_of_host
        });
        let Some(ready) = mounted.and_then(|record| record.ready) else { return false };
        matches!(in_background(move || filesystem::is_mount_point(&ready.path)).await, Ok(false))
    }

    /// Removes all volumes of a pod whose containers have exited, but not its other files.
    pub async fn release(&self, uid: &str) -> Result<(), Error> {
        let paths = &self.options.paths;
        let sub_paths = paths.sub_paths(uid);
        // The subPath mounts are removed first, because they are mounted from the volumes.
        in_background(move || sub_path::remove_all(&sub_paths)).await?;
        let unstaged =
            match storage::tear_down::tear_down_all(self, self.storage.for_pod(uid)).await {
                outcome @ (Ok(()) | Err(Error::StillStaged { .. })) => outcome,
                failed => return failed,
            };
        image::release(self, uid).await?;
        self.prepared.remove(uid);
        let volumes = paths.pod(uid).join("volumes");
        in_background(move || filesystem::unmount_and_remove(&volumes)).await?;
        unstaged
    }

    /// Releases the volumes of a pod that leaves this node. After [`Error::StillStaged`] the pod may
    /// be deleted, but its directory has to stay, because the removal is retried.
    pub async fn tear_down(&self, uid: &str) -> Result<(), Error> {
        self.release(uid).await.inspect_err(|error| {
            if matches!(error, Error::StillStaged { .. }) {
                self.storage.unstage_failed.notify_one();
            }
        })
    }

    /// Removes the directory of a pod after [`VolumeManager::tear_down`] has succeeded.
    pub async fn remove_directory(&self, uid: &str) -> Result<(), Error> {
        let directory = self.options.paths.pod(uid);
        Ok(in_background(move || filesystem::unmount_and_remove(&directory)).await?)
    }

    /// Waits until [`VolumeManager::tear_down`] has left a volume staged.
    pub async fn unstage_failed(&self) {
        self.storage.unstage_failed.notified().await;
    }

    /// Returns whether a volume that its pod has given up may still be staged.
    pub fn awaits_unstaging(&self) -> bool {
        self.storage.list().iter().any(|used| used.is_torn_down)
    }

    /// Waits until a CSI driver has registered since the last wait.
    pub async fn driver_registered(&self) {
        self.csi.added.notified().await;
    }
}

/// Returns the service account tokens in a pod's projected volumes.
fn token_projections(pod: &Pod) -> impl Iterator<Item = (&str, &ServiceAccountTokenProjection)> {
    used_volumes(pod).flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| &projected.sources).flatten();
        sources.filter_map(|source| {
            Some((volume.name.as_str(), source.service_account_token.as_ref()?))
        })
    })
}

/// Fetches the data that a pod's volumes need from the API. Also returns when the pod's first token
/// has to be renewed.
async fn fetch_contents(
    manager: &VolumeManager,
    pod: &Pod,
) -> Result<(environment::Objects, Tokens, Option<Timestamp>), MountError> {
    let objects = manager
        .references
        .fetch(pod, &PodReferences::for_volumes(pod))
        .await
        .map_err(|error| MountError::for_volume("", &error_chain(&error)))?;
    let mut refresh_at: Option<Timestamp> = None;
    let mut tokens = Tokens::new();
    for (volume, projection) in token_projections(pod) {
        let wanted = PodTokenRequest::projection(pod, projection);
        let token = manager.tokens.get(&wanted).await.map_err(|error| {
            MountError::for_volume(
                volume,
                &format!("failed to fetch token: {}", error_chain(&error)),
            )
        })?;
        refresh_at = Some(refresh_at.map_or(token.refresh_at, |time| time.min(token.refresh_at)));
        tokens.insert(wanted.key(), token.token);
    }
    Ok((objects, tokens, refresh_at))
}

/// Sets up the volumes that end with the pod.
async fn prepare_contents(
    manager: &VolumeManager,
    pod: &Pod,
    current: BTreeMap<String, MountedVolume>,
) -> Result<MountedVolumes, MountError> {
    let pod_error = |reason: String| MountError::for_volume("", &reason);
    let (objects, tokens, token_due) = fetch_contents(manager, pod).await?;
    let refresh_at = current.values().filter_map(|volume| volume.refresh_at).chain(token_due).min();
    let paths = manager.options.paths.clone();
    let allocatable = manager.options.allocatable;
    let node_addresses = manager.options.node_addresses.clone();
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
) -> Result<BTreeMap<String, MountedVolume>, MountError> {
    let pod = environment.pod;
    for volume in used_volumes(pod) {
        if storage::has_storage(volume) {
            continue;
        }
        let failed = |reason: String| MountError::for_volume(&volume.name, &reason);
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
            path: path.map_err(|error| failed(error_chain(&error)))?,
            read_only: plugin.is_read_only(),
            is_kubelet_written,
            belongs_to_pod: plugin.belongs_to_pod(),
            ..MountedVolume::default()
        };
        mounted.insert(volume.name.clone(), set_up);
    }
    Ok(mounted)
}
