//! What the controllers have observed of the cluster, in memory.
//!
//! Informers write it, controllers read it. Objects of each kind are in a [`Table`]; owners and
//! finalizers of all kinds are in the [`Graph`]. For each kind it knows the store's revision up to
//! which everything has been seen, which tells "does not exist" from "not seen yet".
//!
//! Some parts of the cache are not API objects: which nodes are silent ([`Outages`]), when each
//! node last reported ([`NodeHealth`]), when its taints were first seen ([`Taints`]), how often
//! pods failed on it ([`FailedPods`]), when schedules changed ([`Schedules`]), what autoscalers did
//! lately ([`ScalingHistory`]), and when this process became the leader.

mod claim_releases;
mod custom_kinds;
mod delta;
mod failed_pods;
mod fencing;
pub(crate) mod fencing_marks;
mod graph;
mod health;
mod ingress_index;
mod kept;
mod kinds;
mod observed;
mod outages;
mod partial_object;
mod pod;
mod pod_index;
mod pod_of_job;
mod pod_requests;
mod pod_status;
mod resource;
mod resource_claim_index;
mod scaling_history;
mod schedules;
mod table;
mod taints;
mod unreadable;
mod volume_index;
mod volumes;

use std::{any::Any, collections::BTreeMap, sync::Arc, time::Duration};

pub use claim_releases::ClaimReleases;
pub use custom_kinds::CustomKinds;
pub(crate) use custom_kinds::{definition_of, served};
pub use delta::Delta;
pub use failed_pods::FailedPods;
pub use fencing::Fencing;
pub use graph::{Entry, Graph};
pub use health::NodeHealth;
pub use ingress_index::IngressIndex;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub(crate) use kept::{
    CLUSTER_INFO, PUBLIC_NAMESPACE, ROOT_CA, is_account_token, is_bootstrap_token, secret_text,
};
pub use kinds::{
    CSIDriver, Cached, CertificateSigningRequest, Change, ClusterCache, ClusterRole,
    ControllerRevision, CustomResourceDefinition, Endpoints, IPAddress, Kind, KindVisitor,
    PersistentVolume, PersistentVolumeClaim, PodDisruptionBudget, ResourceClaim,
    ResourceClaimTemplate, ResourceQuota, ResourceSlice, Secret, ServiceCIDR, StorageClass,
    VolumeAttachment, VolumeAttributesClass,
};
pub use kontiki_client::ObjectKey as Key;
use kontiki_json::Value;
pub use observed::{Observed, PartialObjectMetadata, changes};
pub use outages::{Outage, Outages};
pub use partial_object::PartialObject;
pub use pod::{
    CachedPod, EphemeralVolume, NamedPort, NodeConstraints, PodClaim, ReplacementCause,
    ReplacementReason,
};
pub(crate) use pod::{DISPLACED_FROM, declines_early_eviction, declines_spreading};
pub use pod_index::PodIndex;
pub(crate) use pod_of_job::{
    COMPLETION_INDEX, INDEX_FAILURES, INDEX_IGNORED_FAILURES, TRACKING_FINALIZER,
};
pub use pod_of_job::{ExitCode, PodOfJob};
pub use pod_requests::{Amounts, ContainerRequests, PodRequests};
pub use pod_status::{Condition, PodStatus};
pub use resource::Resource;
pub use resource_claim_index::ResourceClaimIndex;
pub use scaling_history::{PastScaling, ScalingHistory};
pub use schedules::Schedules;
pub use table::Table;
pub use taints::Taints;
use tokio::time::Instant;
pub use unreadable::Unreadable;
pub use volume_index::VolumeIndex;
pub use volumes::ClaimRef;
pub(crate) use volumes::{BIND_COMPLETED, attributes_class, volume_mode};

/// One moment by two clocks.
///
/// Objects carry the time of day, which may be set at any moment. Durations that this process
/// measures itself use the monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// The time of day.
    pub time: Timestamp,
    /// The monotonic clock.
    pub instant: Instant,
}

impl Moment {
    pub fn now() -> Moment {
        Moment { time: Timestamp::now(), instant: Instant::now() }
    }
}

/// The `RevisionSeen` callback of each kind.
type RevisionsSeen = BTreeMap<Kind, RevisionSeen>;

/// Returns the revision up to which everything of a kind has been seen.
pub type RevisionSeen = Box<dyn Fn() -> u64 + Send + Sync>;

impl ClusterCache {
    /// Stores what an informer observed of one object; `None` if it was deleted.
    pub fn observe<T: Cached>(&mut self, key: &Key, object: Option<&Observed<T>>, now: Moment) {
        match object {
            Some(Observed::Object(object)) => {
                self.upsert(object.clone(), now);
            }
            Some(Observed::Metadata(metadata)) => {
                T::table_mut(self).remove(key);
                self.upsert_metadata(T::CACHED_KIND, key, metadata);
            }
            None => {
                self.remove::<T>(key, now);
            }
        }
    }

    /// Inserts or replaces an object; returns the previous one.
    pub fn upsert<T: Cached>(&mut self, object: Arc<T>, now: Moment) -> Option<Arc<T>> {
        let key = Key::from_object(&*object);
        self.upsert_metadata(T::CACHED_KIND, &key, object.metadata());
        let old_cron_job = self.cron_jobs.get(&key).filter(|_| T::CACHED_KIND == Kind::CronJob);
        let old_cron_job = old_cron_job.cloned();
        self.index_volumes(T::CACHED_KIND, &key, volume_index::Change::Remove, now.instant);
        let new = object.clone();
        let old = T::table_mut(self).insert(key.clone(), object);
        self.update_indexes(old.as_ref(), Some(&new));
        self.index_volumes(T::CACHED_KIND, &key, volume_index::Change::Add, now.instant);
        if let Some(scaler) = self.horizontal_pod_autoscalers.get(&key)
            && T::CACHED_KIND == Kind::HorizontalPodAutoscaler
        {
            self.scaling.observe(&key, scaler, now);
        }
        if let (Some(old), Some(new)) = (old_cron_job, self.cron_jobs.get(&key)) {
            self.schedules.observe(&key, &old, new, now.time);
        }
        self.observe_nodes::<T>(&key, old.is_none(), now);
        old
    }

    fn update_indexes<T: Cached>(&mut self, old: Option<&Arc<T>>, new: Option<&Arc<T>>) {
        if let Some(old) = old.and_then(|old| <dyn Any>::downcast_ref(old)) {
            self.pod_index.remove(old);
            if new.is_none() {
                self.pod_index.remember_if_replaced(old);
            }
        }
        if let Some(new) = new.and_then(|new| <dyn Any>::downcast_ref(new)) {
            self.pod_index.add(new);
        }
        if let Some(old) = old.and_then(|old| <dyn Any>::downcast_ref(&**old)) {
            self.ingress_index.change(old, volume_index::Change::Remove);
        }
        if let Some(new) = new.and_then(|new| <dyn Any>::downcast_ref(&**new)) {
            self.ingress_index.change(new, volume_index::Change::Add);
        }
    }

    /// Removes an object and returns it.
    pub fn remove<T: Cached>(&mut self, key: &Key, now: Moment) -> Option<Arc<T>> {
        self.graph.remove(T::CACHED_KIND, key);
        self.index_volumes(T::CACHED_KIND, key, volume_index::Change::Remove, now.instant);
        let old = T::table_mut(self).remove(key);
        self.update_indexes(old.as_ref(), None);
        match T::CACHED_KIND {
            Kind::Node => {
                self.health.node_removed(&key.name, now.instant);
                self.taints.forget(&key.name);
                self.outages.forget(&key.name);
                self.fencing.observe_node(&key.name, None);
                self.failed_pods.forget_node(&key.name);
            }
            Kind::DaemonSet => {
                self.failed_pods.forget_owner(old.as_ref().map_or("", |old| old.uid()));
            }
            _ => {}
        }
        match T::CACHED_KIND {
            Kind::Pod => self.fencing.forget(key),
            Kind::CronJob => self.schedules.forget(key),
            Kind::HorizontalPodAutoscaler => self.scaling.forget(key),
            _ => {}
        }
        old
    }

    /// Inserts or replaces an object of which only metadata is kept.
    pub fn upsert_metadata(&mut self, kind: Kind, key: &Key, metadata: &ObjectMeta) {
        self.unreadable.remove(kind, key);
        self.graph.upsert(kind, key, metadata);
    }

    /// Records an object that cannot be decoded; returns what can be read of its metadata.
    pub fn upsert_unreadable(&mut self, kind: Kind, key: &Key, object: Arc<Value>) -> ObjectMeta {
        let metadata = unreadable::metadata(&object);
        self.graph.upsert(kind, key, &metadata);
        self.unreadable.insert(kind, key, object);
        metadata
    }

    /// Removes an object that could not be decoded; returns its metadata.
    pub fn remove_unreadable(&mut self, kind: Kind, key: &Key, now: Moment) -> Option<ObjectMeta> {
        let object = self.unreadable.remove(kind, key)?;
        self.graph.remove(kind, key);
        if kind == Kind::Node {
            self.health.node_removed(&key.name, now.instant);
        }
        Some(unreadable::metadata(&object))
    }

    /// Updates what is derived about nodes from Leases, Nodes and Pods.
    fn observe_nodes<T: Cached>(&mut self, key: &Key, is_new: bool, now: Moment) {
        match T::CACHED_KIND {
            Kind::Lease => {
                let spec = self.leases.get(key).and_then(|lease| lease.spec.as_ref());
                self.health.renewed(&key.name, spec, now.instant);
            }
            Kind::Node => {
                let node = self.nodes.get(key);
                let heartbeat = node.and_then(|node| health::last_heartbeat(node));
                self.health.heartbeat(&key.name, heartbeat, now.instant);
                let taints = node.map(|node| taints::from_node(node)).unwrap_or_default();
                self.taints.observe(&key.name, taints, now);
                self.fencing.observe_node(&key.name, node.map(Arc::as_ref));
            }
            Kind::Pod => {
                let Some(pod) = self.pods.get(key) else { return };
                self.fencing.observe(key, pod);
                self.failed_pods.observe(pod, now.instant);
                let node = pod.bound_node().filter(|_| is_new);
                if let Some(node) = node.filter(|node| !self.nodes.contains(&Key::new("", *node))) {
                    let node = node.to_owned();
                    self.health.node_missing(&node, now.instant);
                }
            }
            _ => {}
        }
    }

    /// Sets the callback that returns the revision up to which a kind has been observed.
    pub fn set_revision_seen(&mut self, kind: Kind, revision: RevisionSeen) {
        self.revisions_seen.insert(kind, revision);
    }

    /// Forgets a kind that is no longer observed; returns the entries of its objects.
    pub fn forget_kind(&mut self, kind: Kind) -> Vec<Entry> {
        self.revisions_seen.remove(&kind);
        let keys: Vec<Key> = self.graph.by_kind(kind).map(|entry| entry.key.clone()).collect();
        keys.iter().filter_map(|key| self.graph.remove(kind, key)).collect()
    }

    /// The revision up to which everything of a kind has been seen.
    pub fn revision_seen(&self, kind: Kind) -> u64 {
        self.revisions_seen.get(&kind).map_or(0, |revision| revision())
    }

    /// How long a node has been missing. Time before this process became leader is not counted.
    pub fn missing_for(&self, node: &str, now: Instant) -> Duration {
        let since = self.health.missing_since(node).max(self.leading_since);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// How long a claim has been unused on a node. Time before this process became leader is not
    /// counted.
    pub fn unused_for(&self, claim: &Key, node: &str, now: Instant) -> Duration {
        let since = self.volume_index.releases.since(claim, node).max(self.leading_since);
        since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// The objects of a kind that have the owner with this uid.
    pub fn owned<'a, T: Cached>(&'a self, owner: &'a str) -> impl Iterator<Item = &'a Arc<T>> {
        self.graph
            .dependents(owner)
            .filter(|entry| entry.kind == T::CACHED_KIND)
            .filter_map(|entry| T::table(self).get(&entry.key))
    }
}
