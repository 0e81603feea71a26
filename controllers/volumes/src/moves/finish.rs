//! Completes a move or gives it up. A node's image is removed only after the other node has
//! confirmed that it has an image.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kontiki_api::{
    Object,
    local_volumes::{DIRECTORY_ANNOTATION, SELECTED_NODE},
};
use kontiki_base::{backoff::Backoff, tasks::TaskKind};
use kontiki_client::Patch;
use kontiki_json::json;
use kontiki_transfer::{
    File, Task,
    state::{Move, Phase},
};
use tokio::time::sleep;

use super::{
    pods,
    record::Moving,
    transfer::{exists, length},
};
use crate::{context::Context, objects};

/// How long to wait for the scheduler to see that a volume is back on its source node.
const SETTLE: Duration = Duration::from_secs(1);
const NOT_REMOVED: &str = "the volume has moved, but its old copy is not removed yet";

pub(super) async fn complete(cx: &Context, group: &mut [Moving]) -> Result<()> {
    let client = &cx.client;
    let Move { from, to, .. } = group[0].state.clone();
    for moving in group.iter_mut() {
        moving.enter(client, Phase::Cleaning, None).await?;
    }
    pods::evict_from(client, group, &from).await?;
    for moving in group.iter() {
        if let Some(claim) = objects::claim_of(&moving.volume) {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {SELECTED_NODE: to}}}));
            pods::unless_gone(client.patch::<PersistentVolumeClaim>(&claim, patch).await)?;
        }
    }
    let both_exist = client.find::<Node>("", &from).await?.is_some()
        && client.find::<Node>("", &to).await?.is_some();
    if both_exist {
        // All volumes are examined first, because a repair by hand may bring them back together.
        let mut outcome = Ok(());
        for moving in group.iter_mut() {
            match lacks_data(cx, moving).await {
                Ok(true) => keep_original(cx, moving).await?,
                Ok(false) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome?;
    }
    for moving in group {
        if both_exist {
            clear_source(cx, moving).await?;
        }
        moving.end(client).await?;
        tracing::info!(volume = moving.name(), "moved from node {from} to node {to}");
    }
    Ok(())
}

/// Removes the old copy, unless the target's image was ever missing or short. An administrator then
/// copies it by hand, and a kubelet extends even an incomplete file to its full length.
async fn clear_source(cx: &Context, moving: &mut Moving) -> Result<()> {
    let Move { from, to, keeps_original, .. } = moving.state.clone();
    let name = moving.name().to_owned();
    let old = File::Moved(name.clone());
    if lacks_data(cx, moving).await? {
        keep_original(cx, moving).await?;
        bail!("node {to} has lost the image, or a part of it; node {from} keeps {name}.moved");
    }
    if keeps_original {
        tracing::warn!(
            "node {from} keeps {name}.moved; remove it once you have checked the volume"
        );
        return Ok(());
    }
    cx.nodes.run(&from, Task::Remove(old), &|_| ()).await.map(drop).context(NOT_REMOVED)
}

/// Whether the target's image is missing, or shorter than the old copy.
async fn lacks_data(cx: &Context, moving: &Moving) -> Result<bool> {
    let Move { from, to, .. } = &moving.state;
    let name = moving.name().to_owned();
    let Some(new_length) = length(cx, to, File::Image(name.clone())).await? else {
        return Ok(true);
    };
    match length(cx, from, File::Moved(name)).await {
        Ok(old_length) => Ok(Some(new_length) < old_length),
        // By the time the source answers, a kubelet may have extended the image.
        Err(_) if new_length < objects::image_size(&moving.volume) => Ok(true),
        Err(error) => Err(error.context(NOT_REMOVED)),
    }
}

async fn keep_original(cx: &Context, moving: &mut Moving) -> Result<()> {
    // The field needs the same cluster version as the generation.
    let keeps_original = (cx.generation)().is_some();
    moving.write(&cx.client, Move { keeps_original, ..moving.state.clone() }, None).await
}

pub(super) async fn give_up(cx: &Context, group: &mut [Moving]) -> Result<()> {
    let client = &cx.client;
    let Move { from, to, .. } = group[0].state.clone();
    if may_have_arrived(cx, group).await? {
        for moving in group {
            moving.write(client, Move { cancel: false, ..moving.state.clone() }, None).await?;
        }
        bail!("node {to} may have newer data than node {from}, so the move waits for it");
    }
    for moving in group.iter_mut() {
        if moving.state.phase == Phase::Switching {
            let source = client.find::<Node>("", &from).await?;
            let source = source.unwrap_or_else(|| deleted_source(moving));
            moving.enter(client, Phase::Returning, Some(&source)).await?;
        } else {
            moving.write(client, Move { cancel: true, ..moving.state.clone() }, None).await?;
        }
    }
    let returning: Vec<Moving> =
        group.iter().filter(|moving| moving.state.phase == Phase::Returning).cloned().collect();
    sleep(SETTLE).await;
    pods::delete_waiting(client, &returning, &to).await?;
    unseal(cx, &from, group).await.with_context(|| {
        format!("if node {from} or its copy is lost, stop waiting and run `kontiki volume recover {from}`")
    })?;
    for moving in group {
        let cleared = clear_target(cx, moving).await;
        moving.end(client).await?;
        if let Err(error) = cleared {
            tracing::info!(volume = moving.name(), "a copy may be left on node {to}: {error:#}");
            clear_target_later(cx.clone(), moving.clone());
        }
    }
    Ok(())
}

async fn unseal(cx: &Context, from: &str, group: &mut [Moving]) -> Result<()> {
    for moving in group.iter_mut().filter(|moving| moving.state.phase == Phase::Returning) {
        let volume = moving.name().to_owned();
        if !exists(cx, from, File::Moved(volume.clone())).await?
            && !exists(cx, from, File::Image(volume)).await?
        {
            // Only a copy by hand can help now, and it may be incomplete.
            keep_original(cx, moving).await?;
        }
    }
    for moving in group.iter().filter(|moving| moving.state.phase == Phase::Returning) {
        cx.nodes.run(from, Task::Unseal { volume: moving.name().to_owned() }, &|_| ()).await?;
    }
    Ok(())
}

/// Whether a move has no time limit, because its target may come back with the newest data.
pub(super) async fn awaits_target(cx: &Context, group: &[Moving]) -> Result<bool> {
    let Some(restored) = group.iter().find(|moving| moving.is_restored(cx)) else {
        return Ok(false);
    };
    let target = cx.client.find::<Node>("", &restored.state.to).await?;
    Ok(target.is_some_and(|node| !objects::is_out_of_service(&node)))
}

/// Whether a restore has brought back a move whose target may have the newest data by now.
async fn may_have_arrived(cx: &Context, group: &[Moving]) -> Result<bool> {
    let Move { from, to, .. } = &group[0].state;
    let can_go_on =
        |moving: &Moving| moving.state.phase == Phase::Switching && !moving.volume.is_deleting();
    if !(group.iter().all(can_go_on) && awaits_target(cx, group).await?) {
        return Ok(false);
    }
    let images: Vec<File> =
        group.iter().map(|moving| File::Image(moving.name().to_owned())).collect();
    for image in &images {
        if !exists(cx, to, image.clone()).await.unwrap_or(true) {
            return Ok(false);
        }
    }
    // An unsealed image shows that the move was given up, so only the source can tell.
    let has_source = cx.client.find::<Node>("", from).await?.is_some();
    for image in images {
        match exists(cx, from, image).await {
            Ok(true) => return Ok(false),
            Err(error) if has_source => {
                return Err(
                    error.context(format!("start node {from}, or delete its Node if it is lost"))
                );
            }
            _ => {}
        }
    }
    Ok(true)
}

/// Returns a placeholder for a Node that is gone, so that `kontiki volume recover` finds the volume
/// under its name.
fn deleted_source(moving: &Moving) -> Node {
    let local = moving.volume.spec.as_ref().and_then(|spec| spec.local.as_ref());
    let directory = local.and_then(|local| local.path.strip_suffix(moving.name())).unwrap_or("/");
    let mut node = Node::default();
    node.metadata.name = Some(moving.state.from.clone());
    node.metadata.annotations =
        Some([(DIRECTORY_ANNOTATION.to_owned(), directory.to_owned())].into());
    node
}

/// Cleans up the target in the background, because a target that is down must not block a move to
/// another node.
fn clear_target_later(cx: Context, moving: Moving) {
    cx.tasks.clone().spawn_infallible(TaskKind::logged("volume leftovers"), async move {
        let clearing = async {
            let mut backoff = Backoff::new(SETTLE, Duration::from_secs(10));
            while clear_if_redundant(&cx, &moving).await.is_err() {
                backoff.wait().await;
            }
        };
        cx.tasks.shutdown().run_until_cancelled(Box::pin(clearing)).await;
    });
}

async fn clear_if_redundant(cx: &Context, moving: &Moving) -> Result<()> {
    let Move { from, to, .. } = &moving.state;
    let target = cx.client.find::<Node>("", to).await?;
    let volume = cx.client.find::<PersistentVolume>("", moving.name()).await?;
    // After another move or a recovery, the target's copy may be the best one.
    let has_stayed = volume.is_some_and(|volume| {
        objects::node_of(&volume) == Some(from.as_str())
            && Moving::read(&volume).is_none_or(|next| next.state.to != *to)
    });
    if target.is_some()
        && has_stayed
        && exists(cx, from, File::Image(moving.name().to_owned())).await?
    {
        clear_target(cx, moving).await?;
    }
    Ok(())
}

async fn clear_target(cx: &Context, moving: &Moving) -> Result<()> {
    let Move { from, to, phase, keeps_original, .. } = &moving.state;
    let name = moving.name().to_owned();
    if to.is_empty() || to == from {
        return Ok(());
    }
    // The incoming file is removed first, so that a session that is still running cannot turn it
    // into an image.
    cx.nodes.run(to, Task::Remove(File::Incoming(name.clone())), &|_| ()).await?;
    // Before the switch, an image on the target is not from this move. Without a generation, it is
    // unknown whether a restore has brought the move back.
    let is_own_copy =
        *phase == Phase::Returning && moving.state.generation.is_some() && !moving.is_restored(cx);
    if is_own_copy && !keeps_original {
        cx.nodes.run(to, Task::Remove(File::Image(name)), &|_| ()).await?;
    }
    Ok(())
}
