//! Moves the volumes that have the annotation [`MOVE`](kontiki_transfer::state::MOVE).
//!
//! Volumes that share a pod form a group, and only one group at a time moves off a node. A new
//! leader can therefore treat all of a node's moves past `Copying` as one group. [`plan`] finds the
//! group, [`transfer`] copies it, and [`finish`] completes or aborts the move.

mod finish;
mod plan;
pub(crate) mod pods;
mod record;
mod transfer;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Result;
use futures::{StreamExt, stream::FuturesUnordered};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::Object;
use kontiki_base::backoff::Backoff;
use kontiki_client::ListOptions;
use kontiki_transfer::{
    File,
    state::{Move, Phase},
};
use tokio::{sync::Notify, time::Instant};

use self::{
    plan::{MoveRejected, Step},
    record::Moving,
};
use crate::{context::Context, progress::Publisher};

/// How long attempts may fail before a move is given up.
const FAILING_MAX: Duration = Duration::from_secs(120);
/// Like [`FAILING_MAX`], but for when pods are stopped. It is shorter, because the pods have
/// already waited about a minute by the time a silent node makes an attempt fail.
const FAILING_STOPPED_MAX: Duration = Duration::from_secs(60);
/// The maximum number of nodes that send volumes at once. All their data passes through this
/// server.
const SOURCES_MAX: usize = 16;

pub(crate) async fn run(cx: Context) {
    let changed = Arc::new(Notify::new());
    let notify = changed.clone();
    cx.volumes.on_change(move |change| {
        if change.new.as_deref().and_then(record::state).is_some() {
            notify.notify_one();
        }
    });
    let mut sources = BTreeSet::new();
    let mut workers = FuturesUnordered::new();
    loop {
        for state in cx.volumes.list().iter().filter_map(|volume| record::state(volume)) {
            if sources.len() < SOURCES_MAX && sources.insert(state.from.clone()) {
                workers.push(Box::pin(work(&cx, state.from)));
            }
        }
        tokio::select! {
            () = changed.notified() => {}
            Some(source) = workers.next() => { sources.remove(&source); }
        }
    }
}

/// Processes the moves off the node `source`, and returns its name when none are left.
async fn work(cx: &Context, source: String) -> String {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    let mut failing_since = None;
    loop {
        match Box::pin(step(cx, &source, &mut failing_since)).await {
            Ok(true) => backoff.reset(),
            Ok(false) => {
                // The cache may still show the finished move. Pause, so that `run` does not restart
                // this worker in a tight loop.
                backoff.wait().await;
                return source;
            }
            Err(error) => backoff.failed(format!("move a volume off {source}"), error).await,
        }
    }
}

/// Runs the next step of the moves off `source`, and returns whether there was any work.
async fn step(cx: &Context, source: &str, failing_since: &mut Option<Instant>) -> Result<bool> {
    let volumes = cx.client.list::<PersistentVolume>(&ListOptions::default()).await?.items;
    let first = plan::first(&volumes, source);
    if first.is_empty() {
        return Ok(false);
    }
    let pods = pods::list_in_namespace(&cx.client, &first).await?;
    let mut group = plan::group(first, &volumes, &pods);
    let step = plan::step(&group);
    let began = Instant::now();
    let outcome = match step {
        Step::Transfer => Box::pin(attempt(cx, &mut group, &volumes)).await,
        Step::Complete => Box::pin(finish::complete(cx, &mut group)).await,
        Step::GiveUp => Box::pin(finish::give_up(cx, &mut group)).await,
    };
    let Err(error) = outcome else {
        *failing_since = None;
        return Ok(true);
    };
    group.retain(|moving| moving.is_recorded);
    for moving in &group {
        Publisher::new(cx, moving.name(), record::ACTIVITY)
            .finish(Some(format!("{error:#}")))
            .await;
    }
    // A long copy is resumed after each failure, as long as no pod waits for it.
    if plan::is_copying(&group) && began.elapsed() > FAILING_MAX {
        *failing_since = None;
    }
    let limit = if plan::is_copying(&group) { FAILING_MAX } else { FAILING_STOPPED_MAX };
    let is_overdue = failing_since.get_or_insert_with(Instant::now).elapsed() > limit
        && !finish::awaits_target(cx, &group).await?;
    if step != Step::Transfer || !(is_overdue || error.is::<MoveRejected>()) {
        return Err(error);
    }
    for moving in &mut group {
        moving.write(&cx.client, Move { cancel: true, ..moving.state.clone() }, None).await?;
    }
    Ok(true)
}

async fn attempt(cx: &Context, group: &mut [Moving], volumes: &[PersistentVolume]) -> Result<()> {
    if plan::is_copying(group) {
        let nodes = cx.client.list::<Node>(&ListOptions::default()).await?.items;
        let pods = pods::list_using_group(&cx.client, group).await?;
        let to = plan::target(group, &pods, &nodes, volumes)?.name();
        pods::check(&cx.client, group, &pods).await?;
        for moving in group.iter_mut() {
            for file in
                [File::Image(moving.name().to_owned()), File::Moved(moving.name().to_owned())]
            {
                let path = file.path().unwrap_or_default();
                if transfer::exists(cx, to, file).await? {
                    let remedy = "move it out of its directory of local volumes, and keep it. After \
                                  a restore it may be the newest data; see \"Recover the volumes \
                                  of a node\" in the manual";
                    return Err(
                        MoveRejected(format!("node {to} has the file {path}: {remedy}")).into()
                    );
                }
            }
            moving
                .write(&cx.client, Move { to: to.to_owned(), ..moving.state.clone() }, None)
                .await?;
        }
    }
    if Box::pin(transfer::run(cx, group)).await? {
        for moving in group {
            moving.enter(&cx.client, Phase::Cleaning, None).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
