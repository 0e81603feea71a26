//! The status of a Deployment.

use std::time::Duration;

use k8s_openapi::api::apps::v1::{
    Deployment, DeploymentCondition, DeploymentStatus, ReplicaSetStatus,
};
use kontiki_api::Object;

use super::{
    budget::Budget,
    conditions::{Condition, set},
    progress,
    revisions::{REVISION, Revisions},
    rollback,
};
use crate::action::{Action, Context};

/// Updates the status and, in the same request, the revision annotation, which then does not
/// increase the generation.
pub(super) fn plan(
    deployment: &Deployment,
    budget: &Budget,
    revisions: &Revisions<'_>,
    context: Context<'_>,
) -> (Option<Action>, Option<Duration>) {
    let old = deployment.status.clone().unwrap_or_default();
    let mut status = count(deployment, &old, revisions);
    if revisions.collision {
        status.collision_count = Some(old.collision_count.unwrap_or(0).wrapping_add(1));
    }
    let conditions = status.conditions.get_or_insert_default();
    set(conditions, availability(budget, status.available_replicas.unwrap_or(0)), context);
    replica_failure(conditions, revisions, context);
    let recheck = progress::update(deployment, budget, revisions, &old, &mut status, context);
    status.conditions = status.conditions.take().filter(|all| !all.is_empty());
    let mut updated = deployment.clone();
    if let Some(new) = revisions.new.as_ref().filter(|_| !deployment.is_deleting()) {
        let annotations = updated.metadata.annotations.get_or_insert_default();
        annotations.insert(REVISION.to_owned(), new.revision().to_string());
        rollback::remember(deployment, revisions, &status, annotations);
    }
    updated.status = Some(status);
    (Action::update_status_and_annotations(deployment, &updated), recheck)
}

fn count(
    deployment: &Deployment,
    old: &DeploymentStatus,
    revisions: &Revisions<'_>,
) -> DeploymentStatus {
    let statuses = || revisions.all().filter_map(|revision| revision.edited.status.as_ref());
    let replicas: i32 = statuses().map(|status| status.replicas).sum();
    let available: i32 = statuses().filter_map(|status| status.available_replicas).sum();
    let updated = revisions.new.as_ref().map_or(0, |new| new.pods());
    DeploymentStatus {
        observed_generation: deployment.metadata.generation,
        replicas: Some(replicas),
        updated_replicas: Some(updated),
        ready_replicas: Some(statuses().filter_map(|status| status.ready_replicas).sum()),
        available_replicas: Some(available),
        unavailable_replicas: Some((replicas - available).max(0)),
        terminating_replicas: terminating(statuses()),
        collision_count: old.collision_count,
        conditions: old.conditions.clone(),
    }
}

/// The number of pods being deleted; `None` if a ReplicaSet's status lacks `terminatingReplicas`,
/// which releases before 1.35 did not write.
fn terminating<'a>(statuses: impl Iterator<Item = &'a ReplicaSetStatus>) -> Option<i32> {
    let is_observed = |status: &&ReplicaSetStatus| status.observed_generation.unwrap_or(0) > 0;
    let known = |status: &ReplicaSetStatus| status.terminating_replicas;
    statuses.filter(|status| is_observed(status) || known(status).is_some()).map(known).sum()
}

fn availability(budget: &Budget, available: i32) -> Condition {
    let enough = available >= budget.min_available();
    let (status, reason, message) = if enough {
        ("True", "MinimumReplicasAvailable", "Deployment has minimum availability.")
    } else {
        ("False", "MinimumReplicasUnavailable", "Deployment does not have minimum availability.")
    };
    Condition { type_: "Available", status, reason: reason.to_owned(), message: message.to_owned() }
}

/// Copies the condition `ReplicaFailure` of a ReplicaSet to the Deployment.
fn replica_failure(
    conditions: &mut Vec<DeploymentCondition>,
    revisions: &Revisions<'_>,
    context: Context<'_>,
) {
    let failure = revisions.new.iter().chain(&revisions.old).find_map(|revision| {
        let conditions = revision.edited.status.as_ref()?.conditions.as_ref()?;
        conditions.iter().find(|condition| condition.type_ == "ReplicaFailure").cloned()
    });
    match failure {
        None => conditions.retain(|condition| condition.type_ != "ReplicaFailure"),
        Some(failure) => set(
            conditions,
            Condition {
                type_: "ReplicaFailure",
                status: if failure.status == "True" { "True" } else { "False" },
                reason: failure.reason.unwrap_or_default(),
                message: failure.message.unwrap_or_default(),
            },
            context,
        ),
    }
}
