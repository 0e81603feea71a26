//! Keeps the hub in line with the watch caches.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures::future::select_all;
use kontiki_api::Object as _;
use kontiki_apiserver::cache::{
    Caches,
    event::Event,
    interest::Interest,
    object::Object,
    watch_cache::{CacheWatcher, Expired, Snapshot},
};
use kontiki_client::ObjectKey;
use kontiki_feed::wire::Kind;
use kontiki_netproxy::policy::PodInfo;
use kontiki_raft::Revision;
use parking_lot::RwLock;
use tokio::{
    sync::{Notify, watch},
    task::coop::consume_budget,
    time::{MissedTickBehavior, interval},
};

use crate::{hub::Hub, log::Log, peers::Pods};

const RESOURCES: [(Kind, &str, &str); 6] = [
    (Kind::Namespace, "", "namespaces"),
    (Kind::NetworkPolicy, "networking.k8s.io", "networkpolicies"),
    (Kind::Node, "", "nodes"),
    (Kind::Service, "", "services"),
    (Kind::EndpointSlice, "discovery.k8s.io", "endpointslices"),
    (Kind::RootCa, "", "configmaps"),
];
const ROOT_CA: &str = "kube-root-ca.crt";
const TRIM_INTERVAL: Duration = Duration::from_secs(15);
/// How many pods are listed between two updates of the hub.
const PODS_PER_STEP: usize = 128;

/// The hub, shared by the task that updates it and the streams that read it.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) hub: RwLock<Hub>,
    /// Changes when there may be something to send.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) is_behind: watch::Sender<bool>,
    revision: watch::Sender<u64>,
    demand: Notify,
}

impl Shared {
    /// Wakes the hub's update task, and waits until the hub reaches `revision`. The caches must
    /// already have that revision.
    pub(crate) async fn passed(&self, revision: u64) {
        self.demand.notify_one();
        let _ = self.revision.subscribe().wait_for(|reached| *reached >= revision).await;
    }
}

/// The changes of one resource.
struct Changes {
    /// The kind of the objects, or `None` for pods.
    kind: Option<Kind>,
    watcher: CacheWatcher,
    /// Events that are held back until all caches have reached their revision.
    early: VecDeque<Arc<Event>>,
}

impl Changes {
    fn open(
        caches: &Caches,
        kind: Option<Kind>,
        group: &str,
        resource: &str,
    ) -> (Changes, Snapshot) {
        let cache = &caches.builtin(group, resource).cache;
        let snapshot = cache.snapshot(caches.revision());
        let interest = match kind {
            Some(Kind::RootCa) => Interest::Name(ROOT_CA.to_owned()),
            _ => Interest::All,
        };
        (
            Changes {
                kind,
                watcher: cache.watch(interest, snapshot.cursor),
                early: VecDeque::new(),
            },
            snapshot,
        )
    }

    fn take(&mut self) -> Result<(), Expired> {
        let events = self.watcher.take(usize::MAX)?.into_iter();
        self.early.extend(events.filter(|event| is_followed(self.kind, &event.object)));
        Ok(())
    }
}

struct Source<'a> {
    caches: &'a Caches,
    all: Vec<Changes>,
    /// Pods that were listed, and are not in the hub yet.
    listed: Option<(Pods, u64)>,
}

/// Applies changes to the hub until the caches shut down.
pub(crate) async fn follow(caches: &Caches, shared: &Shared) {
    while !caches.stopped().is_cancelled() && caches.wait_for(Revision(1)).await.is_ok() {
        let mut source = Source { caches, all: Vec::new(), listed: None };
        if let Some(Err(_)) = caches.stopped().run_until_cancelled(source.run(shared)).await {
            tracing::debug!("the feed has fallen behind the caches, and starts again");
        }
    }
}

impl Source<'_> {
    async fn run(&mut self, shared: &Shared) -> Result<(), Expired> {
        let mut hub = self.list().await?;
        self.step(&mut hub)?;
        *shared.hub.write() = hub;
        shared.changed.send_replace(());
        let mut trims = interval(TRIM_INTERVAL);
        trims.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.publish(shared)?;
            let needs_pods = shared.hub.read().peers.needs_pods();
            match (needs_pods, self.all.iter().any(|changes| changes.kind.is_none())) {
                (true, false) => {
                    self.list_pods(shared).await?;
                    continue;
                }
                (false, true) => {
                    self.all.retain(|changes| changes.kind.is_some());
                    shared.hub.write().peers.set_pods(None);
                }
                _ => {}
            }
            tokio::select! {
                biased;
                _ = trims.tick() => shared.hub.write().trim(),
                () = self.changed() => {}
                () = shared.demand.notified() => {}
            }
            consume_budget().await;
        }
    }

    /// Advances the shared hub, and wakes the streams if it has new records or sets.
    fn publish(&mut self, shared: &Shared) -> Result<(), Expired> {
        let mut hub = shared.hub.write();
        let head = hub.log.head();
        let has_new_sets = self.listed.is_some();
        self.step(&mut hub)?;
        shared.revision.send_replace(hub.revision);
        if has_new_sets || hub.log.head() != head {
            shared.changed.send_replace(());
        }
        Ok(())
    }

    async fn changed(&self) {
        match self.all.iter().find_map(|changes| changes.early.front()) {
            Some(event) => drop(self.caches.wait_for(event.revision).await),
            None => drop(
                select_all(self.all.iter().map(|changes| Box::pin(changes.watcher.woken()))).await,
            ),
        }
    }

    /// Lists all resources except pods into a new hub. Each is listed at its own revision, so the
    /// hub is consistent only after the next call of `step`.
    async fn list(&mut self) -> Result<Hub, Expired> {
        let opened = RESOURCES.map(|(kind, group, resource)| {
            (kind, Changes::open(self.caches, Some(kind), group, resource))
        });
        let floor =
            opened.iter().map(|(_, (_, snapshot))| snapshot.revision).max().unwrap_or_default();
        let mut hub = Hub::default();
        hub.log = Log::after(floor.0);
        for (kind, (changes, snapshot)) in opened {
            self.all.push(changes);
            for object in snapshot.index.walk("", "") {
                if is_followed(Some(kind), &object) {
                    hub.set(kind, key(&object), Some(&object.json()), floor.0);
                }
                self.keep_up().await?;
            }
        }
        let _ = self.caches.wait_for(floor).await;
        Ok(hub)
    }

    /// Lists the pods for the first policy. Nodes get all other changes meanwhile.
    async fn list_pods(&mut self, shared: &Shared) -> Result<(), Expired> {
        let (mut changes, snapshot) = Changes::open(self.caches, None, "", "pods");
        let mut pods = Pods::default();
        for (count, object) in snapshot.index.walk("", "").enumerate() {
            if let Some(pod) = pod(&object) {
                pods.add(&object.key, &pod, object.revision.0);
            }
            if count % PODS_PER_STEP == 0 {
                changes.take()?;
                self.publish(shared)?;
            }
            consume_budget().await;
        }
        let _ = self.caches.wait_for(snapshot.revision).await;
        // The log has moved on and takes no older records, so the list has to catch up first.
        let revision = self.caches.revision();
        changes.take()?;
        let due = changes.early.partition_point(|event| event.revision <= revision);
        for event in changes.early.drain(..due) {
            let current = (!event.deleted).then_some(&*event.object).and_then(pod);
            pods.set(&event.object.key, current.as_ref(), event.revision.0);
        }
        self.all.push(changes);
        self.listed = Some((pods, revision.0));
        Ok(())
    }

    /// Yields to other tasks during a long list, and collects events before the caches drop them.
    async fn keep_up(&mut self) -> Result<(), Expired> {
        consume_budget().await;
        self.all.iter_mut().try_for_each(Changes::take)
    }

    /// Advances the hub to the caches' revision. On an error, the hub is unchanged.
    fn step(&mut self, hub: &mut Hub) -> Result<(), Expired> {
        // The revision is read first, so that the events collected afterwards cover it.
        let revision = self.caches.revision();
        self.all.iter_mut().try_for_each(Changes::take)?;
        let mut events = Vec::new();
        for Changes { kind, early, .. } in &mut self.all {
            let due = early.partition_point(|event| event.revision <= revision);
            events.extend(early.drain(..due).map(|event| (*kind, event)));
        }
        events.sort_by_key(|(_, event)| event.revision);
        if self.listed.is_some() {
            hub.peers.set_pods(self.listed.take());
        }
        for (kind, event) in events {
            let object = (!event.deleted).then_some(&*event.object);
            let at = event.revision.0;
            match kind {
                Some(kind) => {
                    hub.set(kind, key(&event.object), object.map(Object::json).as_deref(), at)
                }
                None => hub.peers.set_pod(
                    &event.object.key,
                    object.and_then(pod).as_ref(),
                    at,
                    &mut hub.log,
                ),
            }
        }
        hub.revision = revision.0;
        Ok(())
    }
}

fn is_followed(kind: Option<Kind>, object: &Object) -> bool {
    kind != Some(Kind::RootCa) || object.name() == ROOT_CA
}

fn key(object: &Object) -> ObjectKey {
    ObjectKey::new(object.namespace(), object.name())
}

fn pod(object: &Object) -> Option<PodInfo> {
    let has_address = object.field("status.podIP") != Some("");
    has_address.then(|| object.with_json(PodInfo::decode).ok())?
}
