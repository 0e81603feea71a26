//! Adopts matching pods without a controller, and releases pods that no longer match.

use k8s_openapi::api::batch::v1::Job;
use kontiki_api::{Object, selector::labels};

use super::pod::{is_tracked, without_finalizer};
use crate::{
    action::{Action, controller_reference},
    cluster_cache::{CachedPod, ClusterCache, Kind, TRACKING_FINALIZER},
    pods,
};

/// The pods of a Job.
pub(super) struct Claimed<'a> {
    /// Pods that it controls.
    pub pods: Vec<&'a CachedPod>,
    /// The number of its pods that cannot be decoded.
    pub unreadable: usize,
    /// Adoptions and releases.
    pub actions: Vec<Action>,
}

pub(super) fn selects(job: &Job, pod: &CachedPod) -> bool {
    let selector = job.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !labels::is_empty(selector) && labels::matches(selector, &*pod.labels)
    })
}

/// Finds the pods of a Job.
pub(super) fn plan<'a>(cache: &'a ClusterCache, job: &'a Job) -> Claimed<'a> {
    let owned = cache.graph.dependents(job.uid()).filter(|entry| entry.kind == Kind::Pod);
    let unreadable = owned.filter(|entry| cache.unreadable.contains(entry.kind, &entry.key));
    let mut claimed =
        Claimed { pods: Vec::new(), unreadable: unreadable.count(), actions: Vec::new() };
    for pod in cache.owned::<CachedPod>(job.uid()) {
        if !pods::is_controlled_by(&pod.metadata, job.uid()) {
            continue;
        }
        if selects(job, pod) {
            claimed.pods.push(pod);
        } else if !job.is_deleting() {
            claimed.actions.extend(release(job, pod));
        }
    }
    if job.is_deleting() {
        return claimed;
    }
    for key in cache.graph.uncontrolled(Kind::Pod, job.namespace()) {
        let pod = cache.pods.get(key).filter(|pod| !pod.is_deleting() && selects(job, pod));
        claimed.actions.extend(pod.and_then(|pod| adopt(job, pod)));
    }
    claimed
}

fn adopt(job: &Job, pod: &CachedPod) -> Option<Action> {
    let mut adopted = pod.clone();
    adopted.metadata.owner_references.get_or_insert_default().push(controller_reference(job));
    if !is_tracked(pod) {
        adopted.metadata.finalizers.get_or_insert_default().push(TRACKING_FINALIZER.to_owned());
    }
    Action::update(pod, &adopted)
}

fn release(job: &Job, pod: &CachedPod) -> Option<Action> {
    let mut released = without_finalizer(pod);
    let owners = released.metadata.owner_references.get_or_insert_default();
    owners.retain(|owner| owner.uid != job.uid());
    Action::update(pod, &released)
}
