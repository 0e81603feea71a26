//! Waits while the node has the only current copy of a replicated volume.

use anyhow::Result;
use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::{Node, PersistentVolume},
    replicated_volumes::{NODE_NAME_MAX, copy_key},
    taints,
};
use kontiki_client::ListOptions;
use kontiki_command::session::Session;
use kontiki_replication::{Copies, Request};
use tokio::time::sleep;

use super::ROUND;

/// Returns when no volume needs the node. Until then, `obstacle` says which one does.
pub(super) async fn wait(
    session: &Session,
    node: &str,
    obstacle: &mut Option<String>,
) -> Result<()> {
    let mut printed = None;
    loop {
        match find_obstacle(session, node).await {
            Ok(found) => *obstacle = found,
            Err(error) if error.is_transient() => *obstacle = Some(error.to_string()),
            Err(error) => return Err(error.into()),
        }
        let Some(reason) = obstacle.as_deref() else { return Ok(()) };
        if printed != *obstacle {
            session.output.note(&format!("waiting for {reason}"));
            printed.clone_from(obstacle);
        }
        sleep(ROUND).await;
    }
}

/// Returns the volumes that have a copy on the node, or a former one as their fallback.
pub(super) async fn list(
    session: &Session,
    node: &str,
) -> Result<Vec<PersistentVolume>, kontiki_client::Error> {
    if node.len() > NODE_NAME_MAX {
        return Ok(Vec::new());
    }
    let options = ListOptions::default().labels(&copy_key(node));
    let mut volumes = session.client.list::<PersistentVolume>(&options).await?.items;
    // The nodes give up the copies of a volume that is being deleted and has no claim.
    volumes.retain(|volume| {
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        !volume.is_deleting() || phase == Some("Bound")
    });
    Ok(volumes)
}

pub(super) async fn find_obstacle(
    session: &Session,
    node: &str,
) -> Result<Option<String>, kontiki_client::Error> {
    let volumes = match list(session, node).await {
        // A drain needs no right to volumes, as in kubectl.
        Err(error) if error.is_forbidden() => return Ok(None),
        listed => listed?,
    };
    for volume in &volumes {
        if let Some(problem) = find_problem(session, volume, node).await? {
            let name = volume.name();
            let obstacle = format!("volume {name}: {problem}; --disable-eviction does not wait");
            return Ok(Some(obstacle));
        }
    }
    Ok(None)
}

async fn find_problem(
    session: &Session,
    volume: &PersistentVolume,
    node: &str,
) -> Result<Option<String>, kontiki_client::Error> {
    let Some(copies) = Copies::of(volume) else {
        return Ok(Some("the record of its copies is damaged".to_owned()));
    };
    if copies.writer == node || copies.risk().is_some() {
        return Ok(copies.problem().filter(|_| copies.needs(node)));
    }
    // The record calls both copies current until this one has taken over.
    let writer = session.client.find::<Node>("", copies.writer).await?;
    let is_lost = writer.is_none_or(|writer| taints::is_unreachable(&writer));
    Ok((is_lost || copies.record.request == Some(Request::Takeover))
        .then(|| format!("the copy on {} may be lost", copies.writer)))
}
