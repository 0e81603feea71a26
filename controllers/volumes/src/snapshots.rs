//! Implements VolumeSnapshots of local volumes. For these volumes it acts as both the CSI driver
//! and upstream's snapshot-controller.

pub(crate) mod api;
mod plan;
#[cfg(test)]
mod tests;

use std::{future::pending, sync::Arc};

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::{Object, local_volumes::PROVISIONER, taints};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{EventRecorder, EventType, Informer, ListOptions, Regarding, Store};
use kontiki_transfer::{File, Outcome, Task};
use tokio::sync::{Notify, Semaphore, oneshot};

use self::{
    api::{CONTENT_FINALIZER, Class, Content, Definition, Snapshot},
    plan::{Cache, Step},
};
use crate::{
    claims::{Claims, SNAPSHOT_GROUP},
    context::Context,
    progress::Publisher,
    workers,
    writes::Write,
};

const SESSIONS_MAX: usize = 4;
const WRITES_MAX: usize = 16;

/// Watches the VolumeSnapshot CRDs, and restarts the controller when the set of served CRDs
/// changes. Never returns.
pub(crate) async fn run(cx: Context) {
    let changed = Arc::new(Notify::new());
    let redefined = Arc::new(Notify::new());
    notify(&cx.volumes, &changed).await;
    let definitions = [Snapshot::RESOURCE, Content::RESOURCE, Class::RESOURCE].map(|resource| {
        let name = format!("metadata.name={resource}.{SNAPSHOT_GROUP}");
        Informer::start::<Definition>(
            cx.client.clone(),
            ListOptions::default().fields(&name),
            &cx.tasks,
        )
    });
    for store in &definitions {
        notify(store, &redefined).await;
    }
    let controller = Controller {
        events: EventRecorder::start(cx.client.clone(), PROVISIONER, "", &cx.tasks),
        copies: Semaphore::new(SESSIONS_MAX),
        removals: Semaphore::new(SESSIONS_MAX),
        writes: Semaphore::new(WRITES_MAX),
        changed,
        cx,
    };
    loop {
        let known = served(&definitions);
        let informers = controller.cx.tasks.child();
        let differs = async {
            while served(&definitions) == known {
                redefined.notified().await;
            }
        };
        tokio::select! { biased;
            () = differs => {}
            () = controller.serve(known, &informers) => {}
        }
        informers.stop().await;
    }
}

fn served(definitions: &[Store<Definition>; 3]) -> [bool; 3] {
    definitions.each_ref().map(|store| store.list().iter().any(|definition| definition.is_served()))
}

/// Notifies `changed` of every change in a store. Returns once the store has synced.
async fn notify<T: Object>(store: &Store<T>, changed: &Arc<Notify>) {
    let changed = changed.clone();
    store.on_change(move |_| changed.notify_one());
    store.synced().await;
}

struct Controller {
    cx: Context,
    events: EventRecorder,
    changed: Arc<Notify>,
    copies: Semaphore,
    /// Limits concurrent removals. They have their own limit, because they pile up while a node is
    /// down.
    removals: Semaphore,
    writes: Semaphore,
}

impl Controller {
    /// Runs the controller even if only some of the CRDs exist, because deleting a CRD waits for
    /// our finalizers.
    async fn serve(&self, [snapshots, contents, classes]: [bool; 3], informers: &Tasks) {
        if !snapshots && !contents {
            return pending().await;
        }
        let cache = Cache {
            snapshots: self.follow(snapshots, informers).await,
            contents: self.follow(contents, informers).await,
            classes: self.follow(classes, informers).await,
            claims: Claims {
                all: self.follow(true, informers).await,
                volumes: self.cx.volumes.clone(),
            },
        };
        workers::run(&self.changed, || cache.plan(), |step| self.execute(step)).await;
    }

    async fn follow<T: Object>(&self, is_served: bool, informers: &Tasks) -> Store<T> {
        let store = Store::new();
        if is_served {
            Informer::fill(&store, self.cx.client.clone(), ListOptions::default(), informers);
            notify(&store, &self.changed).await;
        }
        store
    }

    async fn execute(&self, step: Step) -> Result<()> {
        let write = match step {
            Step::Write(write) => Some(write),
            Step::Refuse(snapshot, why) => {
                self.warn(&*snapshot, "SnapshotContentCreationFailed", &why);
                let current = self.current(&*snapshot).await?;
                current.and_then(|snapshot| {
                    plan::failed(&snapshot, &snapshot.status, &why, Timestamp::now())
                })
            }
            Step::Take(content) => self.take(&content).await?,
            Step::Remove(content) => self.remove(&content).await?,
        };
        if let Some(write) = write {
            let _permit = self.writes.acquire().await?;
            write.send(&self.cx.client).await?;
        }
        Ok(())
    }

    async fn take(&self, content: &Content) -> Result<Option<Write>> {
        let size = self.make_file(content).await;
        let current = self.current(content).await?;
        let Some(content) = current.filter(|content| !content.is_deleting() && !content.is_ready())
        else {
            return Ok(None);
        };
        match size {
            Ok(size) => plan::taken(&content, size, Timestamp::now()).map(Some),
            Err(error) => {
                let why = format!("{error:#}");
                self.warn(&content, "SnapshotCreationFailed", &why);
                Ok(plan::failed(&content, &content.status, &why, Timestamp::now()))
            }
        }
    }

    /// Creates the file of a VolumeSnapshotContent, or looks up a pre-provisioned file. Returns its
    /// size.
    async fn make_file(&self, content: &Content) -> Result<u64> {
        let (node, name) = content.file()?;
        let _permit = self.copies.acquire().await?;
        let outcome = if let Some((_, volume)) = content.volume() {
            self.copy(node, volume, name).await??
        } else {
            self.cx.nodes.run(node, Task::Inspect(File::Snapshot(name.to_owned())), &|_| {}).await?
        };
        outcome.size.with_context(|| format!("the node {node} has no file snapshots/{name}.img"))
    }

    /// Copies a volume to a volume snapshot file. The copy runs in its own task, so that the
    /// progress annotation is removed even if the receiver is dropped.
    fn copy(&self, node: &str, volume: &str, name: &str) -> oneshot::Receiver<Result<Outcome>> {
        let task = Task::Snapshot { volume: volume.to_owned(), name: name.to_owned() };
        let publisher = Publisher::new(&self.cx, volume, "snapshot");
        let nodes = self.cx.nodes.clone();
        let node = node.to_owned();
        let (mut sender, receiver) = oneshot::channel();
        self.cx.tasks.spawn_infallible(TaskKind::logged("volume snapshot"), async move {
            let report = |done| publisher.report(done);
            let outcome = tokio::select! {
                outcome = nodes.run(&node, task, &report) => outcome,
                () = sender.closed() => Ok(Outcome::default()),
            };
            // An error is reported on the VolumeSnapshot instead, because an error on the volume
            // would outlast the VolumeSnapshot.
            publisher.finish(None).await;
            let _ = sender.send(outcome);
        });
        receiver
    }

    async fn remove(&self, content: &Content) -> Result<Option<Write>> {
        let (node, name) = content.file()?;
        let _permit = self.removals.acquire().await?;
        let Some(current) = self.current(content).await? else { return Ok(None) };
        let found = self.cx.client.find::<Node>("", node).await?.filter(|_| !current.is_retained());
        if found.as_ref().is_some_and(taints::is_unreachable) && self.is_replaced(&current).await? {
            let why =
                format!("The snapshot is taken anew, and may leave snapshots/{name}.img on {node}");
            self.warn(content, "SnapshotNodeLost", &why);
        } else if found.is_some() {
            let task = Task::Remove(File::Snapshot(name.to_owned()));
            if let Err(error) = self.cx.nodes.run(node, task, &|_| {}).await {
                let why = format!("{error:#}. If {node} is gone for good, delete its Node");
                self.warn(content, "SnapshotDeleteError", &why);
                return Ok(None);
            }
        }
        Ok(Write::remove_finalizers(&current, &[CONTENT_FINALIZER]))
    }

    /// Returns whether a VolumeSnapshot waits for another content, as after a takeover.
    async fn is_replaced(&self, content: &Content) -> Result<bool> {
        if content.volume().is_none() || content.is_ready() {
            return Ok(false);
        }
        let [namespace, name] = ["namespace", "name"].map(|field| content.reference(field));
        let snapshot = self.cx.client.find::<Snapshot>(namespace, name).await?;
        Ok(snapshot.is_some_and(|found| content.is_bound_to(&found) && !found.is_deleting()))
    }

    /// Fetches the current version of an object, because a retried step still holds the version
    /// that it was planned from.
    async fn current<T: Object>(&self, object: &T) -> Result<Option<T>> {
        let found = self.cx.client.find::<T>(object.namespace(), object.name()).await?;
        Ok(found.filter(|found| found.uid() == object.uid()))
    }

    fn warn<T: Object>(&self, object: &T, reason: &str, message: &str) {
        self.events.record(Regarding::object(object), EventType::Warning, reason, message);
    }
}
