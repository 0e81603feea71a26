//! Which of the deferred resizes of a node get resources first. Pure.

use std::{cmp::Reverse, time::Instant};

use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::{environment::fields::Allocatable, spec::PodExt};

use crate::{pod::resize::refusal, resources::qos_class};

/// A pod that has resources of the node, and may want others.
#[derive(Clone, Copy)]
pub(super) struct Resizing<'a> {
    pub(super) allocated: &'a Pod,
    pub(super) desired: &'a Pod,
    pub(super) waits_since: Option<Instant>,
}

impl Resizing<'_> {
    /// As in Kubernetes, the priority comes first, then the class Guaranteed, then the longer wait.
    fn rank(self) -> impl Ord {
        let priority = self.desired.pod_spec().priority.unwrap_or(0);
        let is_guaranteed = qos_class(self.desired) == "Guaranteed";
        (Reverse((priority, is_guaranteed)), self.waits_since.is_none(), self.waits_since)
    }
}

/// Returns the `others` as they will be when those have been resized that come before `own` and fit.
/// The workers of all these pods are woken at once, and the quickest must not take the resources.
pub(super) fn after_preceding<'a>(
    own: Resizing<'a>,
    others: &[Resizing<'a>],
    node: &Allocatable,
) -> Vec<&'a Pod> {
    let mut preceding = Vec::from_iter(others.iter().enumerate());
    preceding.retain(|(_, other)| other.waits_since.is_some() && other.rank() < own.rank());
    preceding.sort_by_key(|(_, other)| other.rank());
    let mut pods = Vec::from_iter(others.iter().map(|other| other.allocated));
    for (index, other) in preceding {
        pods[index] = own.allocated;
        let fits = refusal(other.desired, pods.iter().copied(), node).is_none();
        pods[index] = if fits { other.desired } else { other.allocated };
    }
    pods
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kontiki_api::Object;
    use kontiki_json::json;

    use super::*;

    fn pod(cpus: u8, priority: i32, class: &str) -> Pod {
        let container = json!({"name": "c", "resources": {"requests": {"cpu": cpus.to_string()}}});
        let spec = json!({"priority": priority, "containers": [container]});
        Pod::from_value(json!({"spec": spec, "status": {"qosClass": class}})).unwrap()
    }

    #[test]
    fn a_resize_leaves_the_resources_to_one_that_comes_first_and_fits() {
        let node = Allocatable { millicpu: 4000, memory: 0, ephemeral_storage: 0 };
        let start = Instant::now();
        let since = |seconds| Some(start + Duration::from_secs(seconds));
        let small = pod(1, 0, "Burstable");
        let large = pod(3, 0, "Burstable");
        let own = Resizing { allocated: &small, desired: &large, waits_since: since(1) };
        for (case, desired, waits_since, is_first) in [
            ("a higher priority", pod(3, 1, "Burstable"), since(2), true),
            ("a lower priority", pod(3, -1, "Guaranteed"), since(0), false),
            ("guaranteed", pod(3, 0, "Guaranteed"), since(2), true),
            ("an earlier one", pod(3, 0, "Burstable"), since(0), true),
            ("a later one", pod(3, 0, "Burstable"), since(2), false),
            ("too large", pod(4, 1, "Burstable"), since(0), false),
        ] {
            let other = Resizing { allocated: &small, desired: &desired, waits_since };
            let pods = after_preceding(own, &[other], &node);
            assert_eq!(refusal(&large, pods.into_iter(), &node).is_some(), is_first, "{case}");
        }
    }
}
