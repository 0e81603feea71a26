//! Binds pods to nodes.

use std::sync::Arc;

use kontiki_api::slim::Pod;
use kontiki_base::errors::error_chain;
use kontiki_client::{Client, Error, ObjectKey, Store};
use kontiki_json::json;

use super::feed::Projected;
use crate::pod::{PodInfo, PodKey};

/// The result of a binding.
#[derive(Debug)]
pub(super) enum BindingOutcome {
    Bound,
    /// The pod was deleted or replaced.
    PodGone,
    /// It was not bound, and can be retried.
    Failed(String),
}

fn rejected(error: &Error) -> BindingOutcome {
    BindingOutcome::Failed(format!("binding rejected: {}", error_chain(error)))
}

/// The client's key for a pod.
pub(super) fn object_key(key: &PodKey) -> ObjectKey {
    ObjectKey::new(&*key.namespace, &*key.name)
}

/// Binds a pod to a node. If the outcome of the request is unknown, it waits until the cache shows
/// it.
pub(super) async fn bind(
    client: &Client,
    pods: &Store<Projected<PodInfo>>,
    pod: &PodInfo,
    node: &Arc<str>,
) -> BindingOutcome {
    let body = json!({
        "apiVersion": "v1",
        "kind": "Binding",
        "metadata": { "name": &*pod.key.name, "namespace": &*pod.key.namespace, "uid": &*pod.uid },
        "target": { "apiVersion": "v1", "kind": "Node", "name": &**node },
    });
    let key = object_key(&pod.key);
    match client.create_subresource::<Pod>(&key, "binding", &body).await {
        Ok(_) => BindingOutcome::Bound,
        Err(error) if error.is_not_found() => BindingOutcome::PodGone,
        Err(error) if error.outcome_unknown() => check_outcome(client, pods, pod, &error).await,
        Err(error) if error.is_conflict() => check_outcome(client, pods, pod, &error).await,
        Err(error) => rejected(&error),
    }
}

/// Waits until the cache is up to date, and reads the outcome from the pod.
async fn check_outcome(
    client: &Client,
    pods: &Store<Projected<PodInfo>>,
    pod: &PodInfo,
    cause: &Error,
) -> BindingOutcome {
    match client.read_index().await {
        Ok(revision) => pods.passed(revision).await,
        Err(error) => return rejected(&error),
    }
    let current = pods.get(&object_key(&pod.key)).map(|seen| seen.value.clone());
    match current {
        Some(current) if current.uid == pod.uid && current.node_name.is_some() => {
            BindingOutcome::Bound
        }
        Some(current) if current.uid == pod.uid => rejected(cause),
        Some(_) | None => BindingOutcome::PodGone,
    }
}
