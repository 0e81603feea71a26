//! All controllers of one process: informers run always, controllers act while this member leads.

use std::{collections::BTreeSet, sync::Arc};

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Client, EventRecorder, FenceReceiver, Leadership, Term, store::Progress};
use kontiki_heartbeat::{Verdicts, fencing::Examine};
use parking_lot::RwLock;
use tokio::{sync::watch, time::Instant};

use crate::{
    ClusterKeys, Options, builtin,
    cluster_cache::ClusterCache,
    controller::Keys,
    runtime::{
        custom_informers::UsedDefinitions,
        findings,
        history::History,
        informers::{Informers, Stores},
        metrics, verdicts, volume_counts,
        worker::{self, ControllerLoop, Shared},
    },
};

/// The Lease that names the leader.
const LEASE: &str = "kube-controller-manager";

/// All controllers of one process.
pub struct Service {
    options: Options,
    client: Client,
    leadership: FenceReceiver,
    history: Arc<History>,
    used_definitions: UsedDefinitions,
    examine: Option<Examine>,
}

impl Service {
    /// Controllers that write through `client` while `leadership` has a fence.
    pub fn new(options: Options, client: Client, leadership: FenceReceiver) -> Service {
        let history = Arc::default();
        Service { options, client, leadership, history, used_definitions: None, examine: None }
    }

    /// The same controllers, which follow the objects of a CustomResourceDefinition only once it is
    /// among these: each informer costs memory, and most definitions have no objects.
    pub fn following(self, used_definitions: watch::Receiver<BTreeSet<String>>) -> Service {
        Service { used_definitions: Some(used_definitions), ..self }
    }

    /// The same controllers, which replace fenced pods by what `examine` finds.
    pub fn fencing(self, examine: Examine) -> Service {
        Service { examine: Some(examine), ..self }
    }

    /// What the controllers did last; empty while this member does not lead.
    pub fn history(&self) -> Arc<History> {
        self.history.clone()
    }

    /// Runs until the tasks are stopped. Informers start at once, so that the cache is complete when
    /// this member becomes the leader.
    pub async fn run(self, tasks: Tasks) {
        if let Some(name) = self.options.unknown_controller() {
            tracing::warn!("unknown controller {name:?} in --controllers, ignoring it");
        }
        let loops: Vec<Arc<ControllerLoop>> = builtin::controllers(&self.options)
            .into_iter()
            .map(|controller| Arc::new(ControllerLoop::new(controller)))
            .collect();
        let loops = Arc::new(loops);
        let cache = Arc::new(RwLock::new(ClusterCache::default()));
        let mut informers = Informers {
            cache: cache.clone(),
            loops: loops.clone(),
            client: self.client.clone(),
            tasks: tasks.clone(),
            stores: Stores::new(),
            definitions: Arc::default(),
        };
        informers.start(self.used_definitions);
        let (stores, history) = (informers.stores, self.history);
        let shared = Arc::new(Shared { cache, stores, history });
        let rotations = follow_keys(self.options.keys.clone(), loops.clone(), shared.clone());
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(TaskKind::logged("keys of controllers"), async move {
            shutdown.run_until_cancelled(rotations).await;
        });
        metrics::set_leading(false);
        let mut leadership = Leadership::new(self.client, self.leadership, LEASE, &tasks)
            .with_renewals(self.options.renewals);
        loop {
            let stores: Vec<&dyn Progress> = shared.stores.values().map(|store| &**store).collect();
            let Some(term) = leadership.wait_for_leadership(&stores).await else { return };
            metrics::set_leading(true);
            volume_counts::count(Some(&shared.cache));
            let fencing = findings::follow(self.examine.as_ref(), &term, &loops, &shared);
            let verdicts = self.options.verdicts.clone();
            tokio::join!(lead(&term, &loops, &shared, verdicts, &tasks), fencing);
            volume_counts::count(None);
            metrics::set_leading(false);
        }
    }
}

/// Plans the objects that hold the CA bundle again whenever the cluster's keys are rotated.
async fn follow_keys(
    mut keys: watch::Receiver<ClusterKeys>,
    loops: Arc<Vec<Arc<ControllerLoop>>>,
    shared: Arc<Shared>,
) {
    while keys.changed().await.is_ok() {
        for one in loops.iter().filter(|one| one.controller.publishes_ca()) {
            let mut all = Keys::new();
            one.controller.all(&shared.cache.read(), &mut all);
            one.queue.add(all);
        }
    }
}

/// Runs the workers until this member no longer leads.
async fn lead(
    term: &Term,
    loops: &[Arc<ControllerLoop>],
    shared: &Arc<Shared>,
    mut receiver: watch::Receiver<Verdicts>,
    tasks: &Tasks,
) {
    tracing::info!("controllers started, leading under {}", term.fence);
    shared.cache.write().leading_since = Some(Instant::now());
    verdicts::observe(&mut receiver, &shared.cache);
    let workers = tasks.child();
    {
        let cache = shared.cache.read();
        for one in loops {
            one.restart(&cache);
        }
    }
    for one in loops {
        let source = one.controller.event_source();
        let recorder = EventRecorder::start(term.client.clone(), source, "", &workers);
        for _ in 0..one.controller.workers() {
            let work =
                worker::work(one.clone(), shared.clone(), term.client.clone(), recorder.clone());
            let over = term.over.clone();
            workers.spawn_infallible(TaskKind::logged("controller"), async move {
                tokio::select! { biased;
                    () = over.cancelled() => {}
                    () = work => {}
                }
            });
        }
    }
    term.over.run_until_cancelled(verdicts::follow(receiver, loops, &shared.cache)).await;
    for one in loops {
        one.queue.close();
    }
    workers.stop().await;
    shared.history.clear();
    tracing::info!("controllers stopped, no longer leading under {}", term.fence);
}

#[cfg(test)]
mod tests;
