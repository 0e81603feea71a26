//! Creates, grows and removes this node's local volumes to match their PersistentVolumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, stream};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{
    Object,
    local_volumes::{FINALIZER, NODE_LABEL, READY, READY_ANNOTATION, image_path},
};
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_client::{Informer, ListOptions, ObjectKey, Patch, Store};
use kontiki_json::json;
use kontiki_kubelet_core::{locks::Locks, paths::Paths, resources::hierarchy::Hierarchy};
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    image::{self, Image},
    location,
    plan::{self, Observed, Step},
};
use crate::{
    Error, VolumeManager, in_background, outdated_folders,
    storage::{StorageVolume, expansion},
};

/// How many volumes are worked on at a time.
const CONCURRENT_MAX: usize = 4;
/// How long a pod waits for its volume before it reports the delay.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a step waits to see its own write in the cache. After a timeout, the next plan repeats
/// the write.
const OBSERVED_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a node checks whether its servers support local volumes, which older releases do not.
const SUPPORT_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct LocalVolumes {
    /// The directory of the local volumes, or `None` if the node cannot create any.
    directory: Option<PathBuf>,
    store: OnceLock<Store<PersistentVolume>>,
    state: Mutex<State>,
    /// Notified when there may be work.
    changed: Notify,
    /// Notified when a volume is ready or has a problem.
    progressed: Notify,
    /// The locks held while a copy is made, keyed by volume name or by the path of a volume
    /// snapshot.
    pub(super) copies: Locks,
    /// The node's cgroup hierarchy, which is set once the runtime has started.
    pub(super) cgroups: OnceLock<Hierarchy>,
}

#[derive(Default)]
struct State {
    /// Why the last steps failed, by volume.
    problems: BTreeMap<String, String>,
    /// The last size to which each volume's image, file system and claim were all grown.
    sizes: BTreeMap<String, u64>,
    /// The lock of each volume, which is held while the volume is worked on.
    locks: BTreeMap<String, Arc<tokio::sync::Mutex<()>>>,
}

impl LocalVolumes {
    /// Creates the empty state, and cleans up copies that an earlier kubelet left unfinished.
    pub(crate) fn new(paths: &Paths) -> LocalVolumes {
        let directory = super::is_supported().then(|| paths.local_volumes());
        image::clean_up(&paths.local_volumes());
        LocalVolumes { directory, ..LocalVolumes::default() }
    }

    /// Triggers a sync of all volumes, for example because a pod has ended.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    pub(crate) fn lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.state.lock().locks.entry(name.to_owned()).or_default().clone()
    }

    /// Waits until pods can use a volume, and fails early if the volume has a problem. There is no
    /// timeout while data is being transferred, because a back-off would prolong the pod's
    /// downtime.
    pub(crate) async fn wait_until_usable(&self, volume: &PersistentVolume) -> Result<(), Error> {
        let name = volume.name();
        let image = image_of(volume);
        let revision = |object: &PersistentVolume| -> Option<u64> {
            object.metadata.resource_version.as_ref()?.parse().ok()
        };
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut was_cached = false;
        loop {
            let mut progressed = std::pin::pin!(self.progressed.notified());
            progressed.as_mut().enable();
            let cached = self.store.get().and_then(|store| store.get(&ObjectKey::new("", name)));
            // The volume may have become a replicated one, which the next attempt will see.
            if std::mem::replace(&mut was_cached, cached.is_some()) && cached.is_none() {
                return Err(Error::NotReady { name: name.to_owned() });
            }
            let cached = cached.filter(|cached| revision(cached) >= revision(volume));
            let latest = cached.as_deref().unwrap_or(volume);
            // A recovery may have changed the path, and an image at the former one is not backed up.
            if plan::path(latest) != plan::path(volume) {
                return Err(Error::NotReady { name: name.to_owned() });
            }
            let is_held = plan::is_held(latest) || image.is_sealed().await?;
            if plan::is_ready(latest) && !is_held {
                return Ok(());
            }
            if !is_held && let Some(problem) = self.state.lock().problems.get(name) {
                return Err(Error::LastSync(problem.clone()));
            }
            if is_held && cached.is_some() {
                progressed.await;
            } else if timeout_at(deadline, progressed).await.is_err() {
                return Err(Error::NotReady { name: name.to_owned() });
            }
        }
    }

    /// Returns whether a volume is known to be deleted, or on another node.
    pub(crate) fn has_left(&self, name: &str) -> bool {
        self.store.get().is_some_and(|store| store.get(&ObjectKey::new("", name)).is_none())
    }
}

/// Fetches a volume from a server, or returns `None` if it is deleted or belongs to another node.
/// The cache is bypassed, because a task may arrive before the watch event that led to it.
pub(super) async fn fetch(
    manager: &VolumeManager,
    name: &str,
) -> io::Result<Option<PersistentVolume>> {
    let node = &manager.node;
    let options = ListOptions::default().labels(&format!("{NODE_LABEL}={}", node.name));
    let all = node.client.list::<PersistentVolume>(&options).await.map_err(io::Error::other)?;
    Ok(all
        .items
        .into_iter()
        .find(|volume| volume.name() == name && plan::is_made_here(volume, &node.name)))
}

/// Returns the image of a kubelet-created volume.
pub(crate) fn image_of(volume: &PersistentVolume) -> Image {
    let path = plan::path(volume);
    let spec = volume.spec.as_ref();
    let is_block = spec.and_then(|spec| spec.volume_mode.as_deref()) == Some("Block");
    Image {
        file: image_path(path).into(),
        mount_point: (!is_block).then(|| path.into()),
        options: spec.and_then(|spec| spec.mount_options.clone()).unwrap_or_default(),
    }
}

/// Attaches a ready volume and returns its device. This works without a server.
pub(crate) async fn attach(
    manager: &VolumeManager,
    volume: &PersistentVolume,
) -> Result<PathBuf, Error> {
    let lock = manager.local_volumes.lock(volume.name());
    let _lock = lock.lock().await;
    let image = image_of(volume);
    let file = image.file.clone();
    if !in_background(move || file.try_exists()).await? {
        let is_sealed = image.is_sealed().await?;
        let observed = Observed { has_image: false, is_used: true, is_sealed };
        plan::plan(volume, &manager.options.paths.local_volumes(), observed)?;
        return Err(Error::NotReady { name: volume.name().to_owned() });
    }
    fit_and_attach(manager, volume, &image).await
}

/// Attaches an image. An image that was filled from a smaller source is grown before a pod uses it.
async fn fit_and_attach(
    manager: &VolumeManager,
    volume: &PersistentVolume,
    image: &Image,
) -> Result<PathBuf, Error> {
    location::refuse_replaced(manager, volume.name(), &image.file).await?;
    let size = plan::image_size(volume)?;
    if image.is_smaller_than(size).await? && image.device().await?.is_none() {
        // The pod can start even if growing fails. `Step::Grow` retries, and reports the failure.
        let _ = Box::pin(image.grow(size, false)).await;
    }
    image.attach().await
}

/// Detaches a volume when its last pod is torn down. A failure is returned only if the volume has
/// left the node; otherwise [`sync()`] retries and reports it.
pub(crate) async fn detach(
    manager: &VolumeManager,
    last: &StorageVolume,
    volume: &PersistentVolume,
) -> Result<(), Error> {
    let lock = manager.local_volumes.lock(volume.name());
    let _lock = lock.lock().await;
    // A replaced image stays attached, because the mount may be the last holder of its data.
    let checked = location::refuse_replaced(manager, volume.name(), &image_of(volume).file).await;
    if checked.is_err() && !manager.local_volumes.has_left(volume.name()) {
        return Ok(());
    }
    // A new pod may have attached the volume during the wait for the lock.
    if !manager.storage.is_used_by_others(last)
        && let Err(problem) = image_of(volume).detach().await
    {
        if manager.local_volumes.has_left(volume.name()) {
            return Err(problem);
        }
        tracing::debug!(
            volume = volume.name(),
            "cannot detach a local volume: {}",
            error_chain(&problem)
        );
    }
    Ok(())
}

impl VolumeManager {
    /// Watches the node's PersistentVolumes and keeps the local volumes in sync with them.
    pub async fn sync_local_volumes(self: Arc<Self>) {
        let label = format!("{NODE_LABEL}={}", self.node.name);
        let options = ListOptions::default().labels(&label);
        wait_until_listed(&self, &options).await;
        let own = &self.local_volumes;
        // The informer is reused if this loop is restarted after a failure.
        let store = own.store.get().cloned().unwrap_or_else(|| {
            let store = Informer::start::<PersistentVolume>(
                self.node.client.clone(),
                options,
                &self.node.tasks,
            );
            let weak = Arc::downgrade(&self);
            store.on_change(move |_| {
                if let Some(manager) = weak.upgrade() {
                    manager.local_volumes.changed.notify_one();
                    manager.local_volumes.progressed.notify_waiters();
                }
            });
            store
        });
        store.synced().await;
        let store = own.store.get_or_init(|| store);
        let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(60));
        loop {
            let volumes = store.list();
            own.forget_all_but(&volumes);
            let outcomes = stream::iter(volumes)
                .map(|volume| {
                    let manager = self.clone();
                    async move { sync(&manager, &volume).await }
                })
                .buffer_unordered(CONCURRENT_MAX);
            if outcomes.collect::<Vec<bool>>().await.into_iter().all(|succeeded| succeeded) {
                backoff.reset();
                own.changed.notified().await;
            } else {
                let _ = timeout(backoff.next_delay(), own.changed.notified()).await;
            }
        }
    }

    /// Returns the directory of local volumes, or `None` if this node cannot create any.
    pub fn local_directory(&self) -> Option<&std::path::Path> {
        self.local_volumes.directory.as_deref()
    }

    /// Returns the files behind the local volumes that a pod can write to.
    pub fn writable_local_files(&self, uid: &str) -> Vec<PathBuf> {
        let uses = self.storage.for_pod(uid);
        let volumes = uses
            .iter()
            .map(|volume_use| &volume_use.record.volume)
            .filter(|volume| !volume.read_only);
        volumes
            .filter_map(|volume| volume.persistent_volume())
            .filter(|volume| plan::is_made_here(volume, &self.node.name))
            .map(|volume| image_of(volume).file)
            .collect()
    }
}

/// Waits until the servers let the node list these volumes, which older releases do not.
pub(crate) async fn wait_until_listed(manager: &VolumeManager, options: &ListOptions) {
    while let Err(error) = manager.node.client.list::<PersistentVolume>(options).await {
        tracing::debug!("cannot list the node's volumes: {}", error_chain(&error));
        sleep(if error.is_transient() { Duration::from_secs(1) } else { SUPPORT_INTERVAL }).await;
    }
}

impl LocalVolumes {
    fn forget_all_but(&self, volumes: &[Arc<PersistentVolume>]) {
        let names: BTreeSet<&str> = volumes.iter().map(|volume| volume.name()).collect();
        let mut state = self.state.lock();
        state.problems.retain(|name, _| names.contains(name.as_str()));
        state.sizes.retain(|name, _| names.contains(name.as_str()));
        state
            .locks
            .retain(|name, lock| names.contains(name.as_str()) || Arc::strong_count(lock) > 1);
    }
}

/// Executes the next steps for a volume. Returns whether they succeeded.
async fn sync(manager: &VolumeManager, volume: &PersistentVolume) -> bool {
    let own = &manager.local_volumes;
    if !plan::is_made_here(volume, &manager.node.name) {
        return true;
    }
    let outcome = {
        let lock = own.lock(volume.name());
        let _lock = lock.lock().await;
        // The volume may have left the node during the wait for the lock, and then nothing would
        // detach it again.
        if own.has_left(volume.name()) { Ok(()) } else { try_sync(manager, volume).await }
    };
    let mut state = own.state.lock();
    let succeeded = outcome.is_ok();
    match outcome {
        Ok(()) => {
            state.problems.remove(volume.name());
        }
        Err(error) => {
            let problem = error_chain(&error);
            if state.problems.get(volume.name()) != Some(&problem) {
                tracing::warn!(volume = volume.name(), "local volume: {problem}");
            }
            state.problems.insert(volume.name().to_owned(), problem);
        }
    }
    drop(state);
    own.progressed.notify_waiters();
    succeeded
}

async fn try_sync(manager: &VolumeManager, volume: &PersistentVolume) -> Result<(), Error> {
    let image = image_of(volume);
    let file = image.file.clone();
    let has_image = in_background(move || file.try_exists()).await?;
    if !has_image {
        // The known size is forgotten, because the incoming image may be smaller.
        manager.local_volumes.state.lock().sizes.remove(volume.name());
    }
    let observed = Observed {
        has_image,
        is_sealed: !has_image && image.is_sealed().await?,
        is_used: manager.storage.uses_persistent_volume(volume.name()),
    };
    let steps = plan::plan(volume, &manager.options.paths.local_volumes(), observed)?;
    if has_image && !plan::is_held(volume) {
        // A volume that no pod has used here can still move, and be written elsewhere.
        let directory = manager.options.paths.local_volumes();
        outdated_folders::remember(&directory, &manager.node.name, volume).await?;
    }
    if steps.contains(&Step::Detach) || steps.contains(&Step::Release) {
        location::refuse_replaced(manager, volume.name(), &image.file).await?;
    }
    for step in steps {
        match step {
            Step::Create => image.create(plan::new_image_size(volume)?).await?,
            Step::Attach => drop(fit_and_attach(manager, volume, &image).await?),
            Step::Grow => grow(manager, volume, &image).await?,
            Step::Detach => image.detach().await?,
            Step::Announce => {
                image.open_to_all().await?;
                announce(manager, volume).await?;
            }
            Step::Remove => {
                image.detach().await?;
                image.remove().await?;
                remove_finalizer(manager, volume).await?;
            }
            Step::Forget => {
                let file = image.file.display();
                tracing::warn!(
                    "{file} is outside of the data folder, so it is not deleted with its volume"
                );
                remove_finalizer(manager, volume).await?;
            }
            Step::Release => {
                image.detach().await?;
                remove_finalizer(manager, volume).await?;
            }
        }
    }
    Ok(())
}

async fn announce(manager: &VolumeManager, volume: &PersistentVolume) -> Result<(), Error> {
    let patch = json!({"metadata": {
        "uid": volume.uid(),
        "annotations": {READY_ANNOTATION: READY},
    }});
    let key = ObjectKey::from_object(volume);
    match manager.node.client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await {
        Ok(written) => wait_until_observed(manager, written.revision).await,
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Waits until the informer has seen a write by this node, so that the next plan includes it.
async fn wait_until_observed(manager: &VolumeManager, revision: u64) {
    if let Some(store) = manager.local_volumes.store.get() {
        let _ = timeout(OBSERVED_TIMEOUT, store.passed(revision)).await;
    }
}

async fn remove_finalizer(manager: &VolumeManager, volume: &PersistentVolume) -> Result<(), Error> {
    if let Some(revision) = drop_finalizer(manager, volume, FINALIZER).await? {
        wait_until_observed(manager, revision).await;
    }
    Ok(())
}

/// Removes a finalizer. Returns the revision of the write, unless the volume is gone.
pub(crate) async fn drop_finalizer(
    manager: &VolumeManager,
    volume: &PersistentVolume,
    own: &str,
) -> Result<Option<u64>, Error> {
    let finalizers = volume.metadata.finalizers.iter().flatten();
    let left: Vec<&String> = finalizers.filter(|finalizer| *finalizer != own).collect();
    // The patch includes the resource version, so that it cannot drop a finalizer that was added
    // concurrently.
    let patch = json!({"metadata": {
        "uid": volume.uid(),
        "resourceVersion": volume.metadata.resource_version,
        "finalizers": left,
    }});
    let key = ObjectKey::from_object(volume);
    match manager.node.client.patch::<PersistentVolume>(&key, Patch::Merge(patch)).await {
        Ok(written) => Ok(Some(written.revision)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Grows an image to its PersistentVolume's capacity, and then updates the claim's status. After a
/// kubelet restart, that status shows whether the resize was finished.
async fn grow(
    manager: &VolumeManager,
    volume: &PersistentVolume,
    image: &Image,
) -> Result<(), Error> {
    let size = plan::image_size(volume)?;
    let own = &manager.local_volumes;
    if own.state.lock().sizes.get(volume.name()) == Some(&size) {
        return Ok(());
    }
    let claim = claim_of(manager, volume).await?;
    let is_behind = claim.as_ref().is_some_and(|claim| expansion::is_behind(claim, volume));
    let needs_growth = is_behind || image.is_smaller_than(size).await?;
    let is_used = manager.storage.uses_persistent_volume(volume.name());
    if needs_growth && let Err(problem) = image.grow(size, is_used).await {
        if let Some(claim) = &claim {
            expansion::record_failure(manager, claim, volume.name(), &problem);
        }
        return Err(problem);
    }
    if let Some(claim) = claim.filter(|_| is_behind) {
        expansion::finish(manager, &claim, volume).await?;
    }
    own.state.lock().sizes.insert(volume.name().to_owned(), size);
    Ok(())
}

async fn claim_of(
    manager: &VolumeManager,
    volume: &PersistentVolume,
) -> Result<Option<PersistentVolumeClaim>, Error> {
    let bound = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    // Without a uid the volume is only reserved, and the node may not read that claim.
    let Some(bound) = bound.filter(|bound| bound.uid.is_some()) else { return Ok(None) };
    let namespace = bound.namespace.as_deref().unwrap_or_default();
    let name = bound.name.as_deref().unwrap_or_default();
    let found = manager.node.client.find::<PersistentVolumeClaim>(namespace, name).await;
    let found = found?;
    Ok(found.filter(|claim| bound.uid.as_deref() == Some(claim.uid())))
}
