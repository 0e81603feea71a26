//! Deletes finished Jobs after `ttlSecondsAfterFinished`.
//!
//! Only the status counts, whatever controller wrote it.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use kontiki_api::{Object, time::elapsed};
use kontiki_client::Propagation;

use crate::{
    action::{Action, Context, Plan, Target, Write},
    cluster_cache::{Change, ClusterCache, Key},
    controller::{Controller, Keys},
};

/// The controller of finished Jobs.
pub(crate) struct TtlAfterFinished;

impl Controller for TtlAfterFinished {
    fn name(&self) -> &'static str {
        "ttl-after-finished-controller"
    }

    fn queue_name(&self) -> &'static str {
        "ttl_jobs_to_delete"
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::Job(delta) = change {
            keys.extend(delta.new.filter(|job| time_to_live(job).is_some()).map(Key::from_object));
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let limited = cache.jobs.iter().filter(|job| time_to_live(job).is_some());
        keys.extend(limited.map(|job| Key::from_object(&**job)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        plan(cache, key, context.now)
    }
}

/// `spec.ttlSecondsAfterFinished`.
fn time_to_live(job: &Job) -> Option<Duration> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    Some(Duration::from_secs(u64::try_from(seconds).ok()?))
}

/// When the Job completed or failed.
fn finished_at(job: &Job) -> Option<Timestamp> {
    let conditions = job.status.as_ref()?.conditions.as_ref()?;
    let ended = conditions.iter().find(|condition| {
        matches!(condition.type_.as_str(), "Complete" | "Failed") && condition.status == "True"
    })?;
    ended.last_transition_time.as_ref().map(|time| time.0)
}

/// Deletes a finished Job when its time to live has ended.
pub(crate) fn plan(cache: &ClusterCache, key: &Key, now: Timestamp) -> Plan {
    let Some(job) = cache.jobs.get(key) else { return Plan::nothing("it does not exist") };
    if job.is_deleting() {
        return Plan::nothing("it is being deleted");
    }
    let (Some(time_to_live), Some(finished_at)) = (time_to_live(job), finished_at(job)) else {
        return Plan::nothing("it has not finished or has no time to live");
    };
    let mut plan = Plan::default();
    match time_to_live.checked_sub(elapsed(finished_at, now)) {
        Some(remaining) if !remaining.is_zero() => {
            plan.because("its time to live has not ended");
            plan.recheck(remaining);
        }
        _ => plan.then([Action::new(Write::Delete {
            target: Target::from_object(&**job),
            grace_seconds: None,
            propagation: Some(Propagation::Foreground),
        })]),
    }
    plan
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::*;
    use crate::testing::{self, key, now};

    fn check(seconds: i64, condition: &str, status: &str, expected: &Expect) {
        let at = testing::age(30);
        let cache = testing::cache(&format!(
            r#"Job j {{"spec": {{"ttlSecondsAfterFinished": {seconds}}}, "status": {{"conditions": [{{"type": "{condition}", "status": "{status}", "lastTransitionTime": {at}}}]}}}}"#
        ));
        testing::check(&plan(&cache, &key("j"), now()), expected);
    }

    #[test]
    fn finished_jobs_are_deleted_after_their_time_to_live() {
        check(0, "Complete", "True", &expect!["delete Job j Foreground"]);
        check(30, "Failed", "True", &expect!["delete Job j Foreground"]);
        check(
            100,
            "Failed",
            "True",
            &expect![[r#"
                because its time to live has not ended
                recheck after 70 s"#]],
        );
        check(
            0,
            "Complete",
            "False",
            &expect!["because it has not finished or has no time to live"],
        );
        check(
            0,
            "Suspended",
            "True",
            &expect!["because it has not finished or has no time to live"],
        );
    }
}
