//! Recognises a status on which nothing in the cluster acts, and which the next one soon replaces.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kontiki_api::Object;

/// Most sandboxes have an address within this time.
const STARTING: Duration = Duration::from_secs(1);
/// Most deleted pods have left their Services and stopped within this time.
const ENDING: Duration = Duration::from_secs(3);

/// Returns how long a status may wait to be written together with the next one.
pub(super) fn patience(pod: &Pod, known: &PodStatus, desired: &PodStatus) -> Duration {
    // An address never waits, because the policies of other nodes need it.
    let has_not_begun =
        |status: &PodStatus| status.phase.as_deref() == Some("Pending") && status.pod_ip.is_none();
    if pod.is_deleting() {
        // A deletion raises the generation.
        if super::patch::difference(&without_generations(known), &without_generations(desired))
            .is_none()
        {
            return ENDING;
        }
    } else if has_not_begun(known) && has_not_begun(desired) {
        return STARTING;
    }
    Duration::ZERO
}

fn without_generations(status: &PodStatus) -> kontiki_json::Value {
    let mut status = PodStatus { observed_generation: None, ..status.clone() };
    for condition in status.conditions.iter_mut().flatten() {
        condition.observed_generation = None;
    }
    super::value(&status)
}
