//! Resets the condition `DisruptionTarget` of pods that were not disrupted in time.

use std::time::Duration;

use k8s_openapi::{api::core::v1::PodCondition, apimachinery::pkg::apis::meta::v1::Time};
use kontiki_api::{Object, time::elapsed};

use super::DisruptionController;
use crate::{
    action::{Action, Context, Plan},
    cluster_cache::{CachedPod, Change, ClusterCache, Condition, Key},
    controller::{Controller, Keys},
    pods,
};

/// How long after its announcement a disruption may still happen.
const STALE_AFTER: Duration = Duration::from_secs(120);
const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// The part of the disruption controller whose keys are pods.
pub(crate) struct StalePodDisruption;

impl Controller for StalePodDisruption {
    fn name(&self) -> &'static str {
        DisruptionController.name()
    }

    fn queue_name(&self) -> &'static str {
        "stale_pod_disruption"
    }

    fn event_source(&self) -> &'static str {
        DisruptionController.event_source()
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::Pod(delta) = change {
            keys.extend(
                delta.new.filter(|pod| announced_disruption(pod).is_some()).map(Key::from_object),
            );
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let announced = cache.pods.iter().filter(|pod| announced_disruption(pod).is_some());
        keys.extend(announced.map(|pod| Key::from_object(&**pod)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(pod) = cache.pods.get(key) else { return Plan::nothing("it does not exist") };
        let Some(condition) = announced_disruption(pod) else {
            return Plan::nothing("no disruption is announced");
        };
        let now = context.now;
        let since = condition.last_transition_time.as_ref().map_or(now, |time| time.0);
        let mut plan = Plan::default();
        match STALE_AFTER.checked_sub(elapsed(since, now)) {
            Some(remaining) if !remaining.is_zero() => {
                plan.because("its disruption may still happen");
                plan.recheck(remaining);
            }
            _ => plan.then(reset(pod, now)),
        }
        plan
    }
}

/// The condition of a pod whose disruption was announced and has not happened.
fn announced_disruption(pod: &CachedPod) -> Option<&Condition> {
    let condition = pods::condition(pod, DISRUPTION_TARGET)?;
    let announced = condition.status == "True"
        && condition.reason.as_deref() != Some("TerminationByKubelet")
        && !pod.is_deleting()
        && !pods::is_terminal(pod);
    announced.then_some(condition)
}

fn reset(pod: &CachedPod, now: jiff::Timestamp) -> Option<Action> {
    let mut updated = pod.clone();
    for condition in updated.status.conditions.iter_mut().flatten() {
        if condition.type_ == DISRUPTION_TARGET {
            *condition = PodCondition {
                type_: DISRUPTION_TARGET.to_owned(),
                status: "False".to_owned(),
                last_transition_time: Some(Time(now)),
                ..PodCondition::default()
            }
            .into();
        }
    }
    Action::update_status(pod, &updated)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::testing::{self, context, key};

    #[test]
    fn condition_is_reset_two_minutes_after_the_announcement() {
        let plan = |seconds: i64| {
            let at = testing::age(seconds);
            let pod = format!(
                r#"pod p1 ready {{"status": {{"conditions": [{{"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler", "lastTransitionTime": {at}}}]}}}}"#
            );
            StalePodDisruption.plan(&testing::cache(&pod), &key("p1"), context())
        };
        testing::check(
            &plan(20),
            &expect![[r#"
                because its disruption may still happen
                recheck after 100 s"#]],
        );
        testing::check(
            &plan(120),
            &expect![
                "status Pod p1 {status:{conditions:[{lastTransitionTime:2033-05-18T03:33:20Z status:False type:DisruptionTarget}]}}"
            ],
        );
    }
}
