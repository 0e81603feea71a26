//! Evicts the victims of a preemption.

use std::sync::Arc;

use futures::StreamExt;
use kontiki_api::slim::Pod;
use kontiki_base::{
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::{Client, DeleteOptions, EventType, Patch};
use kontiki_json::json;

use super::{LeaderContext, binder::object_key, reporter};
use crate::pod::PodInfo;

const DELETIONS_MAX: usize = 16;

/// Starts deleting victims. The pod is requeued when they have terminated, not when this task ends.
pub(super) fn start(
    leader: &LeaderContext,
    tasks: &Tasks,
    pod: &Arc<PodInfo>,
    node: &str,
    victims: Vec<Arc<PodInfo>>,
) {
    let victims: Vec<Arc<PodInfo>> = victims.into_iter().filter(|v| !v.deleting).collect();
    for victim in &victims {
        let message = format!("Preempted by pod {} on node {node}", pod.uid);
        let regarding = reporter::regarding(victim);
        leader.events.of(pod).record(regarding, EventType::Normal, "Preempted", &message);
    }
    let pod = pod.clone();
    let (client, over) = (leader.term.client.clone(), leader.term.over.clone());
    tasks.spawn_infallible(TaskKind::logged("preemption"), async move {
        let evictions = futures::stream::iter(victims)
            .for_each_concurrent(DELETIONS_MAX, |victim| evict(&client, &pod, victim));
        tokio::select! { biased;
            () = over.cancelled() => {}
            () = evictions => {}
        }
    });
}

async fn evict(client: &Client, pod: &PodInfo, victim: Arc<PodInfo>) {
    let key = object_key(&victim.key);
    let profile = &pod.scheduler_name;
    let condition = json!({
        "type": "DisruptionTarget",
        "status": "True",
        "reason": "PreemptionByScheduler",
        "message": format!("{profile}: preempting to accommodate a higher priority pod"),
        "lastTransitionTime": reporter::now(),
    });
    let body = json!({
        "metadata": { "uid": &*victim.uid },
        "status": { "conditions": [condition] },
    });
    if let Err(error) = client.patch_status::<Pod>(&key, Patch::Strategic(body)).await {
        tracing::debug!(pod = %victim.key, "cannot set DisruptionTarget on a victim: {}", error_chain(&error));
    }
    let options = DeleteOptions { uid: Some(victim.uid.to_string()), ..DeleteOptions::default() };
    match client.delete::<Pod>(&key, &options).await {
        Ok(_) => {}
        // It was deleted or replaced already.
        Err(error) if error.is_not_found() || error.is_conflict() => {}
        Err(error) => {
            // The pod's next attempt plans a new preemption.
            tracing::debug!(pod = %victim.key, for_pod = %pod.key, "cannot delete a victim: {}", error_chain(&error));
        }
    }
}
