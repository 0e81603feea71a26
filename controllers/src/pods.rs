//! Properties of pods that several controllers use: active, ready, available, controlled by.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::PodCondition,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time},
};
use kontiki_api::time::elapsed;

use crate::cluster_cache::{Cached, CachedPod, ClusterCache, Condition, Key};

/// The pod's phase; empty while it has none.
pub(crate) fn phase(pod: &CachedPod) -> &str {
    pod.status.phase.as_deref().unwrap_or_default()
}

/// Whether all containers have terminated and will not restart.
pub(crate) fn is_terminal(pod: &CachedPod) -> bool {
    pod.is_terminal()
}

/// Whether a pod counts as a replica: neither terminal nor being deleted.
pub(crate) fn is_active(pod: &CachedPod) -> bool {
    !is_terminal(pod) && pod.metadata.deletion_timestamp.is_none()
}

/// A condition of its status.
pub(crate) fn condition<'a>(pod: &'a CachedPod, type_: &str) -> Option<&'a Condition> {
    pod.status.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Whether its Ready condition is true.
pub(crate) fn is_ready(pod: &CachedPod) -> bool {
    condition(pod, "Ready").is_some_and(|condition| condition.status == "True")
}

/// When a ready pod became ready.
pub(crate) fn ready_since(pod: &CachedPod) -> Option<Timestamp> {
    condition(pod, "Ready")
        .filter(|condition| condition.status == "True")
        .and_then(|condition| condition.last_transition_time.as_ref())
        .map(|time| time.0)
}

/// Whether a pod has been ready for `min_ready_seconds`.
pub(crate) fn availability(
    pod: &CachedPod,
    min_ready_seconds: i32,
    now: Timestamp,
) -> Availability {
    if !is_ready(pod) {
        return Availability::NotReady;
    }
    if min_ready_seconds <= 0 {
        return Availability::Available;
    }
    let Some(since) = ready_since(pod) else { return Availability::NotReady };
    let min_ready = Duration::from_secs(u64::from(min_ready_seconds.unsigned_abs()));
    match min_ready.checked_sub(elapsed(since, now)) {
        Some(remaining) if !remaining.is_zero() => Availability::In(remaining),
        _ => Availability::Available,
    }
}

/// Whether a pod counts as available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    NotReady,
    /// It is ready, and becomes available after this time.
    In(Duration),
    Available,
}

/// The reference to the owner that controls an object.
pub(crate) fn controller_of(metadata: &ObjectMeta) -> Option<&OwnerReference> {
    metadata.owner_references.as_ref()?.iter().find(|owner| owner.controller == Some(true))
}

/// Returns the controller of an object, if it is of this kind.
pub(crate) fn controller<'a, T: Cached>(cache: &'a ClusterCache, of: &ObjectMeta) -> Option<&'a T> {
    let owner = controller_of(of)?;
    let found: &T =
        T::table(cache).get(&Key::new(of.namespace.as_deref()?, owner.name.as_str()))?;
    (found.uid() == owner.uid).then_some(found)
}

/// Whether an object is controlled by the owner with this uid.
pub(crate) fn is_controlled_by(metadata: &ObjectMeta, uid: &str) -> bool {
    controller_of(metadata).is_some_and(|owner| owner.uid == uid)
}

/// The pod with the condition that says why it is deleted, unless it has one.
pub(crate) fn disrupted(pod: &CachedPod, reason: &str, message: &str, now: Timestamp) -> CachedPod {
    const CONDITION: &str = "DisruptionTarget";
    let mut marked = pod.clone();
    let conditions = marked.status.conditions.get_or_insert_default();
    if !conditions.iter().any(|known| known.type_ == CONDITION && known.status == "True") {
        conditions.retain(|known| known.type_ != CONDITION);
        conditions.push(
            PodCondition {
                type_: CONDITION.to_owned(),
                status: "True".to_owned(),
                reason: Some(reason.to_owned()),
                message: Some(message.to_owned()),
                last_transition_time: Some(Time(now)),
                ..PodCondition::default()
            }
            .into(),
        );
    }
    marked
}

/// Converts a pod count to the API's `i32`, saturating.
pub(crate) fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}
