//! How other controllers have a pod replaced while it still exists.
//!
//! They write the request of a drain, which every release honours and which expires unless it is
//! renewed. A second annotation holds the [`ReplacementCause`]. The cause outlasts a withdrawn
//! request until the surplus pod is gone, because it tells which pod that is.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::{apps::v1::ReplicaSet, core::v1::ReplicationController};
use kontiki_api::{
    Object,
    drain::{ANNOTATION, Order, Replacement},
    quota::{Evaluator, in_scope, parse_list},
};
use kontiki_json::{Value, json};
use kontiki_replacement::Obstacle;

use super::{exceeds_quota, new_pod, replicas, replicated::Replicated};
use crate::{
    action::{Action, Plan},
    cluster_cache::{CachedPod, ClusterCache, Key, ReplacementCause},
    pods,
};

/// The lifetime of a request. It is renewed after half of this time.
const REQUEST_LIFETIME: Duration = Duration::from_secs(60);
/// How often a pod with a request is looked at.
pub(crate) const RECHECK: Duration = Duration::from_secs(1);
const CAUSE: &str = ReplacementCause::ANNOTATION;

/// The pods of one ReplicaSet or ReplicationController.
pub(crate) struct Replicas<'a> {
    /// `spec.replicas`.
    pub(crate) desired: usize,
    pub(crate) active: Vec<&'a CachedPod>,
    /// Whether a quota has refused the last pod that was to be created, and would admit it in
    /// place of another.
    exceeds_quota: bool,
}

impl<'a> Replicas<'a> {
    /// Returns the replicas that a pod belongs to, or `None` if its controller takes no requests.
    pub(crate) fn of(cache: &'a ClusterCache, pod: &CachedPod) -> Option<Replicas<'a>> {
        Replicas::of_kind::<ReplicaSet>(cache, pod)
            .or_else(|| Replicas::of_kind::<ReplicationController>(cache, pod))
    }

    fn of_kind<T: Replicated>(cache: &'a ClusterCache, pod: &CachedPod) -> Option<Replicas<'a>> {
        let reference = pods::controller_of(&pod.metadata)?;
        let key = Key::new(pod.namespace(), reference.name.as_str());
        let owner: &T = T::table(cache).get(&key).filter(|owner| owner.uid() == reference.uid)?;
        let owned = cache.owned::<CachedPod>(owner.uid()).map(|pod| &**pod);
        Some(Replicas {
            desired: replicas(owner),
            active: owned.filter(|pod| pods::is_active(pod)).collect(),
            exceeds_quota: exceeds_quota(owner) && !is_quota_overdrawn(cache, owner),
        })
    }

    /// Returns whether a pod is missing for which the deletion of another frees enough quota.
    pub(crate) fn waits_for_quota(&self, now: Timestamp) -> bool {
        self.exceeds_quota && self.active.len() < self.desired_with_surge(now)
    }

    /// Returns the number of pods that the controller aims at, with the requested replacements.
    pub(crate) fn desired_with_surge(&self, now: Timestamp) -> usize {
        let requests = self.active.iter().filter(|pod| is_requested(pod, now)).count();
        self.desired + requests.min(self.desired)
    }
}

/// Returns whether a quota of the owner's pods is below its usage, so that it would refuse a new
/// pod even in place of an old one.
fn is_quota_overdrawn<T: Replicated>(cache: &ClusterCache, owner: &T) -> bool {
    let evaluator = Evaluator { group: "", resource: "pods" };
    let pod = new_pod(owner).to_value();
    let usage = evaluator.usage(&pod, Timestamp::UNIX_EPOCH);
    // Admission may add requests that the template lacks. So all built-in resources count, and so
    // does the quota that has refused a pod, whatever its scope.
    let is_needed =
        |name: &str| usage.contains_key(name) || evaluator.tracks(name) && !name.contains('/');
    let mut quotas = cache.resource_quotas.in_namespace(owner.namespace()).filter(|quota| {
        in_scope(&quota.to_value(), evaluator, &pod) || was_refused_by(owner, quota.name())
    });
    quotas.any(|quota| {
        let used = parse_list(&quota.status()["used"]);
        let limits = parse_list(&quota.status()["hard"]);
        limits.iter().any(|(name, limit)| is_needed(name) && used.get(name) > Some(limit))
    })
}

fn was_refused_by<T: Replicated>(owner: &T, quota: &str) -> bool {
    let refusal = format!("{}: {quota},", Obstacle::Quota.phrase());
    let conditions = owner.status().conditions.unwrap_or_default();
    let mut messages = conditions.into_iter().filter_map(|condition| condition.message);
    messages.any(|message| message.contains(&refusal))
}

/// Returns whether a pod has a request to be replaced first that holds at the given time.
pub(crate) fn is_requested(pod: &CachedPod, at: Timestamp) -> bool {
    pod.replacement.is_some_and(|request| request.asks(Order::BeforeEviction, at))
}

pub(crate) fn is_created_since(pod: &CachedPod, since: Timestamp) -> bool {
    pod.metadata.creation_timestamp.as_ref().is_some_and(|created| created.0 >= since)
}

/// Writes or renews a request. Returns `None` if the pod's request is still fresh.
pub(crate) fn request(pod: &CachedPod, cause: &ReplacementCause, now: Timestamp) -> Option<Action> {
    if pod.replacement_cause.as_deref() == Some(cause)
        && is_requested(pod, now + REQUEST_LIFETIME / 2)
    {
        return None;
    }
    let request = Replacement { order: Order::BeforeEviction, expires: now + REQUEST_LIFETIME };
    Some(annotate(pod, &json!({ANNOTATION: request.to_string(), CAUSE: cause.to_string()})))
}

/// Plans the next step of taking back the request of a pod that has a cause.
pub(crate) fn withdraw(cache: &ClusterCache, pod: &CachedPod, now: Timestamp, plan: &mut Plan) {
    let has_surplus = Replicas::of(cache, pod)
        .is_some_and(|replicas| replicas.active.len() > replicas.desired_with_surge(now));
    if pod.replacement.is_some() {
        plan.then([annotate(pod, &json!({ANNOTATION: null}))]);
    } else if has_surplus {
        plan.recheck(RECHECK);
    } else {
        plan.then([annotate(pod, &json!({CAUSE: null}))]);
    }
}

/// Returns the pods among which surplus ones are chosen. After a withdrawn request these are the
/// new pods, so that a pod that is ready or has data is not deleted in favour of its replacement.
pub(super) fn dispensable<'a>(active: &[&'a CachedPod], now: Timestamp) -> Vec<&'a CachedPod> {
    let staying = active.iter().filter(|pod| {
        (pods::is_ready(pod) || pod.is_kept_for_its_data()) && !is_requested(pod, now)
    });
    let since = staying.filter_map(|pod| Some(pod.replacement_cause.as_ref()?.since)).min();
    let is_new = |pod: &&CachedPod| since.is_some_and(|since| is_created_since(pod, since));
    let new: Vec<&CachedPod> = active.iter().copied().filter(is_new).collect();
    if new.is_empty() { active.to_vec() } else { new }
}

pub(crate) fn annotate<T: Object>(object: &T, annotations: &Value) -> Action {
    Action::patch_object(object, &json!({"annotations": annotations}))
}
