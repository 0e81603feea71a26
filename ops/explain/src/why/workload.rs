//! Why a workload lacks pods, or its rollout does not advance: down the chain of owners to the pods.

use kontiki_api::meta;
use kontiki_command::{
    object::{condition, is_true, selector_text, text},
    render::count,
};
use kontiki_json::Value;

use super::{
    facts::{Facts, JOBS, Kind, PODS, REPLICA_SETS},
    pod,
    report::{Cause, Explanation, name, reason_and_message, reference, through},
};
use crate::denial::Denial;

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or_default()
}

/// The objects that a workload controls.
fn owned<'a>(facts: &'a Facts, kind: Kind, owner: &Value) -> Vec<&'a Value> {
    let selector = selector_text(&owner["spec"]["selector"]).unwrap_or_default();
    let all = facts.list(kind, meta::namespace(owner), &selector).unwrap_or_default();
    let is_owned = |object: &&Value| {
        meta::controller_of(object).is_some_and(|by| by["uid"] == meta::uid(owner))
    };
    all.iter().filter(is_owned).collect()
}

/// Counts the pods that a set's status takes for ready although their nodes are unreachable.
fn lost_pods(facts: &Facts, set: &Value) -> u64 {
    if number(&set["status"]["readyReplicas"]) == 0 && number(&set["status"]["numberReady"]) == 0 {
        return 0;
    }
    let pods = owned(facts, PODS, set).into_iter();
    pods.filter(|pod| !meta::is_deleting(pod) && pod::only_seems_ready(facts, pod)).count() as u64
}

/// Adds the controller's last attempt, and a cause if the rules have found none.
fn unfinished(facts: &Facts, object: &Value, state: String, mut causes: Vec<Cause>) -> Explanation {
    let observed = object["status"]["observedGeneration"].as_i64();
    let is_observed = object["kind"] == "Job" || observed >= Some(meta::generation(object));
    if causes.is_empty() && !is_observed {
        causes.push(Cause::new(
            "its controller has not seen its last change",
            "if that lasts, check that a server runs the controllers (--disable), and run `kontiki doctor`",
        ));
    }
    let queue = match text(&object["kind"]) {
        "ReplicationController" => "replicationmanager".to_owned(),
        kind => kind.to_lowercase(),
    };
    Explanation { controllers: facts.attempts(&queue, object), state, causes }
}

pub(super) fn deployment(facts: &Facts, deployment: &Value) -> Explanation {
    let (spec, status) = (&deployment["spec"], &deployment["status"]);
    let [wanted, all, updated, available] = [
        &spec["replicas"],
        &status["replicas"],
        &status["updatedReplicas"],
        &status["availableReplicas"],
    ]
    .map(number);
    let mut sets = owned(facts, REPLICA_SETS, deployment);
    let available = available.saturating_sub(sets.iter().map(|set| lost_pods(facts, set)).sum());
    let is_current = status["observedGeneration"] == meta::generation(deployment);
    if is_current && [all, updated, available] == [wanted; 3] {
        return Explanation::fine(format!(
            "is rolled out, with {available} of {wanted} replicas available"
        ));
    }
    let revision = |set: &Value| {
        meta::annotation(set, "deployment.kubernetes.io/revision")?.parse::<u64>().ok()
    };
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    sets.retain(|set| {
        number(&set["spec"]["replicas"]) > 0 || spec["strategy"]["type"] == "Recreate"
    });
    let mut causes = Vec::new();
    if spec["paused"] == true {
        causes.push(Cause::new(
            "it is paused",
            format!("kontiki rollout resume {}", reference(deployment)),
        ));
    }
    for set in &sets {
        let is_short = number(&set["status"]["replicas"]) < number(&set["spec"]["replicas"]);
        causes.extend(through(&name(set), pod_causes(facts, set, is_short)));
    }
    if causes.is_empty() && number(&status["readyReplicas"]) > available {
        let message = format!(
            "pods count as available only after minReadySeconds, {}",
            spec["minReadySeconds"]
        );
        causes.push(Cause::new(message, "wait"));
    }
    let mut state = format!("has {available} of {wanted} replicas available and {updated} updated");
    if condition(deployment, "Progressing")
        .is_some_and(|one| one["reason"] == "ProgressDeadlineExceeded")
    {
        state.push_str(", and has exceeded its progress deadline");
    }
    if let Some(cause) = causes.first_mut().filter(|_| all > updated && spec["paused"] != true) {
        cause
            .remedy
            .push_str(&format!("; or go back: kontiki rollout undo {}", reference(deployment)));
    }
    unfinished(facts, deployment, state, causes)
}

/// A ReplicaSet, ReplicationController, StatefulSet or DaemonSet.
pub(super) fn explain_pods(facts: &Facts, set: &Value) -> Explanation {
    let (spec, status) = (&set["spec"], &set["status"]);
    let [wanted, all, ready, updated] = match text(&set["kind"]) {
        "DaemonSet" => [
            "desiredNumberScheduled",
            "currentNumberScheduled",
            "numberReady",
            "updatedNumberScheduled",
        ]
        .map(|field| &status[field]),
        "StatefulSet" => [
            &spec["replicas"],
            &status["replicas"],
            &status["readyReplicas"],
            &status["updatedReplicas"],
        ],
        _ => [&spec["replicas"], &status["replicas"], &status["readyReplicas"], &spec["replicas"]],
    }
    .map(number);
    let ready = ready.saturating_sub(lost_pods(facts, set));
    let mut state = format!("has {ready} of {wanted} pods ready");
    let is_current = status["observedGeneration"] == meta::generation(set);
    if is_current && wanted == 0 && set["kind"] == "DaemonSet" {
        return Explanation::new(
            state,
            vec![Cause::new(
                "no node matches its nodeSelector and affinity without a taint that it does not tolerate",
                "label a node, or add a toleration",
            )],
        );
    }
    if is_current && [all, ready, updated] == [wanted; 3] {
        return Explanation::fine(state);
    }
    let mut causes = pod_causes(facts, set, all < wanted);
    if updated < wanted {
        state.push_str(&format!(" and {updated} updated"));
    }
    let strategy = &spec["updateStrategy"];
    let partition = number(&strategy["rollingUpdate"]["partition"]);
    if updated < all && strategy["type"] == "OnDelete" {
        causes.push(Cause::new(
            "its update strategy is OnDelete",
            "delete the pods that are to be updated",
        ));
    } else if updated < all && partition > 0 {
        let message = format!("pods below its partition {partition} are not updated");
        causes.push(Cause::new(message, "lower spec.updateStrategy.rollingUpdate.partition"));
    }
    unfinished(facts, set, state, causes)
}

/// Why pods of an object are not created, and why the others are not ready.
fn pod_causes(facts: &Facts, owner: &Value, is_short: bool) -> Vec<Cause> {
    let mut causes: Vec<Cause> =
        is_short.then(|| refusal(facts, owner)).flatten().into_iter().collect();
    causes.extend(pod::causes_of_all(facts, &owned(facts, PODS, owner)));
    causes
}

fn refusal(facts: &Facts, owner: &Value) -> Option<Cause> {
    let failure = condition(owner, "ReplicaFailure").or_else(|| {
        let is_creation = |event: &&Value| text(&event["reason"]).ends_with("Create");
        facts.events(owner).into_iter().find(is_creation).filter(|event| event["type"] == "Warning")
    })?;
    let message = text(&failure["message"]).trim_start_matches("Error creating: ");
    let remedy = Denial::from_message(message).remedy();
    Some(Cause::new(format!("pods cannot be created: {message}"), remedy))
}

pub(super) fn job(facts: &Facts, job: &Value) -> Explanation {
    if is_true(job, "Complete") {
        return Explanation::fine("has completed");
    }
    if job["spec"]["suspend"] == true {
        return Explanation::new("does not run", vec![suspended()]);
    }
    let failure = condition(job, "Failed").filter(|_| is_true(job, "Failed"));
    let mut causes = pod_causes(facts, job, failure.is_none());
    if let Some(failure) = failure {
        let remedy = "correct the cause, then delete the Job and create it again";
        causes.push(Cause::new(reason_and_message(failure), remedy));
        return Explanation::new("has failed", causes);
    }
    let [active, succeeded, failed] =
        ["active", "succeeded", "failed"].map(|field| number(&job["status"][field]));
    let active = count(active as usize, "active pod");
    unfinished(facts, job, format!("has {active}; {succeeded} succeeded, {failed} failed"), causes)
}

pub(super) fn cron_job(facts: &Facts, cron_job: &Value) -> Explanation {
    let state = match &cron_job["status"]["lastScheduleTime"] {
        Value::Null => "has not run yet".to_owned(),
        time => format!("last ran {} ago", facts.since(time)),
    };
    let mut causes = Vec::new();
    if cron_job["spec"]["suspend"] == true {
        causes.push(suspended());
    }
    let jobs = owned(facts, JOBS, cron_job).into_iter();
    if let Some(last) = jobs.max_by_key(|job| meta::text(job, "creationTimestamp")) {
        causes.extend(through(&name(last), job(facts, last).causes));
        let is_active = !is_true(last, "Complete") && !is_true(last, "Failed");
        if is_active && cron_job["spec"]["concurrencyPolicy"] == "Forbid" {
            let message =
                format!("no run starts while {} is active (concurrencyPolicy Forbid)", name(last));
            causes.push(Cause::new(message, "wait for that Job, or delete it"));
        }
    }
    let warnings = facts.warnings(cron_job);
    if !warnings.is_empty() {
        let remedy = "correct its schedule, startingDeadlineSeconds or template";
        causes.push(Cause::new("it has Warning events", remedy).with(warnings));
    }
    Explanation { controllers: facts.attempts("cronjob", cron_job), state, causes }
}

fn suspended() -> Cause {
    Cause::new("it is suspended", "set spec.suspend to false")
}
