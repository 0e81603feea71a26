//! Sets up the volumes of a pod that have storage.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Volume};
use kontiki_api::Object;
use kontiki_base::{errors::error_chain, tasks::TaskKind};
use kontiki_client::ObjectKey;
use kontiki_kubelet_core::spec::PodExt;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use super::{
    Ready, StoragePlugin, StorageVolume,
    claims::{self, VolumeUses},
    expansion, has_storage,
    in_use::{Use, is_attached},
    records::Record,
};
use crate::{
    Error, MountError, MountedVolume, VolumeManager, filesystem,
    metrics::observe_storage_operation, outdated_folders,
};

/// How long a pod waits for the attach-detach controller before it reports that, as in Kubernetes.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(123);
/// How often a volume that waits for that looks whether its driver still attaches volumes.
const POLICY_INTERVAL: Duration = Duration::from_secs(5);
/// No volume asks for a refresh this far ahead, unless the clock has been set back since.
const REFRESH_WAIT_MAX: Duration = Duration::from_mins(2);

/// Sets up all volumes of a pod that have storage and that its containers use. Those in `current`
/// are kept until they have to be refreshed.
pub(crate) async fn set_up_all(
    manager: &Arc<VolumeManager>,
    pod: &Pod,
    current: &BTreeMap<String, MountedVolume>,
) -> Result<BTreeMap<String, MountedVolume>, Vec<MountError>> {
    let uses = VolumeUses::new(pod);
    let now = Timestamp::now();
    let is_current = |volume: &Volume| {
        let mounted = current.get(&volume.name);
        mounted.is_some_and(|mounted| !is_refresh_due(mounted.refresh_at, now))
    };
    let wanted = pod.pod_spec().volumes.iter().flatten();
    let wanted = wanted
        .filter(|volume| has_storage(volume) && uses.contains(&volume.name) && !is_current(volume));
    let uses = &uses;
    let outcomes = join_all(wanted.map(|volume| async move {
        set_up(manager, pod, volume, uses).await.map(|mounted| (volume.name.clone(), mounted))
    }));
    let (mut mounted, mut errors) = (BTreeMap::new(), Vec::new());
    for outcome in outcomes.await {
        match outcome {
            Ok((name, volume)) => {
                mounted.insert(name, volume);
            }
            Err(error) => errors.push(error),
        }
    }
    if errors.is_empty() { Ok(mounted) } else { Err(errors) }
}

async fn set_up(
    manager: &Arc<VolumeManager>,
    pod: &Pod,
    volume: &Volume,
    uses: &VolumeUses,
) -> Result<MountedVolume, MountError> {
    let name = &volume.name;
    let known = manager.storage.get(pod.uid(), name);
    let found = match (claims::resolve(&manager.node.client, pod, volume).await, &known) {
        // The pod's containers still have the local volume that has become a replicated one.
        (Ok(found), Some(known)) if has_other_plugin(manager, known, &found) => {
            known.record.volume.clone()
        }
        (Ok(found), _) => found,
        // Without an API server, containers restart with the volumes that they had.
        (Err(error), Some(known)) if error.is_transient => known.record.volume.clone(),
        (Err(error), _) => return Err(MountError::unresolved(name, &error.reason)),
    };
    claims::check_mode(&found, uses).map_err(|reason| MountError::unresolved(name, &reason))?;
    if let Some(ready) = known.as_ref().and_then(|known| still_ready(manager, known)) {
        return Ok(mounted(&found, ready));
    }
    let Some(plugin) = found.plugin() else {
        return Err(MountError::unresolved(name, "no volume plugin matched"));
    };

    if let Some(node) = manager.nodes.get(&ObjectKey::new("", &manager.node.name)) {
        let labels = node.metadata.labels.clone().unwrap_or_default();
        claims::check_node_affinity(&found, &manager.node.name, &labels)
            .map_err(|reason| MountError::step(&found, "NodeAffinity check failed", &reason))?;
    }
    let failed = |error: Error| MountError::set_up(&found, &error_chain(&error));
    if let Some(volume) = found.persistent_volume() {
        outdated_folders::refuse(&manager.options.paths.local_volumes(), volume)
            .await
            .map_err(failed)?;
    }
    let is_attachable = match &known {
        Some(known) => known.record.is_attachable,
        None => plugin.is_attachable(manager, &found).await.map_err(failed)?,
    };
    let boot_id = manager.options.boot_id.clone();
    // While it is refreshed, containers use what was set up before.
    let before = known.filter(|known| known.record.boot_id == boot_id).map(|known| known.record);
    let (ready, is_mounted) = before.map_or((None, false), |it| (it.ready, it.is_mounted));
    let record = Record { volume: found.clone(), is_attachable, ready, is_mounted, boot_id };
    let mut added = add(manager, record).await.map_err(failed)?;
    if is_attachable && !wait_until_attached(manager, plugin, &added).await? {
        let record = Record { is_attachable: false, ..added.record };
        added = add(manager, record).await.map_err(failed)?;
        manager.node.status.request_update();
    }
    let ready = call(manager, pod, plugin, added).await?;
    Ok(mounted(&found, ready))
}

fn has_other_plugin(manager: &VolumeManager, known: &Use, found: &StorageVolume) -> bool {
    let Record { volume, ready, boot_id, .. } = &known.record;
    let plugin = |volume: &StorageVolume| volume.plugin().map(StoragePlugin::name);
    ready.is_some() && *boot_id == manager.options.boot_id && plugin(volume) != plugin(found)
}

fn mounted(volume: &StorageVolume, ready: Ready) -> MountedVolume {
    MountedVolume {
        path: ready.path,
        read_only: volume.read_only,
        belongs_to_pod: ready.belongs_to_pod,
        is_device: volume.is_block(),
        group: volume.group(),
        refresh_at: ready.refresh_at,
        ..MountedVolume::default()
    }
}

fn is_refresh_due(refresh_at: Option<Timestamp>, now: Timestamp) -> bool {
    refresh_at.is_some_and(|time| {
        time <= now || time.duration_since(now).unsigned_abs() > REFRESH_WAIT_MAX
    })
}

/// Returns an earlier set-up of the volume if it is still valid. Block volumes are always set up
/// again, because their devices may have changed.
fn still_ready(manager: &VolumeManager, known: &Use) -> Option<Ready> {
    let Record { volume, ready, is_mounted, boot_id, .. } = &known.record;
    let ready = ready.clone().filter(|_| !volume.is_block() && !known.is_torn_down)?;
    let is_due = is_refresh_due(ready.refresh_at, Timestamp::now());
    let is_there = *boot_id == manager.options.boot_id
        && (!is_mounted || filesystem::is_mount_point(&ready.path).unwrap_or(false));
    (is_there && !is_due).then_some(ready)
}

async fn add(manager: &VolumeManager, record: Record) -> Result<Use, Error> {
    let added = manager.storage.add(record)?;
    write(manager, &added.record).await?;
    Ok(added)
}

async fn write(manager: &VolumeManager, record: &Record) -> Result<(), Error> {
    let paths = manager.options.paths.clone();
    let record = record.clone();
    let written = tokio::task::spawn_blocking(move || record.write(&paths)).await;
    Ok(written??)
}

/// Waits until the attach-detach controller has attached a volume, and knows that it is in use.
/// Returns `false` if its driver turns out to need no attachment.
async fn wait_until_attached(
    manager: &VolumeManager,
    plugin: &dyn StoragePlugin,
    wanted: &Use,
) -> Result<bool, MountError> {
    let Record { volume, ready, .. } = &wanted.record;
    let key = ObjectKey::new("", &manager.node.name);
    let deadline = Instant::now() + ATTACH_TIMEOUT;
    let mut next_look = Instant::now() + POLICY_INTERVAL;
    manager.node.status.request_update();
    loop {
        let mut changed = std::pin::pin!(manager.storage.node_changed.notified());
        changed.as_mut().enable();
        if manager.nodes.get(&key).is_some_and(|node| is_attached(&node, &wanted.unique_name)) {
            return Ok(true);
        }
        if timeout_at(next_look.min(deadline), changed).await.is_ok() {
            continue;
        }
        // A CSIDriver may be created after the pod. What is mounted must stay in use, and so attached.
        if ready.is_none() && matches!(plugin.is_attachable(manager, volume).await, Ok(false)) {
            return Ok(false);
        }
        if Instant::now() >= deadline {
            return Err(MountError::unattached(&volume.name));
        }
        next_look = Instant::now() + POLICY_INTERVAL;
    }
}

/// Calls the plugin in a task of its own: a pod that is deleted does not wait here, but its volumes
/// are torn down only after the call.
async fn call(
    manager: &Arc<VolumeManager>,
    pod: &Pod,
    plugin: &'static dyn StoragePlugin,
    added: Use,
) -> Result<Ready, MountError> {
    let (sender, outcome) = oneshot::channel();
    let lock = added.call.clone().lock_owned().await;
    let task_manager = manager.clone();
    let pod = pod.clone();
    let shutdown = manager.node.tasks.shutdown();
    let volume = added.record.volume.clone();
    let name = volume.plugin_in_metrics(plugin);
    let operation = if volume.is_block() { "map_volume" } else { "volume_mount" };
    let work = async move {
        let _lock = lock;
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            outcome = observe_storage_operation(
                &name,
                operation,
                stage_and_set_up(&task_manager, &pod, plugin, &added),
            ) => {
                let _ = sender.send(outcome);
            }
        }
    };
    manager.node.tasks.spawn_infallible(TaskKind::logged("volume set-up"), work);
    outcome.await.unwrap_or_else(|_| Err(MountError::set_up(&volume, "the kubelet is stopping")))
}

async fn stage_and_set_up(
    manager: &VolumeManager,
    pod: &Pod,
    plugin: &dyn StoragePlugin,
    added: &Use,
) -> Result<Ready, MountError> {
    let volume = &added.record.volume;
    let failed = |error: Error| MountError::set_up(volume, &error_chain(&error));
    {
        let stage = manager.storage.stage(&added.unique_name);
        let mut is_staged = stage.lock().await;
        if !*is_staged {
            let staged = plugin.stage(manager, volume, pod).await;
            staged.map_err(|error| MountError::staging(volume, &error_chain(&error)))?;
            *is_staged = true;
        }
    }
    if let Some(parent) = volume.path(&manager.options.paths, plugin).parent() {
        tokio::fs::create_dir_all(parent).await.map_err(|error| failed(error.into()))?;
    }
    let ready = plugin.set_up(manager, volume, pod).await.map_err(failed)?;
    expansion::expand_if_pending(manager, plugin, volume, &ready).await.map_err(|reason| {
        MountError::step(volume, "Setup failed while expanding volume", &error_chain(&reason))
    })?;
    // A driver may answer that a volume is published although its mount is gone.
    let is_mounted =
        added.record.is_mounted || filesystem::is_mount_point(&ready.path).unwrap_or(false);
    let record = Record { ready: Some(ready.clone()), is_mounted, ..added.record.clone() };
    write(manager, &record).await.map_err(failed)?;
    manager.storage.set_ready(record);
    Ok(ready)
}

impl MountError {
    /// Returns the error for a failure of staging, the step that all pods share.
    fn staging(volume: &StorageVolume, reason: &str) -> MountError {
        MountError::step(
            volume,
            if volume.is_block() { "SetUpDevice failed" } else { "MountDevice failed" },
            reason,
        )
    }

    /// Returns the error for a failure to set up the volume for one pod.
    fn set_up(volume: &StorageVolume, reason: &str) -> MountError {
        MountError::step(
            volume,
            if volume.is_block() { "MapPodDevice failed" } else { "SetUp failed" },
            reason,
        )
    }

    fn step(volume: &StorageVolume, problem: &str, reason: &str) -> MountError {
        let (operation, event) = if volume.is_block() {
            ("MapVolume", "FailedMapVolume")
        } else {
            ("MountVolume", "FailedMount")
        };
        let name = volume.spec_name();
        MountError {
            event,
            message: format!("{operation}.{problem} for volume {name:?} : {reason}"),
        }
    }
}
