//! Waits while the node has the only current copy of a replicated volume.

use anyhow::Result;
use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::PersistentVolume,
    replicated_volumes::{NODE_NAME_MAX, copy_key},
};
use kontiki_client::ListOptions;
use kontiki_command::{render::printable, session::Session};
use kontiki_replication::Copies;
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

pub(super) async fn find_obstacle(
    session: &Session,
    node: &str,
) -> Result<Option<String>, kontiki_client::Error> {
    if node.len() > NODE_NAME_MAX {
        return Ok(None);
    }
    let options = ListOptions::default().labels(&copy_key(node));
    let volumes = match session.client.list::<PersistentVolume>(&options).await {
        // A drain needs no right to volumes, as in kubectl.
        Err(error) if error.is_forbidden() => return Ok(None),
        listed => listed?.items,
    };
    Ok(volumes.iter().find_map(|volume| {
        let problem = Copies::of(volume).filter(|copies| copies.needs(node))?.problem()?;
        let name = volume.name();
        Some(printable(&format!("volume {name}: {problem}; --disable-eviction does not wait")))
    }))
}
