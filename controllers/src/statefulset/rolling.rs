//! Updates pods to the current template: deletes one at a time, from the highest ordinal down to the
//! partition.

use kontiki_api::Object;

use super::{Observed, Rollout, identity, replicas, revision};
use crate::action::Plan;

pub(super) fn plan(observed: &Observed<'_>, rollout: &Rollout<'_>, plan: &mut Plan) {
    for ordinal in observed.updated_ordinals().rev() {
        let Some(pod) = observed.pods.get(&ordinal) else {
            let name = identity::pod_name(observed.set, ordinal);
            return plan.because(format!("the update waits: {name} is missing"));
        };
        let is_leaving = pod.is_deleting() || crate::pods::is_terminal(pod);
        if revision::from_pod(pod) != rollout.update && !is_leaving {
            return plan.then([replicas::delete(observed, pod)]);
        }
        if let Some(obstacle) = observed.obstacle(pod) {
            return plan.because(format!("the update waits: {obstacle}"));
        }
    }
}
