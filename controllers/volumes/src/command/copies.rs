//! What the commands share that wait for the copies of a replicated volume.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kontiki_api::{Object, PodReferences};
use kontiki_client::{Client, ListOptions, ObjectKey};
use kontiki_command::session::Session;
use kontiki_replication::{CatchUp, Copies, Move};
use tokio::time::{Instant, sleep};

use crate::moves::pods;

pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// How long the nodes may show no progress.
const SILENCE_MAX: Duration = Duration::from_secs(600);

/// Waits until `awaited` returns nothing, and prints whatever else it returns.
pub(super) async fn wait(
    session: &Session,
    mut volume: PersistentVolume,
    awaited: impl Fn(&PersistentVolume, &Copies<'_>) -> Result<Option<String>>,
) -> Result<PersistentVolume> {
    let mut printed = None;
    let mut deadline = Instant::now() + SILENCE_MAX;
    loop {
        let copies = Copies::of(&volume).context("the volume's record is gone")?;
        let Copies { writer, standby, catch_up, .. } = copies;
        let Some(state) = awaited(&volume, &copies)? else { return Ok(volume) };
        let is_replaced = matches!(Move::read(&volume), Some(Move::Standby(_)));
        ensure!(
            (is_replaced || catch_up != Some(CatchUp::Overdue)) && Instant::now() < deadline,
            "{state}; see the logs of {writer} and {standby}, which go on trying"
        );
        if printed.as_ref() != Some(&state) {
            session.output.note(&state);
            printed = Some(state);
            deadline = Instant::now() + SILENCE_MAX;
        }
        sleep(INTERVAL).await;
        match session.client.get("", volume.name()).await {
            Err(error) if error.is_transient() => {}
            read => volume = read?,
        }
    }
}

/// Returns the pods of a claim that are on a node, and have neither ended nor been deleted.
pub(super) async fn users(client: &Client, claim: &ObjectKey) -> Result<Vec<Pod>> {
    let fields = "status.phase!=Succeeded,status.phase!=Failed,spec.nodeName!=";
    let options = ListOptions::namespace(&claim.namespace).fields(fields);
    let mut pods = client.list::<Pod>(&options).await?.items;
    pods.retain(|pod| {
        let claims = PodReferences::for_volumes(pod).persistent_volume_claims;
        claims.contains(claim.name.as_str()) && !pod.is_deleting()
    });
    Ok(pods)
}

/// Evicts the pods, unless one of them may not be evicted.
pub(super) async fn evict(session: &Session, users: &[Pod], force: bool) -> Result<()> {
    pods::check_evictable(&session.client, users, force).await?;
    evict_checked(session, users).await
}

/// Evicts pods that the caller has found evictable.
pub(super) async fn evict_checked(session: &Session, users: &[Pod]) -> Result<()> {
    for pod in users {
        pods::evict(&session.client, pod, false).await?;
        session.output.line(&format!("pod {} evicted", ObjectKey::from_object(pod)))?;
    }
    Ok(())
}
