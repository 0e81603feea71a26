//! `--move-volumes`: asks the leader to move the node's local volumes, and waits for that.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use http::Method;
use kontiki_api::{
    local_volumes::{NODE_LABEL, PROVISIONED_BY, PROVISIONER},
    meta,
};
use kontiki_client::client::escape;
use kontiki_command::{
    object::{items, text},
    session::{Accept, Session},
};
use kontiki_json::{Value, json};
use kontiki_transfer::state::{Activity, MOVE, Move, PROGRESS};
use tokio::time::sleep;

use super::requests::Api;

const COLLECTION: &str = "/api/v1/persistentvolumes";
const INTERVAL: Duration = Duration::from_millis(500);
const CONFLICTS_MAX: u32 = 8;

/// Returns the names of the local volumes to move off a node. If `selected` is set, these are the
/// volumes of those pods, and any that are already moving off the node.
pub(super) async fn choose(
    api: &Api<'_>,
    node: &str,
    selected: Option<&[Value]>,
) -> Result<Vec<String>> {
    let uri = format!("{COLLECTION}?labelSelector={}", escape(NODE_LABEL));
    let list = api.0.get(&uri, Accept::Json).await?;
    let pods = api.pods_of_node(node, None).await?;
    let chosen =
        items(&list["items"]).iter().filter(|volume| leaves(volume, node, &pods, selected));
    Ok(chosen.map(|volume| meta::name(volume).to_owned()).collect())
}

fn leaves(volume: &Value, node: &str, pods: &[Value], selected: Option<&[Value]>) -> bool {
    let claim = &volume["spec"]["claimRef"];
    let is_named = |pods: &[Value], name_of: fn(&Value, &Value) -> Option<String>| {
        pods.iter().filter(|pod| meta::namespace(pod) == text(&claim["namespace"])).any(|pod| {
            let mut names = items(&pod["spec"]["volumes"])
                .iter()
                .filter_map(|pod_volume| name_of(pod, pod_volume));
            names.any(|name| name == text(&claim["name"]))
        })
    };
    if let Some(current) = current_move(volume) {
        return current.from == node;
    }
    node_of(volume) == node
        && meta::annotation(volume, PROVISIONED_BY) == Some(PROVISIONER)
        && !meta::is_deleting(volume)
        && !is_named(pods, ephemeral_claim)
        && selected.is_none_or(|pods| is_named(pods, named_claim))
}

/// Returns the name of an ephemeral volume's claim, which is deleted with its pod.
fn ephemeral_claim(pod: &Value, volume: &Value) -> Option<String> {
    volume["ephemeral"]
        .is_object()
        .then(|| format!("{}-{}", meta::name(pod), text(&volume["name"])))
}

fn named_claim(_: &Value, volume: &Value) -> Option<String> {
    volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned)
}

fn node_of(volume: &Value) -> &str {
    text(&volume["metadata"]["labels"][NODE_LABEL])
}

fn current_move(volume: &Value) -> Option<Move> {
    serde_json::from_str(meta::annotation(volume, MOVE)?).ok()
}

fn activity(volume: &Value) -> Option<Activity> {
    serde_json::from_str(meta::annotation(volume, PROGRESS)?).ok()
}

/// Moves the volumes one at a time, so that an interrupted drain leaves no further moves queued.
pub(super) async fn move_all(
    session: &Session,
    names: &[String],
    node: &str,
    force: bool,
) -> Result<()> {
    for name in names {
        request(session, name, node, force).await?;
        let Some(volume) = follow(session, name).await? else { continue };
        let error = activity(&volume).and_then(|activity| activity.error);
        let reason = error.as_deref().unwrap_or("the move was cancelled");
        ensure!(
            node_of(&volume) != node,
            "volume {name} stays on the cordoned node {node}: {reason}"
        );
        session.output.line(&format!("volume {name} moved to node {}", node_of(&volume)))?;
    }
    if !names.is_empty() {
        session.output.note(&format!("Snapshots of these volumes stay on node {node}."));
    }
    Ok(())
}

async fn request(session: &Session, name: &str, node: &str, force: bool) -> Result<()> {
    let uri = format!("{COLLECTION}/{name}");
    let wanted = serde_json::to_string(&Move::request(node, "", force))?;
    for _ in 0..CONFLICTS_MAX {
        let found = session.find(&uri).await?;
        let found =
            found.filter(|volume| node_of(volume) == node && current_move(volume).is_none());
        let Some(volume) = found else { return Ok(()) };
        let patch = json!({"metadata": {
            "resourceVersion": meta::text(&volume, "resourceVersion"),
            "annotations": {MOVE: wanted, PROGRESS: null},
        }});
        match session.send(Method::PATCH, &uri, "application/merge-patch+json", &patch).await {
            Err(error) if error.is_conflict() => {}
            sent => return Ok(sent.map(drop)?),
        }
    }
    bail!("volume {name} keeps changing; run the command again")
}

/// Waits for a volume's move to end and prints its progress. Returns the volume, or `None` if it
/// was deleted.
async fn follow(session: &Session, name: &str) -> Result<Option<Value>> {
    let mut printed = String::new();
    loop {
        let line = match session.find(&format!("{COLLECTION}/{name}")).await {
            Ok(Some(volume)) if current_move(&volume).is_some() => {
                activity(&volume).map(|activity| format!("volume {name}: {activity}"))
            }
            Err(error) if error.is_transient() => Some(format!("retrying: {error}")),
            found => return Ok(found?),
        };
        if let Some(line) = line.filter(|line| *line != printed) {
            session.output.note(&line);
            printed = line;
        }
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_volumes_leave_too_but_not_ephemeral_ones() {
        let pods = [json!({"metadata": {"namespace": "n", "name": "db"}, "spec": {"volumes": [
            {"name": "a", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "tmp", "ephemeral": {}},
        ]}})];
        for (claim, node, expected) in [
            ("data", "w1", [true, true]),
            ("unused", "w1", [true, false]),
            ("db-tmp", "w1", [false, false]),
            ("data", "w2", [false, false]),
        ] {
            let volume = json!({
                "metadata": {"labels": {NODE_LABEL: node}, "annotations": {PROVISIONED_BY: PROVISIONER}},
                "spec": {"claimRef": {"namespace": "n", "name": claim}},
            });
            let found =
                [None, Some(&pods[..])].map(|selected| leaves(&volume, "w1", &pods, selected));
            assert_eq!(found, expected, "{claim} on {node}");
        }
    }
}
