//! `--move-volumes`: asks the leader to give the node's copies of replicated volumes to others.

use anyhow::{Result, bail};
use kontiki_api::{Object, k8s_openapi::api::core::v1::PersistentVolume};
use kontiki_client::{ObjectKey, Patch};
use kontiki_command::session::Session;
use kontiki_json::json;
use kontiki_replication::{Copies, Move, Side};
use tokio::time::sleep;

use super::{ROUND, copies};

/// Moves the copies one at a time, because each volume has only one current copy meanwhile. Until
/// the end, `obstacle` says what is awaited.
pub(super) async fn move_all(
    session: &Session,
    node: &str,
    obstacle: &mut Option<String>,
) -> Result<()> {
    let client = &session.client;
    let annotations = json!({(Move::ANNOTATION): Move::Off(node.to_owned()).encode()});
    let patch = json!({"metadata": {"annotations": annotations}});
    for volume in copies::list(session, node).await? {
        let key = ObjectKey::from_object(&volume);
        match client.patch::<PersistentVolume>(&key, Patch::Merge(patch.clone())).await {
            Err(error) if error.is_not_found() => continue,
            asked => asked?,
        };
        follow(session, volume.name(), node, obstacle).await?;
    }
    Ok(())
}

async fn follow(
    session: &Session,
    name: &str,
    node: &str,
    obstacle: &mut Option<String>,
) -> Result<()> {
    loop {
        sleep(ROUND).await;
        let volume = match session.client.find::<PersistentVolume>("", name).await {
            Err(error) if error.is_transient() => continue,
            found => found?,
        };
        // The volume of an evicted pod's ephemeral claim is deleted.
        let Some(volume) = volume else { return Ok(()) };
        let Some(awaited) = awaited(&volume, node)? else {
            return session.output.line(&format!("volume {name} has no copy on {node} any more"));
        };
        let awaited = format!("volume {name}: {awaited}");
        if obstacle.as_ref() != Some(&awaited) {
            session.output.note(&format!("waiting for {awaited}"));
            *obstacle = Some(awaited);
        }
    }
}

fn awaited(volume: &PersistentVolume, node: &str) -> Result<Option<String>> {
    let problem = Copies::of(volume).and_then(|copies| copies.problem());
    let reason = match Move::read(volume) {
        _ if Side::on_node(volume, node).is_none() => return Ok(problem),
        Some(Move::Off(leaving)) if leaving == node => {
            return Ok(problem
                .or_else(|| Some(format!("its copy leaves {node} once no pod there uses it"))));
        }
        Some(Move::Failed(reason)) => reason,
        _ => "the move was cancelled".to_owned(),
    };
    bail!("volume {} keeps its copy on the cordoned node {node}: {reason}", volume.name())
}
