//! The pods that use a group of moving volumes.

use std::time::Duration;

use anyhow::{Context, Result};
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, time::seconds_or_zero};
use kontiki_client::{Client, DeleteOptions, Error, ListOptions, ObjectKey, client::escape};
use kontiki_json::{Value, json};

use super::{
    plan::{self, MoveRejected},
    record::Moving,
};
use crate::objects;

/// Lists the pods in the group's namespace that have not ended.
pub(super) async fn list_in_namespace(client: &Client, group: &[Moving]) -> Result<Vec<Pod>> {
    list(client, group, "").await
}

pub(super) async fn list_using_group(client: &Client, group: &[Moving]) -> Result<Vec<Pod>> {
    let mut pods = list_in_namespace(client, group).await?;
    pods.retain(|pod| plan::uses_any(pod, group));
    Ok(pods)
}

/// Lists the group's pods on a node that are not being deleted.
async fn on_node(client: &Client, group: &[Moving], node: &str) -> Result<Vec<Pod>> {
    let mut pods = list(client, group, &format!(",spec.nodeName={node}")).await?;
    pods.retain(|pod| !pod.is_deleting() && plan::uses_any(pod, group));
    Ok(pods)
}

async fn list(client: &Client, group: &[Moving], more_fields: &str) -> Result<Vec<Pod>> {
    let claim = group.iter().find_map(|moving| objects::claim_of(&moving.volume));
    let Some(claim) = claim else { return Ok(Vec::new()) };
    let fields = format!("status.phase!=Succeeded,status.phase!=Failed{more_fields}");
    Ok(client.list::<Pod>(&ListOptions::namespace(&claim.namespace).fields(&fields)).await?.items)
}

/// Fails unless each of these pods may be evicted now, and can be replaced on another node.
pub(super) async fn check(client: &Client, group: &[Moving], pods: &[Pod]) -> Result<()> {
    check_evictable(client, pods, group.iter().any(|moving| moving.state.force)).await
}

/// With `force`, pods without a controller pass too.
pub(crate) async fn check_evictable(client: &Client, pods: &[Pod], force: bool) -> Result<()> {
    check_replaceable(client, pods, force, Replacement::OnAnotherNode).await
}

/// Where the pod that replaces an evicted one has to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replacement {
    OnAnotherNode,
    OnTheSameNode,
}

pub(crate) async fn check_replaceable(
    client: &Client,
    pods: &[Pod],
    force: bool,
    replacement: Replacement,
) -> Result<()> {
    for pod in pods {
        if pod.is_deleting() || pod.spec.as_ref().is_none_or(|spec| spec.node_name.is_none()) {
            continue;
        }
        if let Some(reason) = obstacle(client, pod, force, replacement).await? {
            return Err(
                MoveRejected(format!("pod {} {reason}", ObjectKey::from_object(pod))).into()
            );
        }
        evict(client, pod, true).await?;
    }
    Ok(())
}

async fn obstacle(
    client: &Client,
    pod: &Pod,
    force: bool,
    replacement: Replacement,
) -> Result<Option<&'static str>> {
    let owners = pod.metadata.owner_references.as_deref().unwrap_or_default();
    let owner = owners.iter().find(|owner| owner.controller == Some(true));
    let Some(owner) = owner else {
        return Ok((!force).then_some("has no controller (--force deletes it for good)"));
    };
    if replacement == Replacement::OnTheSameNode {
        return Ok(None);
    }
    let (group, resource) = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => ("/apis/apps/v1", "replicasets"),
        ("apps/v1", "StatefulSet") => ("/apis/apps/v1", "statefulsets"),
        ("batch/v1", "Job") => ("/apis/batch/v1", "jobs"),
        ("v1", "ReplicationController") => ("/api/v1", "replicationcontrollers"),
        _ => return Ok(None),
    };
    let uri = format!("{group}/namespaces/{}/{resource}/{}", pod.namespace(), escape(&owner.name));
    let owner: Value = serde_json::from_slice(&client.call(Method::GET, &uri, None).await?.body)?;
    let is_pinned = owner["spec"]["template"]["spec"]["nodeName"].as_str().is_some();
    Ok(is_pinned.then_some("cannot run on another node: remove nodeName from its template"))
}

pub(crate) fn grace_period(pod: &Pod) -> Duration {
    let seconds = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    seconds_or_zero(seconds.unwrap_or(0))
}

pub(super) async fn evict_from(client: &Client, group: &[Moving], node: &str) -> Result<()> {
    for pod in on_node(client, group, node).await? {
        evict(client, &pod, false).await?;
    }
    Ok(())
}

pub(crate) async fn evict(client: &Client, pod: &Pod, is_dry_run: bool) -> Result<()> {
    let key = ObjectKey::from_object(pod);
    let mut eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"namespace": pod.namespace(), "name": pod.name()},
        "deleteOptions": {"preconditions": {"uid": pod.uid()}},
    });
    if is_dry_run {
        eviction["deleteOptions"]["dryRun"] = json!(["All"]);
    }
    unless_gone(client.create_subresource::<Pod>(&key, "eviction", &eviction).await)
        .with_context(|| format!("cannot evict pod {key}"))
}

/// Force-deletes the group's pods on the target of an aborted move. They have started no container,
/// so there is no need to wait for that node, which may be down.
pub(super) async fn delete_waiting(client: &Client, group: &[Moving], node: &str) -> Result<()> {
    let mut pods = list(client, group, &format!(",spec.nodeName={node}")).await?;
    pods.retain(|pod| plan::uses_any(pod, group));
    for pod in pods {
        let uid = Some(pod.uid().to_owned());
        let options = DeleteOptions { uid, grace_period_seconds: Some(0), ..Default::default() };
        unless_gone(client.delete::<Pod>(&ObjectKey::from_object(&pod), &options).await)?;
    }
    Ok(())
}

/// Ignores the error for an object that is gone or has another UID, because such an object needs no
/// change.
pub(crate) fn unless_gone<T>(outcome: Result<T, Error>) -> Result<(), Error> {
    match outcome {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        outcome => outcome.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::ReplicaSet;

    use super::*;
    use crate::fake::Fake;

    #[tokio::test]
    async fn a_node_name_in_the_template_hinders_only_a_change_of_node() {
        let fake = Fake::new();
        fake.set::<ReplicaSet>("db", &json!({"spec": {"template": {"spec": {"nodeName": "n1"}}}}));
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "db", "uid": "db", "controller": true});
        let metadata = json!({"namespace": "shop", "name": "db-a", "ownerReferences": [owner]});
        let pod = Pod::from_value(json!({"metadata": metadata})).unwrap();
        for (replacement, is_hindered) in
            [(Replacement::OnAnotherNode, true), (Replacement::OnTheSameNode, false)]
        {
            let found = obstacle(&fake.client(), &pod, false, replacement).await.unwrap();
            assert_eq!(found.is_some(), is_hindered);
        }
    }
}
