//! The inboxes of the running pod workers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::{
    PodWorkers,
    references::OnChange,
    spec::{PodExt, is_terminal},
};
use parking_lot::Mutex;

use super::{inbox::Inbox, static_pod_queue::StaticPodQueue, worker_state::Eviction};

#[derive(Default)]
pub struct Workers {
    by_uid: Mutex<BTreeMap<String, Arc<Inbox>>>,
    static_pods: StaticPodQueue,
}

impl Workers {
    /// Delivers a pod to its worker. If the pod has no worker, returns a new inbox, for which the
    /// caller must start a worker.
    pub fn deliver(&self, pod: &Arc<Pod>) -> Option<Arc<Inbox>> {
        let mut by_uid = self.by_uid.lock();
        let is_new = !by_uid.contains_key(pod.uid());
        let inbox = by_uid.entry(pod.uid().to_owned()).or_default();
        inbox.pod(pod.clone());
        is_new.then(|| inbox.clone())
    }

    /// Forgets a worker that has ended, unless another has replaced it.
    pub fn remove(&self, uid: &str, inbox: &Arc<Inbox>) {
        let mut by_uid = self.by_uid.lock();
        if by_uid.get(uid).is_some_and(|known| Arc::ptr_eq(known, inbox)) {
            by_uid.remove(uid);
        }
    }

    pub fn inbox(&self, uid: &str) -> Option<Arc<Inbox>> {
        self.by_uid.lock().get(uid).cloned()
    }

    pub fn inboxes(&self) -> Vec<Arc<Inbox>> {
        self.by_uid.lock().values().cloned().collect()
    }

    /// Runs `change`, and returns exactly the pods that were delivered before it.
    pub fn pods_before(&self, change: impl FnOnce()) -> Vec<Arc<Pod>> {
        let by_uid = self.by_uid.lock();
        change();
        by_uid.values().filter_map(|inbox| inbox.allocated()).collect()
    }

    pub fn static_pods(&self) -> &StaticPodQueue {
        &self.static_pods
    }

    /// Returns the newest pod of this name on the node. An older one may still be terminating.
    pub fn newest_pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let pods = self.pods().into_iter();
        pods.filter(|pod| pod.namespace() == namespace && pod.name() == name)
            .max_by_key(|pod| pod.metadata.creation_timestamp.clone())
    }

    /// Returns the callback that refreshes the volumes of pods whose ConfigMaps or Secrets have
    /// changed.
    pub fn on_reference_change(self: &Arc<Self>) -> OnChange {
        let workers = Arc::downgrade(self);
        Arc::new(move |uids: &BTreeSet<String>| {
            let Some(workers) = workers.upgrade() else { return };
            for inbox in uids.iter().filter_map(|uid| workers.inbox(uid)) {
                inbox.refresh_volumes();
            }
        })
    }
}

impl PodWorkers for Workers {
    fn pods(&self) -> Vec<Arc<Pod>> {
        self.pods_before(|| ())
    }

    fn latest(&self, uid: &str) -> Option<Arc<Pod>> {
        self.inbox(uid)?.latest()
    }

    fn is_ending(&self, uid: &str) -> bool {
        let ends = |pod: Arc<Pod>| pod.is_deleting() || is_terminal(pod.phase());
        self.inbox(uid).is_none_or(|inbox| inbox.is_removed() || inbox.latest().is_some_and(ends))
    }

    fn evict(&self, uid: &str, message: &str) -> bool {
        let Some(inbox) = self.inbox(uid) else { return false };
        inbox.evict(Eviction::under_pressure(message.to_owned()));
        true
    }

    fn wake(&self, uid: &str) {
        if let Some(inbox) = self.inbox(uid) {
            inbox.wake();
        }
    }

    fn wake_all(&self) {
        for inbox in self.by_uid.lock().values() {
            inbox.wake();
        }
    }
}
