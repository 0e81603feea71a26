//! Waits for the pods of kubelets that the import has restarted, as it does with k3s.
//!
//! A kubelet that starts reports pods as not ready until it has probed them. The import freezes that
//! status, so these pods would be out of their Services until their node is taken over.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::{
    coordination::v1::Lease,
    core::v1::{Node, Pod},
};
use kontiki_api::Object;
use kontiki_client::{Client, ListOptions, ObjectKey};
use kontiki_command::output::Output;

use crate::{pause, server::takeover::LEASES, steps};

/// A kubelet renews its Lease when it starts, and then every ten seconds.
const RENEWAL_MAX: Duration = Duration::from_secs(20);
/// How long a kubelet takes from its first renewal to its first reports of pods.
const FIRST_REPORTS: Duration = Duration::from_secs(3);
/// How long to wait beyond the time that the slowest probe needs.
const PROBES_MARGIN: Duration = Duration::from_secs(30);
const PROBES_MAX: Duration = Duration::from_secs(600);
/// A pod that has not been ready for longer has another reason.
const RECENT: SignedDuration = SignedDuration::from_mins(3);

/// Returns once the pods of the control nodes are ready again, or names those that are not.
pub(crate) async fn wait(client: &Client) -> Result<()> {
    Output.note("Waiting for the restarted kubelets to probe their pods.");
    let control = ListOptions::default().labels("node-role.kubernetes.io/control-plane");
    let nodes = &client.list::<Node>(&control).await?.items;
    let before = &leases(client, nodes).await?;
    // A node that is off renews nothing.
    let _ = steps::until(RENEWAL_MAX, "a kubelet is silent", || async {
        let now = leases(client, nodes).await?;
        let has_renewed = |(node, lease): (&String, &Lease)| {
            before.get(node) != Some(lease) && !pause::lease::is_kept(lease)
        };
        ensure!(now.iter().all(has_renewed));
        Ok(())
    })
    .await;
    tokio::time::sleep(FIRST_REPORTS).await;
    let start = Timestamp::now();
    let slowest = unready(client, nodes, start).await?.iter().map(time_to_probe).max();
    let limit = PROBES_MAX.min(slowest.unwrap_or_default() + PROBES_MARGIN);
    let failure = "these pods stay out of their Services, so take their nodes over first";
    let recovered = steps::until(limit, failure, || async {
        let pods = unready(client, nodes, start).await?;
        let names = Vec::from_iter(pods.iter().map(|pod| ObjectKey::from_object(pod).to_string()));
        ensure!(names.is_empty(), "{}", names.join(", "));
        Ok(())
    });
    if let Err(error) = recovered.await {
        Output.note(&format!("Warning: {error:#}."));
    }
    Ok(())
}

async fn unready(client: &Client, nodes: &[Node], start: Timestamp) -> Result<Vec<Pod>> {
    let mut pods = Vec::new();
    for node in nodes {
        let own = ListOptions::default().fields(&format!("spec.nodeName={}", node.name()));
        pods.extend(client.list::<Pod>(&own).await?.items);
    }
    pods.retain(|pod| awaits_probe(pod, start));
    Ok(pods)
}

/// Returns how long the slowest readiness probe of a pod may take to succeed.
fn time_to_probe(pod: &Pod) -> Duration {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let seconds = containers.filter_map(|container| {
        let probe = container.readiness_probe.as_ref()?;
        u64::try_from(probe.period_seconds?.saturating_mul(probe.success_threshold?)).ok()
    });
    Duration::from_secs(seconds.max().unwrap_or_default())
}

async fn leases(client: &Client, nodes: &[Node]) -> Result<BTreeMap<String, Lease>> {
    let mut leases = BTreeMap::new();
    for node in nodes {
        let lease = client.find::<Lease>(LEASES, node.name()).await?;
        leases.extend(lease.map(|lease| (node.name().to_owned(), lease)));
    }
    Ok(leases)
}

/// Whether a pod has lately lost its readiness, although the same containers still run.
fn awaits_probe(pod: &Pod, now: Timestamp) -> bool {
    let Some(status) = pod.status.as_ref().filter(|_| !pod.is_deleting()) else { return false };
    let mut conditions = status.conditions.iter().flatten();
    let unready = conditions.find(|found| found.type_ == "Ready" && found.status == "False");
    let Some(since) = unready.and_then(|found| found.last_transition_time.as_ref()) else {
        return false;
    };
    let containers = status.container_statuses.as_deref().unwrap_or_default();
    let mut starts = containers
        .iter()
        .map(|container| container.state.as_ref()?.running.as_ref()?.started_at.as_ref());
    !containers.is_empty()
        && now.duration_since(since.0) < RECENT
        && starts.all(|start| start.is_some_and(|start| start.0 < since.0))
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn only_a_running_pod_that_has_just_lost_its_readiness_is_waited_for() {
        let at = |minute: u8| format!("2027-01-01T00:{minute:02}:00Z");
        for (ready, since, started, expected) in [
            ("False", 29, Some(1), true),
            ("True", 29, Some(1), false),
            ("False", 2, Some(1), false),
            ("False", 28, Some(29), false),
            ("False", 29, None, false),
        ] {
            let running = started.map(|minute| json!({"startedAt": at(minute)}));
            let container = json!({
                "name": "web", "image": "web", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"running": running},
            });
            let condition =
                json!({"type": "Ready", "status": ready, "lastTransitionTime": at(since)});
            let status = json!({"conditions": [condition], "containerStatuses": [container]});
            let pod = Pod::from_value(json!({"status": status})).unwrap();
            let is_awaited = awaits_probe(&pod, at(30).parse().unwrap());
            assert_eq!(is_awaited, expected, "{ready} since {since}, started at {started:?}");
        }
    }
}
