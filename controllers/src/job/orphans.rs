//! Removes the tracking finalizer from pods that no Job will count.
//!
//! These are pods whose Job is gone or finished, and pods without a controller.

use kontiki_api::Object;

use super::{finish::is_finished, managed_by_other, pod};
use crate::{
    action::{Context, Plan},
    cluster_cache::{CachedPod, Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    pods,
};

/// The controller of pods that Jobs left behind.
pub(crate) struct OrphanPods;

impl Controller for OrphanPods {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn queue_name(&self) -> &'static str {
        "job_orphan_pod"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Job(delta) if delta.new.is_none_or(is_finished) => {
                let uid = delta.latest().map(Object::uid).unwrap_or_default();
                let pods = cache.owned::<CachedPod>(uid).filter(|pod| pod::is_tracked(pod));
                keys.extend(pods.map(|pod| Key::from_object(&**pod)));
            }
            Change::Pod(delta) => {
                let pod = delta.new.filter(|pod| pod::is_tracked(pod) && !has_job(cache, pod));
                keys.extend(pod.map(Key::from_object));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let tracked = cache.pods.iter().filter(|pod| pod::is_tracked(pod) && !has_job(cache, pod));
        keys.extend(tracked.map(|pod| Key::from_object(&**pod)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        plan(cache, key)
    }
}

/// Whether a controller other than this one is responsible for the finalizer: a Job that runs, a
/// Job with another controller, or an owner of another kind.
fn has_job(cache: &ClusterCache, pod: &CachedPod) -> bool {
    let Some(owner) = pods::controller_of(&pod.metadata) else { return false };
    if Kind::from_reference(&owner.api_version, &owner.kind) != Some(Kind::Job) {
        return true;
    }
    let key = Key::new(pod.namespace(), owner.name.as_str());
    let job = cache.jobs.get(&key).filter(|job| job.uid() == owner.uid);
    match job {
        Some(job) => managed_by_other(job).is_some() || !is_finished(job),
        None => cache.unreadable.contains(Kind::Job, &key),
    }
}

/// Removes the finalizer of one pod if no Job will.
pub(super) fn plan(cache: &ClusterCache, key: &Key) -> Plan {
    let Some(pod) = cache.pods.get(key) else { return Plan::nothing("it does not exist") };
    if !pod::is_tracked(pod) {
        return Plan::nothing("it has no finalizer of a Job");
    }
    if has_job(cache, pod) {
        return Plan::nothing("its controller counts it");
    }
    let version = pod.metadata.resource_version.as_deref();
    let revision = version.and_then(|text| text.parse().ok()).unwrap_or(0);
    if cache.revision_seen(Kind::Job) < revision {
        let awaits = vec![(Kind::Job, revision)];
        return Plan { awaits, ..Plan::nothing("the cache may not show its Job yet") };
    }
    let mut plan = Plan::default();
    plan.then(pod::stop_tracking(pod));
    plan
}
