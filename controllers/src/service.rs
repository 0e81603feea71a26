//! All controllers of one process: informers run always, controllers act while this member leads.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use kontiki_base::tasks::{OnDrop, TaskKind, Tasks};
use kontiki_client::{
    Client, EventRecorder, FenceReceiver, Leadership, Term, leadership::LeaseOptions,
    store::Progress,
};
use kontiki_heartbeat::fencing::Examine;
use parking_lot::RwLock;
use tokio::{sync::watch, time::Instant};

use crate::{
    ClusterKeys, Options, builtin,
    cluster_cache::ClusterCache,
    controller::{Controller, Keys},
    job::JobController,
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
/// So many Jobs may wait without being a backlog, as behind a few large ones or a slow webhook.
const WAITING_JOBS_USUAL: usize = 255;

/// All controllers of one process.
pub struct Service {
    options: Options,
    client: Client,
    leadership: FenceReceiver,
    history: Arc<History>,
    used_definitions: UsedDefinitions,
    examine: Option<Examine>,
    job_loop: Arc<RwLock<Weak<ControllerLoop>>>,
}

impl Service {
    /// Controllers that write through `client` while `leadership` has a fence.
    pub fn new(options: Options, client: Client, leadership: FenceReceiver) -> Service {
        let history = Arc::default();
        Service {
            options,
            client,
            leadership,
            history,
            used_definitions: None,
            examine: None,
            job_loop: Arc::default(),
        }
    }

    /// Limits custom resource informers to the CRDs in `used_definitions`. Each informer costs
    /// memory, and most CRDs have no objects.
    pub fn following(self, used_definitions: watch::Receiver<BTreeSet<String>>) -> Service {
        Service { used_definitions: Some(used_definitions), ..self }
    }

    /// Enables the replacement of fenced pods, based on the findings of `examine`.
    pub fn fencing(self, examine: Examine) -> Service {
        Service { examine: Some(examine), ..self }
    }

    /// What the controllers did last; empty while this member does not lead.
    pub fn history(&self) -> Arc<History> {
        self.history.clone()
    }

    /// Returns a function that tells how far this member's controller is behind with a flood of Jobs.
    pub fn job_wait(&self) -> impl Fn() -> Duration + Send + Sync + use<> {
        let job_loop = self.job_loop.clone();
        move || {
            let jobs = job_loop.read().upgrade();
            jobs.map_or(Duration::ZERO, |jobs| jobs.queue.wait_behind(WAITING_JOBS_USUAL))
        }
    }

    /// Runs until the tasks are stopped. Informers start at once, so that the cache is complete when
    /// this member becomes the leader.
    pub async fn run(self, tasks: Tasks) {
        if let Some(name) = self.options.unknown_controller() {
            tracing::warn!("unknown controller {name:?} in --controllers, ignoring it");
        }
        let service = Arc::new(self);
        let start = |attempt: Tasks| {
            let service = service.clone();
            let owner = attempt.clone();
            // The loop runs as a task, which is awaited on stop instead of dropped, so it can wait
            // for the workers of its last term.
            attempt.spawn_infallible(TaskKind::part("terms of controllers"), async move {
                service.follow(owner).await;
            });
            std::future::pending()
        };
        tasks.run_permanent("caches of controllers", start).await;
    }

    /// Builds the cache from scratch, and runs the controllers on it in each term.
    async fn follow(&self, tasks: Tasks) {
        let loops: Vec<Arc<ControllerLoop>> = builtin::controllers(&self.options)
            .into_iter()
            .map(|controller| Arc::new(ControllerLoop::new(controller)))
            .collect();
        let job_loop = loops.iter().find(|one| one.controller.name() == JobController.name());
        *self.job_loop.write() = job_loop.map(Arc::downgrade).unwrap_or_default();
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
        informers.start(self.used_definitions.clone());
        let shared =
            Arc::new(Shared { cache, stores: informers.stores, history: self.history.clone() });
        let rotations = follow_keys(self.options.keys.clone(), loops.clone(), shared.clone());
        tasks.spawn_loop(TaskKind::part("keys of controllers"), rotations);
        metrics::set_leading(false);
        let caches: Vec<&dyn Progress> = shared.stores.values().map(|store| &**store).collect();
        let lease = LeaseOptions { name: LEASE, renewals: self.options.renewals.clone(), caches };
        let terms = Leadership::new("controllers", self.client.clone(), self.leadership.clone())
            .with_lease(lease)
            .each_term(&tasks, |term| self.lead(term, &loops, &shared));
        terms.await;
    }

    /// Runs the controllers' workers for one term. The future is dropped when the term ends.
    async fn lead(&self, term: Term, loops: &[Arc<ControllerLoop>], shared: &Arc<Shared>) {
        tracing::info!("controllers started, leading under {}", term.fence);
        metrics::set_leading(true);
        volume_counts::count(Some(&shared.cache));
        let stopped = loops.to_vec();
        let state = shared.clone();
        let fence = term.fence;
        // Each worker holds this value, so that the clean-up follows the last worker's last
        // attempt.
        let clean_up = Arc::new(OnDrop(move || {
            stopped.iter().for_each(|controller| controller.queue.close());
            state.history.clear();
            state.cache.write().fencing.findings.clear();
            volume_counts::count(None);
            metrics::set_leading(false);
            tracing::info!("controllers stopped, no longer leading under {fence}");
        }));
        shared.cache.write().leading_since = Some(Instant::now());
        let mut receiver = self.options.verdicts.clone();
        verdicts::observe(&mut receiver, &self.options.impaired, &shared.cache);
        {
            let cache = shared.cache.read();
            loops.iter().for_each(|controller| controller.restart(&cache));
        }
        for queue in loops {
            let source = queue.controller.event_source();
            let recorder = EventRecorder::start(term.client.clone(), source, "", &term.tasks);
            for _ in 0..queue.controller.workers() {
                let work = Box::pin(worker::work(
                    queue.clone(),
                    shared.clone(),
                    term.client.clone(),
                    recorder.clone(),
                ));
                let clean_up = clean_up.clone();
                term.tasks.spawn_loop(TaskKind::part("controller"), async move {
                    let _clean_up = clean_up;
                    work.await;
                });
            }
        }
        tokio::join!(
            verdicts::follow(receiver, &self.options.impaired, loops, &shared.cache),
            findings::follow(self.examine.as_ref(), loops, shared),
            term.over.cancelled(),
        );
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
    // Once the sender is gone, the keys can no longer change.
    std::future::pending().await
}

#[cfg(test)]
mod tests;
