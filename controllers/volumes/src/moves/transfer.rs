//! One attempt at the phases `Copying` and `Switching` of a group.

use std::{convert::Infallible, time::Duration};

use anyhow::{Result, ensure};
use futures::future::{FutureExt, try_join_all};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_client::ObjectKey;
use kontiki_transfer::{
    File, Progress, Task,
    state::{Move, Phase},
};
use tokio::{
    sync::{Barrier, watch},
    time::{Instant, sleep},
};

use super::{
    plan::{self, MoveRejected},
    pods,
    record::{ACTIVITY, Moving},
};
use crate::{context::Context, nodes::relay_with_pause, objects, progress::Publisher};

/// How long pods wait for a move that makes no progress, in addition to their grace period.
const STALLED_MAX: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

struct Attempt<'a> {
    cx: &'a Context,
    /// A barrier that is passed twice: when all copies are ready, and when the pods have been
    /// evicted.
    barrier: Barrier,
    progressed: watch::Sender<Instant>,
}

/// Transfers a group. Returns `true` once the target has all images, or `false` if the move is
/// cancelled.
pub(super) async fn run(cx: &Context, group: &mut [Moving]) -> Result<bool> {
    let before = group.to_vec();
    let barrier = Barrier::new(group.len() + 1);
    let progressed = watch::Sender::new(Instant::now());
    let attempt = Attempt { cx, barrier, progressed };
    let publishers: Vec<_> =
        before.iter().map(|moving| Publisher::new(cx, moving.name(), ACTIVITY)).collect();
    let outcome = {
        let copies: Vec<_> = before
            .iter()
            .zip(&publishers)
            .map(|(moving, to)| attempt.copy(moving, to).boxed())
            .collect();
        tokio::select! { biased;
            copied = try_join_all(copies) => copied.map(|_| true),
            failed = attempt.switch(group).boxed() => failed.map(|never| match never {}),
            () = cancelled(cx, &before) => Ok(false),
        }
    };
    for publisher in publishers {
        publisher.finish(outcome.as_ref().err().map(|error| format!("{error:#}"))).await;
    }
    outcome
}

pub(super) async fn exists(cx: &Context, node: &str, file: File) -> Result<bool> {
    Ok(length(cx, node, file).await?.is_some())
}

pub(super) async fn length(cx: &Context, node: &str, file: File) -> Result<Option<u64>> {
    Ok(cx.nodes.run(node, Task::Inspect(file), &|_| ()).await?.size)
}

impl Attempt<'_> {
    async fn copy(&self, moving: &Moving, publisher: &Publisher) -> Result<()> {
        let cx = self.cx;
        let Move { from, to, phase, .. } = &moving.state;
        let pause = async {
            self.barrier.wait().await;
            self.barrier.wait().await;
        };
        let volume = moving.name().to_owned();
        if *phase == Phase::Switching && exists(cx, to, File::Image(volume.clone())).await? {
            // After a restore of the store, a move can reappear that had been aborted. The source
            // then has the newer data.
            let is_unsealed = exists(cx, from, File::Image(volume)).await.unwrap_or(false);
            ensure!(
                !is_unsealed,
                MoveRejected(format!("node {from} has newer data than node {to}"))
            );
            pause.await;
            return Ok(());
        }
        let size = objects::image_size(&moving.volume);
        let target = cx.nodes.open(to, Task::Receive { volume: volume.clone(), size }).await?;
        let source = cx.nodes.open(from, Task::MoveOut { volume }).await?;
        let report = |progress: Progress| {
            self.progressed.send_replace(Instant::now());
            publisher.report(progress);
        };
        relay_with_pause(source, target, Some(pause.boxed()), &report).await
    }

    /// Once the copies are ready, places the volumes on the target and keeps pods off the source.
    async fn switch(&self, group: &mut [Moving]) -> Result<Infallible> {
        let client = &self.cx.client;
        let Move { from, to, .. } = group[0].state.clone();
        self.barrier.wait().await;
        let node = client.get::<Node>("", &to).await?;
        let pods = pods::list_using_group(client, group).await?;
        if plan::is_copying(group) {
            // The checks are repeated, because the copy may have taken hours.
            let specs: Vec<_> = pods.iter().filter_map(|pod| pod.spec.clone()).collect();
            objects::check_node(&node, &specs)?;
            pods::check(client, group, &pods).await?;
        }
        for moving in group.iter_mut().filter(|moving| moving.state.phase == Phase::Copying) {
            let generation = (self.cx.generation)();
            let state = Move { phase: Phase::Switching, generation, ..moving.state.clone() };
            moving.write(client, state, Some(&node)).await?;
        }
        pods::evict_from(client, group, &from).await?;
        self.barrier.wait().await;
        self.progressed.send_replace(Instant::now());
        let limit = STALLED_MAX + pods.iter().map(pods::grace_period).max().unwrap_or_default();
        loop {
            sleep(CHECK_INTERVAL).await;
            let stalled = self.progressed.borrow().elapsed();
            ensure!(
                stalled < limit,
                MoveRejected(format!("node {from} has sent nothing for {limit:?}"))
            );
            // The scheduler may have placed a pod before it saw the switch.
            pods::evict_from(client, group, &from).await?;
        }
    }
}

async fn cancelled(cx: &Context, group: &[Moving]) {
    let goes_on = |volume: Option<&PersistentVolume>| {
        volume.and_then(Moving::read).is_some_and(|moving| !moving.is_cancelled())
    };
    loop {
        sleep(CHECK_INTERVAL).await;
        for moving in group {
            // The cache may not show the move yet, so a cancellation is confirmed with the API
            // server.
            if !goes_on(cx.volumes.get(&ObjectKey::new("", moving.name())).as_deref())
                && let Ok(volume) = cx.client.find::<PersistentVolume>("", moving.name()).await
                && !goes_on(volume.as_ref())
            {
                return;
            }
        }
    }
}
