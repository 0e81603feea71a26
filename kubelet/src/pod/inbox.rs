//! The updates that a pod's worker receives. They are merged, which bounds them: a newer pod
//! replaces an older one, and any number of wakes counts once.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_base::CancellationToken;
use kontiki_kubelet_core::spec::ProbeKind;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::pod::{
    resize::{Allocation, with_allocation},
    worker_state::Eviction,
};

#[derive(Default)]
pub struct Inbox {
    wake: Notify,
    updates: Mutex<PodUpdates>,
    latest: Mutex<Option<Arc<Pod>>>,
    allocation: Mutex<Allocation>,
    stage: Mutex<Stage>,
    removal: CancellationToken,
    is_reported: AtomicBool,
}

/// Whether a pod holds resources of the node. It only ever advances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// This kubelet has not decided yet.
    #[default]
    New,
    /// It holds them.
    Admitted,
    /// It is evicted or preempted, and returns them soon.
    Evicted,
    /// It has terminated, although the API server may not know yet.
    Ended,
}

/// The updates since the last sync.
#[derive(Default)]
pub struct PodUpdates {
    /// The newest version of the pod.
    pub pod: Option<Arc<Pod>>,
    /// The pod's object was deleted.
    pub removed: bool,
    /// An object in its volumes changed.
    pub refresh_volumes: bool,
    /// Containers with an exit event, by id. The runtime may not show the exit yet.
    pub exited: BTreeSet<String>,
    pub evicted: Option<Eviction>,
    /// Results of probes: container id, type of probe, success.
    pub probe_results: Vec<(String, ProbeKind, bool)>,
}

impl Inbox {
    fn update(&self, change: impl FnOnce(&mut PodUpdates)) {
        change(&mut self.updates.lock());
        self.wake.notify_one();
    }

    /// The newest version of the pod, for a worker that restarts.
    pub fn latest(&self) -> Option<Arc<Pod>> {
        self.latest.lock().clone()
    }

    /// The newest version of the pod, with its allocated resources instead of those in its spec.
    pub fn allocated(&self) -> Option<Arc<Pod>> {
        Some(with_allocation(&self.latest()?, &self.allocation.lock()))
    }

    /// Records the resources that are allocated to the pod.
    pub fn set_allocation(&self, allocation: Allocation) {
        *self.allocation.lock() = allocation;
    }

    /// Whether the pod holds resources of the node.
    pub fn stage(&self) -> Stage {
        *self.stage.lock()
    }

    /// Records that the pod has reached a stage.
    pub fn advance(&self, next: Stage) {
        let mut stage = self.stage.lock();
        *stage = next.max(*stage);
    }

    /// Returns whether the API has ever agreed with this kubelet's status of the pod.
    pub fn is_reported(&self) -> bool {
        self.is_reported.load(Ordering::SeqCst)
    }

    pub fn set_reported(&self) {
        self.is_reported.store(true, Ordering::SeqCst);
    }

    /// Delivers a new version of the pod.
    pub fn pod(&self, pod: Arc<Pod>) {
        *self.latest.lock() = Some(pod.clone());
        self.update(|updates| updates.pod = Some(pod));
    }

    /// The pod's object was deleted. Its last version may contain a grace period.
    pub fn removed(&self, last: Option<Arc<Pod>>) {
        self.update(|updates| {
            updates.pod = last.or(updates.pod.take());
            updates.removed = true;
        });
        self.removal.cancel();
    }

    /// Returns once the pod's object was deleted.
    pub async fn removal(&self) {
        self.removal.cancelled().await;
    }

    /// Whether the pod's object was deleted.
    pub fn is_removed(&self) -> bool {
        self.removal.is_cancelled()
    }

    pub fn evict(&self, eviction: Eviction) {
        self.advance(Stage::Evicted);
        self.update(|updates| updates.evicted = Some(eviction));
    }

    pub fn wake(&self) {
        self.update(|_| {});
    }

    /// An object in its volumes changed.
    pub fn refresh_volumes(&self) {
        self.update(|updates| updates.refresh_volumes = true);
    }

    /// A container (or sandbox) ended.
    pub fn exited(&self, id: &str) {
        self.update(|updates| {
            updates.exited.insert(id.to_owned());
        });
    }

    /// Delivers a changed result of a probe. Probes report only changes, which keeps the list
    /// short.
    pub fn report_probe_result(&self, container_id: &str, kind: ProbeKind, passed: bool) {
        self.update(|updates| updates.probe_results.push((container_id.to_owned(), kind, passed)));
    }

    pub fn take(&self) -> PodUpdates {
        let mut updates: PodUpdates = std::mem::take(&mut self.updates.lock());
        // A restarted worker must see a removal that the failed worker had already consumed.
        updates.removed |= self.removal.is_cancelled();
        updates
    }

    /// Waits for updates.
    pub async fn notified(&self) {
        self.wake.notified().await;
    }
}
