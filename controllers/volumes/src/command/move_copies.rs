//! `kontiki volume move` for a replicated volume: the target gets the standby, and then the pods.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kontiki_api::{Object, PodReferences, replicated_volumes::room};
use kontiki_client::{Client, DeleteOptions, ObjectKey, Patch};
use kontiki_command::session::Session;
use kontiki_json::json;
use kontiki_replication::{Copies, Move, Risk, Side};
use tokio::time::{Instant, sleep};

use super::{bound_volume, copies};
use crate::{moves::pods, objects};

/// How long the controllers of evicted pods and the scheduler have to put a new one on a node.
const REPLACEMENT_MAX: Duration = Duration::from_secs(30);

/// Moves the volume to `target`. Without one, it takes back what was asked before.
pub(super) async fn run(
    session: &Session,
    claim: &ObjectKey,
    volume: PersistentVolume,
    target: Option<&str>,
    force: bool,
) -> Result<()> {
    let copies = Copies::of(&volume).context("the volume's record is gone")?;
    ensure!(
        target.is_none() || copies.risk() != Some(Risk::Unknown),
        "claim {claim} cannot move before its copies have met; see `kontiki why pvc/{}`",
        claim.name
    );
    let volume = match target.filter(|target| *target != copies.writer) {
        Some(target) => Box::pin(move_to(session, claim, &volume, target, force)).await?,
        None => Box::pin(cancel(&session.client, claim, &volume)).await?,
    };
    let node = objects::data_node(&volume).unwrap_or_default();
    session.output.line(&format!("claim {claim} is on node {node}"))
}

async fn move_to(
    session: &Session,
    claim: &ObjectKey,
    volume: &PersistentVolume,
    target: &str,
    force: bool,
) -> Result<PersistentVolume> {
    let client = &session.client;
    let users = copies::users(client, claim).await?;
    let siblings = siblings(session, claim, &users).await?;
    let node = client.get::<Node>("", target).await?;
    check_target(&node, &users, siblings.iter().chain([volume]))?;
    pods::check_evictable(client, &users, force).await?;

    let asked = ask(client, volume, Some(Move::Standby(target.to_owned()))).await?;
    let asked = wait_for_copy(session, asked, target).await?;
    // The leader makes them follow, now that this one is ready.
    for sibling in siblings {
        let awaited =
            |volume: &PersistentVolume, copies: &Copies<'_>| Ok(lack(volume, copies, target));
        copies::wait(session, sibling, awaited).await?;
    }
    let asked = wait_for_copy(session, client.get("", asked.name()).await?, target).await?;

    let asked = ask(client, &asked, Some(Move::Writer(target.to_owned()))).await?;
    if let Err(error) = evict_others(session, claim, target, force).await {
        cancel(client, claim, &asked).await?;
        return Err(error);
    }
    let awaited = |volume: &PersistentVolume, copies: &Copies<'_>| {
        if copies.writer == target {
            return Ok(None);
        }
        check_request(volume, &Move::Writer(target.to_owned()))?;
        Ok(Some(format!("waiting for the pods on {} to end", copies.writer)))
    };
    let moved = copies::wait(session, asked, awaited).await?;
    if users.iter().any(|pod| pod.metadata.owner_references.is_some()) {
        wait_for_replacement(session, claim, target).await?;
    }
    Ok(moved)
}

async fn wait_for_copy(
    session: &Session,
    volume: PersistentVolume,
    target: &str,
) -> Result<PersistentVolume> {
    let awaited = |volume: &PersistentVolume, copies: &Copies<'_>| {
        // The leader ends the request if the target has taken over from a lost node.
        if copies.writer != target {
            check_request(volume, &Move::Standby(target.to_owned()))?;
        }
        Ok(lack(volume, copies, target))
    };
    copies::wait(session, volume, awaited).await
}

/// Returns what is missing until pods can use a volume on `target`.
fn lack(volume: &PersistentVolume, copies: &Copies<'_>, target: &str) -> Option<String> {
    let has_no_copy = Side::on_node(volume, target).is_none();
    let problem = copies.problem().filter(|_| copies.writer != target);
    let problem = problem.or_else(|| has_no_copy.then(|| format!("{target} has no copy yet")))?;
    Some(format!("volume {}: {problem}", volume.name()))
}

fn check_request(volume: &PersistentVolume, own: &Move) -> Result<()> {
    match Move::read(volume) {
        Some(Move::Failed(reason)) => bail!("the volume cannot move: {reason}"),
        Some(found) if found == *own => Ok(()),
        _ => bail!("the move was cancelled"),
    }
}

/// Fails if the scheduler has sent the pods elsewhere, where they take the volume back.
async fn wait_for_replacement(session: &Session, claim: &ObjectKey, target: &str) -> Result<()> {
    let deadline = Instant::now() + REPLACEMENT_MAX;
    while Instant::now() < deadline {
        if let Some(pod) = copies::users(&session.client, claim).await?.first() {
            ensure!(
                node_of(pod) == target,
                "claim {claim} returns to node {}, because pod {} did not fit on {target}; make \
                 room there, and run the command again",
                node_of(pod),
                pod.name()
            );
            return Ok(());
        }
        sleep(copies::INTERVAL).await;
    }
    session.output.note("Warning: no new pod has a node yet. It may start at either copy.");
    Ok(())
}

/// Takes the request back. A copy that is being made stays the standby.
async fn cancel(
    client: &Client,
    claim: &ObjectKey,
    volume: &PersistentVolume,
) -> Result<PersistentVolume> {
    let was_switching = matches!(Move::read(volume), Some(Move::Writer(_)));
    let volume = ask(client, volume, None).await?;
    let Some(copies) = Copies::of(&volume).filter(|_| was_switching) else { return Ok(volume) };
    // These have started no container, and would wait as long as another pod uses the writer.
    for pod in copies::users(client, claim).await? {
        if node_of(&pod) == copies.standby {
            let options = DeleteOptions { uid: pod.metadata.uid.clone(), ..Default::default() };
            pods::unless_gone(client.delete::<Pod>(&ObjectKey::from_object(&pod), &options).await)?;
        }
    }
    Ok(volume)
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Returns the other volumes of these pods, which have to move too.
async fn siblings(
    session: &Session,
    claim: &ObjectKey,
    users: &[Pod],
) -> Result<Vec<PersistentVolume>> {
    let mut names = BTreeSet::new();
    for pod in users {
        let claims = PodReferences::for_volumes(pod).persistent_volume_claims;
        names.extend(claims.iter().map(ToString::to_string));
    }
    names.remove(claim.name.as_str());
    let mut volumes = Vec::new();
    for name in names {
        let (_, volume) = bound_volume(session, &name).await?;
        if Copies::of(&volume).is_some() {
            volumes.push(volume);
        } else if objects::node_of(&volume).is_some() {
            bail!("a pod also has the local claim {name}; run `kontiki volume replicate {name}`");
        }
    }
    Ok(volumes)
}

fn check_target<'a>(
    node: &Node,
    users: &[Pod],
    volumes: impl Iterator<Item = &'a PersistentVolume>,
) -> Result<()> {
    let name = node.name();
    objects::check_node(node, &Vec::from_iter(users.iter().filter_map(|pod| pod.spec.clone())))?;
    let room = room(node).with_context(|| format!("node {name} can hold no copy"))?;
    let missing = volumes.filter(|volume| Side::on_node(*volume, name).is_none());
    let needed = missing.map(objects::image_size).fold(0, u64::saturating_add);
    ensure!(
        needed <= room,
        "node {name} has room for {} MiB, and {} MiB have to move",
        room >> 20,
        needed.div_ceil(1 << 20)
    );
    Ok(())
}

async fn evict_others(
    session: &Session,
    claim: &ObjectKey,
    target: &str,
    force: bool,
) -> Result<()> {
    let mut users = copies::users(&session.client, claim).await?;
    users.retain(|pod| node_of(pod) != target);
    copies::evict(session, &users, force).await
}

async fn ask(
    client: &Client,
    volume: &PersistentVolume,
    wanted: Option<Move>,
) -> Result<PersistentVolume> {
    let annotations = json!({(Move::ANNOTATION): wanted.as_ref().map(Move::encode)});
    let patch = json!({"metadata": {"uid": volume.uid(), "annotations": annotations}});
    Ok(client.patch(&ObjectKey::from_object(volume), Patch::Merge(patch)).await?.object)
}
