//! The snapshot with assumed and nominated pods.
//!
//! A pod is assumed on its node from the decision until the watch shows it there, so that the next
//! cycle counts it. It is removed when binding fails, when it is deleted, or when the watch does
//! not confirm the binding in time. A nominated pod is counted on the node where it preempts
//! others, but only for pods of the same or lower priority.

mod devices;
mod volumes;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use kontiki_api::taints::UNREACHABLE;

use crate::{
    devices::plan::DevicePlan,
    node::NodeAttributes,
    pod::{PodInfo, PodKey},
    queue::{Changes, Moment},
    selector::Labels,
    snapshot::{NodeChange, Snapshot},
    volumes::plan::VolumePlan,
};

/// How long the watch may take to confirm a binding.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a binding may take.
const BINDING_TIMEOUT: Duration = Duration::from_secs(180);
/// How long the binding of a pod's volumes may take (`bindTimeoutSeconds`).
pub const VOLUMES_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the preparation of a pod's devices may take (`bindingTimeout`).
pub const DEVICES_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug)]
struct Assumed {
    uid: Arc<str>,
    expires: Moment,
    volumes: Option<Arc<VolumePlan>>,
    /// The pod's device plan, until it is taken to be written.
    devices: Option<Result<Arc<DevicePlan>, String>>,
}

/// The state of the cluster, with the changes since they were last taken.
#[derive(Debug, Default)]
pub struct SchedulerCache {
    /// The snapshot for cycles.
    pub snapshot: Snapshot,
    assumed: HashMap<PodKey, Assumed>,
    nominated: BTreeMap<(i32, PodKey), (Arc<PodInfo>, Arc<str>)>,
    changes: Changes,
}

impl SchedulerCache {
    /// The changes since the last call.
    pub fn take_changes(&mut self) -> Changes {
        std::mem::take(&mut self.changes)
    }

    /// Adds or updates a node.
    pub fn set_node(&mut self, name: &str, attributes: Arc<NodeAttributes>) {
        match self.snapshot.set_node(name, attributes) {
            NodeChange::None => {}
            NodeChange::Added(slot) | NodeChange::Changed(slot) => {
                self.changes.nodes.insert(slot);
                // The node's taints decide whether these pods count as lost.
                let pods = self.snapshot.node(slot).pods.iter();
                let evicted: Vec<_> = pods
                    .filter(|pod| pod.is_evicted_early && pod.node_name.is_some())
                    .cloned()
                    .collect();
                for pod in evicted {
                    self.set_placed(pod);
                }
            }
        }
    }

    pub fn remove_node(&mut self, name: &str) {
        self.snapshot.remove_node(name);
        // A pod with spread constraints may fit after the removal of a domain.
        self.changes.all = true;
    }

    /// Adds, updates or removes a namespace.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) {
        self.snapshot.set_namespace(name, labels);
    }

    /// Adds or updates a pod that the watch shows on a node.
    pub fn set_placed(&mut self, mut pod: Arc<PodInfo>) {
        self.end_assumption(&pod.key);
        self.remove_nomination(&pod);
        let node = pod.node_name.clone().expect("a placed pod names its node");
        if pod.is_evicted_early {
            Arc::make_mut(&mut pod).is_lost = self
                .snapshot
                .node_named(&node)
                .is_none_or(|node| node.taints().iter().any(|taint| taint.key == UNREACHABLE));
        }
        let former = self.snapshot.pod(&pod.key);
        let unchanged = former.is_some_and(|former| {
            former.uid == pod.uid
                && former.schedules_like(&pod)
                && former.owner == pod.owner
                && former.deleting == pod.deleting
                && former.is_lost == pod.is_lost
        });
        let same_node = self.snapshot.node_of(&pod.key).is_some_and(|n| n.name == node);
        if unchanged && same_node {
            return self.snapshot.update_pod(pod);
        }
        let freed = self.snapshot.node_of(&pod.key).map(|node| node.slot);
        if let Some(slot) = freed {
            self.changes.nodes.insert(slot);
            self.requeue_nominees(slot);
        }
        self.snapshot.add_pod(pod.clone(), &node);
        self.changes.pods.push(pod);
    }

    /// Removes a pod that was deleted, has terminated, or has no node.
    pub fn remove_pod(&mut self, key: &PodKey) {
        self.end_assumption(key);
        if let Some((pod, slot)) = self.snapshot.remove_pod(key) {
            self.nominated.remove(&(pod.priority, key.clone()));
            self.changes.nodes.insert(slot);
            self.requeue_nominees(slot);
            self.changes.pods.push(pod);
        }
    }

    /// Nominates a pod on a node after a preemption, so that its resources are reserved.
    pub fn nominate(&mut self, pod: &Arc<PodInfo>, node: &Arc<str>) {
        if self.snapshot.node_named(node).is_none() {
            return;
        }
        self.remove_nomination(pod);
        self.snapshot.add_pod(pod.clone(), node);
        let entry = (pod.clone(), node.clone());
        self.nominated.insert((pod.priority, pod.key.clone()), entry);
    }

    /// Whether the pod with this uid is nominated.
    pub fn is_nominated(&self, pod: &PodInfo) -> bool {
        let entry = self.nominated.get(&(pod.priority, pod.key.clone()));
        entry.is_some_and(|(nominee, _)| nominee.uid == pod.uid)
    }

    /// Runs a cycle for a pod, without the nominations of itself and of pods with lower priority.
    pub fn with_visible_nominations<R>(
        &mut self,
        pod: &PodInfo,
        cycle: impl FnOnce(&mut Snapshot) -> R,
    ) -> R {
        let is_ignored =
            |(priority, key): &(i32, PodKey)| *priority < pod.priority || *key == pod.key;
        let ignored: Vec<(Arc<PodInfo>, Arc<str>)> = self
            .nominated
            .iter()
            .take_while(|((priority, _), _)| *priority <= pod.priority)
            .filter(|(key, _)| is_ignored(key))
            .map(|(_, entry)| entry.clone())
            .collect();
        for (nominee, _) in &ignored {
            self.snapshot.remove_pod(&nominee.key);
        }
        let result = cycle(&mut self.snapshot);
        for (nominee, node) in ignored {
            self.snapshot.add_pod(nominee, &node);
        }
        result
    }

    pub fn remove_nomination(&mut self, pod: &PodInfo) {
        if let Some((nominee, _)) = self.nominated.remove(&(pod.priority, pod.key.clone())) {
            self.snapshot.remove_pod(&nominee.key);
        }
    }

    /// Applies the nomination in the pod's status, which another leader may have written.
    pub fn sync_nomination(&mut self, pod: &Arc<PodInfo>) {
        let kept = self.nominated.get(&(pod.priority, pod.key.clone()));
        match (&pod.nominated, kept) {
            (Some(node), None) => self.nominate(pod, node),
            // This nomination came from the status.
            (None, Some((nominee, _))) if nominee.nominated.is_some() => {
                self.remove_nomination(pod)
            }
            _ => {}
        }
    }

    /// Retries pods that are nominated on a changed node.
    fn requeue_nominees(&mut self, slot: usize) {
        if self.nominated.is_empty() {
            return;
        }
        let node = &self.snapshot.node(slot).name;
        let there = self.nominated.values().filter(|(_, nominated)| nominated == node);
        self.changes.nominees.extend(there.map(|(pod, _)| pod.key.clone()));
    }

    /// Assumes a pod and its volumes on its selected node. Returns what has to happen to the volumes
    /// before the pod is bound.
    pub fn assume(
        &mut self,
        pod: Arc<PodInfo>,
        slot: usize,
        now: Moment,
    ) -> Option<Arc<VolumePlan>> {
        let node = self.snapshot.node(slot).name.clone();
        self.remove_nomination(&pod);
        let volumes = self.snapshot.plan_volumes(&pod, slot).map(Arc::new);
        let mut expires = now + BINDING_TIMEOUT;
        if let Some(volumes) = &volumes {
            self.snapshot.volumes_mut().assume(volumes, &node);
            expires += VOLUMES_TIMEOUT;
        }
        let devices = self.assume_devices(&pod, slot);
        if let Some(Ok(plan)) = &devices
            && !plan.prepared.0.is_empty()
        {
            expires += DEVICES_TIMEOUT;
        }
        let assumed = Assumed { uid: pod.uid.clone(), expires, volumes: volumes.clone(), devices };
        self.assumed.insert(pod.key.clone(), assumed);
        self.snapshot.add_pod(pod.clone(), &node);
        self.changes.pods.push(pod);
        volumes
    }

    fn end_assumption(&mut self, key: &PodKey) {
        let Some(assumed) = self.assumed.remove(key) else { return };
        if let Some(volumes) = assumed.volumes {
            self.release_volumes(&volumes);
        }
        if let Some(Ok(devices)) = assumed.devices {
            self.release_devices(&devices, &assumed.uid);
        }
    }

    pub fn is_assumed(&self, key: &PodKey, uid: &str) -> bool {
        self.assumed.get(key).is_some_and(|assumed| &*assumed.uid == uid)
    }

    /// Records that the pod was bound, and waits for the watch to confirm it.
    pub fn finish_binding(&mut self, key: &PodKey, now: Moment) {
        if let Some(assumed) = self.assumed.get_mut(key) {
            assumed.expires = now + CONFIRMATION_TIMEOUT;
        }
    }

    /// Removes an assumed pod. Returns `false` if the watch has confirmed it meanwhile.
    pub fn forget_pod(&mut self, key: &PodKey) -> bool {
        let was_assumed = self.assumed.contains_key(key);
        if was_assumed {
            self.remove_pod(key);
        }
        was_assumed
    }

    /// Assumed pods that were not confirmed in time.
    pub fn expired(&self, now: Moment) -> Vec<PodKey> {
        let over = |a: &Assumed| a.expires <= now;
        self.assumed.iter().filter(|(_, a)| over(a)).map(|(key, _)| key.clone()).collect()
    }

    /// When the next assumed pod expires.
    pub fn next_expiry(&self) -> Option<Moment> {
        self.assumed.values().map(|a| a.expires).min()
    }

    /// All assumed pods.
    pub fn assumptions(&self) -> Vec<PodKey> {
        self.assumed.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::{Object, k8s_openapi::api::core::v1::Node, slim::Pod};
    use kontiki_json::json;

    use super::*;

    fn pod(name: &str, priority: i32, node: Option<&str>) -> Arc<PodInfo> {
        let object = json!({
            "metadata": { "name": name, "namespace": "d", "uid": name },
            "spec": {
                "priority": priority, "nodeName": node,
                "containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}],
            },
        });
        Arc::new(PodInfo::new(&Pod::from_value(object).expect("a pod")))
    }

    fn cache() -> SchedulerCache {
        let object = json!({
            "metadata": { "name": "n" },
            "status": { "allocatable": { "cpu": "4", "pods": "10" } },
        });
        let mut cache = SchedulerCache::default();
        let node = Node::from_value(object).expect("a node");
        cache.set_node("n", Arc::new(NodeAttributes::new(&node)));
        cache.take_changes();
        cache
    }

    fn taken(cache: &SchedulerCache) -> i64 {
        cache.snapshot.node(0).requested.milli_cpu
    }

    #[test]
    fn an_evicted_pod_is_lost_only_while_its_node_is_unreachable() {
        let mut cache = cache();
        let mut evicted = pod("a", 0, Some("n"));
        Arc::make_mut(&mut evicted).is_evicted_early = true;
        cache.set_placed(evicted.clone());
        for (key, is_lost) in [(UNREACHABLE, true), ("other", false)] {
            let spec = json!({"taints": [{"key": key, "effect": "NoSchedule"}]});
            let node = Node::from_value(json!({"metadata": {"name": "n"}, "spec": spec})).unwrap();
            cache.set_node("n", Arc::new(NodeAttributes::new(&node)));
            assert_eq!(cache.snapshot.pod(&evicted.key).unwrap().is_lost, is_lost, "{key}");
        }
    }

    #[test]
    fn pods_whose_requests_overflow_leave_the_right_sums() {
        let mut cache = cache();
        cache.set_placed(pod("small", 0, Some("n")));
        let huge = ["a", "b"].map(|name| {
            let mut huge = pod(name, 0, Some("n"));
            let requests = &mut Arc::make_mut(&mut huge).requests;
            requests.effective.milli_cpu = 7 << 60;
            requests.non_zero.milli_cpu = 7 << 60;
            cache.set_placed(huge.clone());
            huge
        });
        assert_eq!(taken(&cache), i64::MAX);
        for pod in huge {
            cache.remove_pod(&pod.key);
        }
        assert_eq!(taken(&cache), 1000);
        assert_eq!(cache.snapshot.node(0).non_zero_requested.milli_cpu, 1000);
    }

    #[test]
    fn assumed_pod_is_counted_once_after_confirmation() {
        let mut cache = cache();
        cache.assume(pod("a", 0, None), 0, Duration::ZERO);
        assert!(cache.is_assumed(&pod("a", 0, None).key, "a"));
        assert_eq!(taken(&cache), 1000);
        cache.set_placed(pod("a", 0, Some("n")));
        assert_eq!((taken(&cache), cache.next_expiry()), (1000, None));
    }

    #[test]
    fn unconfirmed_assumed_pod_expires() {
        let mut cache = cache();
        let assumed = pod("a", 0, None);
        cache.assume(assumed.clone(), 0, Duration::ZERO);
        cache.finish_binding(&assumed.key, Duration::from_secs(1));
        assert!(cache.expired(Duration::from_secs(60)).is_empty());
        assert_eq!(cache.expired(Duration::from_secs(61)).len(), 1);
        assert!(cache.forget_pod(&assumed.key));
        assert_eq!(taken(&cache), 0);
        assert!(cache.take_changes().nodes.contains(&0), "its resources are free");
    }

    #[test]
    fn nominated_resources_are_reserved_from_lower_priorities() {
        let mut cache = cache();
        let nominee = pod("important", 5, None);
        cache.nominate(&nominee, &Arc::from("n"));
        for (name, priority, expected) in [("other", 5, 1000), ("lord", 9, 0), ("important", 5, 0)]
        {
            let seen = cache.with_visible_nominations(&pod(name, priority, None), |s| {
                s.node(0).requested.milli_cpu
            });
            assert_eq!(seen, expected, "{name}");
        }
        assert_eq!(taken(&cache), 1000);
        cache.remove_pod(&nominee.key);
        assert_eq!(taken(&cache), 0);
    }
}
