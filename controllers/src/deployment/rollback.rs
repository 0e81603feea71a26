//! Goes back to the last revision that worked when a rollout fails, for Deployments with the
//! annotation `kontiki.dev/rollback-on-failure: "true"`.
//!
//! A rollout has failed when it made no progress for `progressDeadlineSeconds`. Annotations of the
//! Deployment record the last complete rollout, and the source and target of the last rollback.
//! Neither the source nor the target is rolled back automatically again, so two bad revisions do
//! not alternate, even if a tool applies the bad template again and again.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{Deployment, DeploymentStatus, ReplicaSet};
use kontiki_api::{Object, selector::Selector};
use kontiki_json::Value;

use super::{
    hash,
    progress::{has_completed, has_timed_out},
    revisions::{Revision, Revisions},
};
use crate::{
    action::{Action, Context, EventNote},
    cluster_cache::ClusterCache,
    documents::{Document, Responses},
};

const ENABLED: &str = "kontiki.dev/rollback-on-failure";
/// The ReplicaSet that was last rolled out completely.
pub(super) const ROLLED_OUT: &str = "kontiki.dev/rolled-out";
/// The failed ReplicaSet that the last rollback replaced.
pub(super) const FROM: &str = "kontiki.dev/rolled-back-from";
/// The ReplicaSet that the last rollback restored.
pub(super) const TO: &str = "kontiki.dev/rolled-back-to";
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";
/// Pods named in the Event.
const PODS_MAX: usize = 3;
/// Length of the message of one container in the Event, in bytes.
const MESSAGE_MAX: usize = 200;

fn is_enabled(deployment: &Deployment) -> bool {
    deployment.annotation(ENABLED) == Some("true")
}

/// Whether the rollout of a ReplicaSet has failed and may be rolled back.
fn has_failed(deployment: &Deployment, replica_set: &str) -> bool {
    let is_paused = deployment.spec.as_ref().and_then(|spec| spec.paused).unwrap_or(false);
    let status = deployment.status.as_ref();
    is_enabled(deployment)
        && !is_paused
        && !deployment.is_deleting()
        && status.is_some_and(|status| has_timed_out(status, replica_set))
        && [FROM, TO].iter().all(|name| deployment.annotation(name) != Some(replica_set))
}

/// Records the last completely rolled out ReplicaSet in the Deployment's annotations.
pub(super) fn remember(
    deployment: &Deployment,
    revisions: &Revisions<'_>,
    status: &DeploymentStatus,
    annotations: &mut BTreeMap<String, String>,
) {
    if !is_enabled(deployment) {
        return;
    }
    // Check the previous status too: one update may both enable rollbacks and set a bad template.
    let statuses = [Some(status), deployment.status.as_ref()];
    let completed = statuses.into_iter().flatten().find_map(|status| {
        revisions.all().map(Revision::name).find(|name| has_completed(status, name))
    });
    let Some(completed) = completed else { return };
    if annotations.insert(ROLLED_OUT.to_owned(), completed.to_owned()).as_deref() != Some(completed)
        && annotations.get(TO).is_some_and(|target| target != completed)
    {
        // Another revision has rolled out, so the last rollback no longer blocks further rollbacks.
        annotations.remove(FROM);
        annotations.remove(TO);
    }
}

/// Returns the request for the pods of a failed ReplicaSet, so that the rollback Event can say what
/// is wrong with them.
pub(super) fn document(cache: &ClusterCache, deployment: &Deployment) -> Option<Document> {
    let mut owned = cache.owned::<ReplicaSet>(deployment.uid());
    pods_of(owned.find(|rs| has_failed(deployment, rs.name()))?)
}

fn pods_of(rs: &ReplicaSet) -> Option<Document> {
    let selector = Selector::from_typed(Some(&rs.spec.as_ref()?.selector)).ok()?.to_string();
    let selector: String = form_urlencoded::byte_serialize(selector.as_bytes()).collect();
    let namespace = rs.namespace();
    let uri = format!("/api/v1/namespaces/{namespace}/pods?limit=50&labelSelector={selector}");
    Some(Document { uri, older: None })
}

/// Restores the template of the last revision that was rolled out, if the current one has failed.
pub(super) fn plan(
    deployment: &Deployment,
    revisions: &Revisions<'_>,
    context: Context<'_>,
) -> Option<Action> {
    let failed = revisions.new.as_ref().filter(|new| has_failed(deployment, new.name()))?;
    let name = deployment.annotation(ROLLED_OUT)?;
    let target = revisions.old.iter().find(|old| old.name() == name)?;
    let mut template = target.edited.spec.as_ref()?.template.clone()?;
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(hash::LABEL);
    }
    let mut updated = deployment.clone();
    updated.spec.as_mut()?.template = template;
    let annotations = updated.metadata.annotations.get_or_insert_default();
    annotations.insert(FROM.to_owned(), failed.name().to_owned());
    annotations.insert(TO.to_owned(), target.name().to_owned());
    let cause = target.edited.metadata.annotations.as_ref().and_then(|all| all.get(CHANGE_CAUSE));
    match cause {
        Some(cause) => annotations.insert(CHANGE_CAUSE.to_owned(), cause.clone()),
        None => annotations.remove(CHANGE_CAUSE),
    };
    let message = format!(
        "Rolled back to revision {} (ReplicaSet {name:?}), because revision {} (ReplicaSet {:?}) \
         exceeded its progress deadline: {}",
        target.revision(),
        failed.revision(),
        failed.name(),
        problem(&failed.edited, context.responses)
    );
    let note = EventNote::warning(deployment, "DeploymentRollback", message);
    Action::update(deployment, &updated).map(|action| action.note(note))
}

/// What is wrong with the pods of a ReplicaSet.
fn problem(rs: &ReplicaSet, responses: &Responses) -> String {
    let answer = pods_of(rs).and_then(|document| responses.get(&document.uri));
    let pods = answer.and_then(|answer| answer.document.as_ref().ok()?["items"].as_array());
    let mut problems = pods.into_iter().flatten().filter_map(|pod| {
        let name = pod["metadata"]["name"].as_str()?;
        Some(format!("pod {name}: {}", problem_of_pod(pod)?))
    });
    let named: Vec<String> = problems.by_ref().take(PODS_MAX).collect();
    let more = problems.count();
    match (named.is_empty(), more) {
        (true, _) => failure_of_set(rs),
        (false, 0) => named.join("; "),
        (false, _) => format!("{}; and {more} more pods", named.join("; ")),
    }
}

/// Why a pod is not ready; `None` if it is.
fn problem_of_pod(pod: &Value) -> Option<String> {
    let status = &pod["status"];
    let condition = |type_: &str| {
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        conditions.find(|condition| condition["type"] == type_ && condition["status"] != "True")
    };
    let is_ready = status["phase"] == "Running" && condition("Ready").is_none();
    if is_ready {
        return None;
    }
    let containers = ["initContainerStatuses", "containerStatuses"].into_iter();
    let mut containers = containers.flat_map(|list| status[list].as_array().into_iter().flatten());
    let of_container = containers.find_map(|container| {
        let problem = problem_of_container(container)?;
        Some(format!("container {}: {problem}", container["name"].as_str()?))
    });
    let of_pod = || condition("PodScheduled").map(explain);
    Some(of_container.or_else(of_pod).unwrap_or_else(|| "it is not ready".to_owned()))
}

fn problem_of_container(container: &Value) -> Option<String> {
    let (state, last) = (&container["state"], &container["lastState"]["terminated"]);
    let ended = if last.is_null() { &state["terminated"] } else { last };
    let exit = ended["exitCode"].as_i64().filter(|code| *code != 0);
    let exit = exit.map(|code| format!("exit code {code}"));
    let waiting = &state["waiting"];
    let is_starting =
        matches!(waiting["reason"].as_str(), None | Some("ContainerCreating" | "PodInitializing"));
    match (is_starting, exit) {
        (true, exit) => exit,
        (false, Some(exit)) => Some(format!("{}, {exit}", explain(waiting))),
        (false, None) => Some(explain(waiting)),
    }
}

/// Reason and message of a condition or state.
fn explain(state: &Value) -> String {
    let reason = state["reason"].as_str().unwrap_or_default();
    match state["message"].as_str().filter(|message| !message.is_empty()) {
        Some(message) => {
            format!("{reason} ({})", &message[..message.floor_char_boundary(MESSAGE_MAX)])
        }
        None => reason.to_owned(),
    }
}

/// Why a ReplicaSet has no pods.
fn failure_of_set(rs: &ReplicaSet) -> String {
    let conditions = rs.status.as_ref().and_then(|status| status.conditions.as_ref());
    let mut conditions = conditions.into_iter().flatten();
    let failure = conditions.find(|condition| condition.type_ == "ReplicaFailure");
    let message = failure.and_then(|failure| failure.message.as_deref());
    let available = rs.status.as_ref().and_then(|status| status.available_replicas).unwrap_or(0);
    message.map_or_else(|| format!("{available} of its pods are available"), str::to_owned)
}
