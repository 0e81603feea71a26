//! Decides how soon a ReplicaSet is planned after a change.

use kontiki_api::Object;

use crate::{
    cluster_cache::{CachedPod, Change, Delta},
    controller::Urgency,
    pods,
};

pub(super) fn of(change: &Change<'_>) -> Urgency {
    match change {
        Change::Pod(delta) => of_pod(delta),
        // Nearly all of these are the controller's own writes of the status.
        Change::ReplicaSet(Delta { old: Some(old), new: Some(new) })
            if old.uid() == new.uid() && old.metadata.generation == new.metadata.generation =>
        {
            Urgency::Minor
        }
        _ => Urgency::Urgent,
    }
}

fn of_pod(delta: &Delta<'_, CachedPod>) -> Urgency {
    let is_available = |pod: &CachedPod| pods::is_active(pod) && pods::is_ready(pod);
    match (delta.old.is_some_and(is_available), delta.new.is_some_and(is_available)) {
        _ if may_need_another_number(delta) => Urgency::Urgent,
        // A rollout must not delete further pods by an outdated count.
        (true, false) => Urgency::Urgent,
        (false, true) => Urgency::Ordinary,
        // Autoscalers and Deployments decide by the number of pods.
        _ if delta.old.is_none() => Urgency::Ordinary,
        _ => Urgency::Minor,
    }
}

/// Returns whether the change can make the controller create, delete, adopt or release a pod.
fn may_need_another_number(delta: &Delta<'_, CachedPod>) -> bool {
    if delta.sides().any(|pod| pod.replacement.is_some()) {
        return true;
    }
    match (delta.old, delta.new) {
        (Some(old), Some(new)) => {
            pods::is_active(old) != pods::is_active(new)
                || old.labels != new.labels
                || old.metadata.owner_references != new.metadata.owner_references
        }
        (None, Some(new)) => pods::controller_of(&new.metadata).is_none(),
        (old, None) => old.is_some_and(pods::is_active),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::cached_pod;

    #[test]
    fn a_missing_pod_is_urgent_and_mere_counting_is_not() {
        for (before, after, expected) in [
            (None, Some("owner=web-a"), Urgency::Ordinary),
            (None, Some(""), Urgency::Urgent),
            (Some("owner=web-a"), Some(""), Urgency::Urgent),
            (Some(""), Some("node=n1"), Urgency::Minor),
            (Some(""), Some("ready"), Urgency::Ordinary),
            (Some("ready"), Some(""), Urgency::Urgent),
            (Some(""), Some("deleting"), Urgency::Urgent),
            (Some(""), Some("phase=Failed"), Urgency::Urgent),
            (Some(""), None, Urgency::Urgent),
            (Some("ready"), Some("ready before-eviction=60"), Urgency::Urgent),
            (Some("deleting after-exit=60"), None, Urgency::Urgent),
            (Some("ready deleting"), None, Urgency::Minor),
        ] {
            let [old, new] = [before, after].map(|attributes| attributes.map(cached_pod));
            let change = Change::Pod(Delta { old: old.as_deref(), new: new.as_deref() });
            assert_eq!(of(&change), expected, "{before:?} {after:?}");
        }
    }
}
