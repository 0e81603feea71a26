//! The scheduler service: updates queue and snapshot from watches, runs cycles, and binds pods.
//!
//! One task owns all state, so cycles need no locks. Snapshot and queue are updated on followers
//! too. A leadership term begins once the caches are as new as the term, and its writes carry a
//! fencing token.

mod binder;
mod device_feed;
mod devices;
mod evictor;
mod feed;
mod reporter;
mod volume_feed;
mod volumes;
mod waits;

use std::{sync::Arc, time::Duration};

use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{
    Client, EventRecorder, EventType, FenceReceiver, Leadership, ObjectKey, Term, store::Progress,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use crate::{
    cache::SchedulerCache,
    cycle::{self, CycleInput},
    deallocation::{MisplacedClaim, misplaced_claim},
    devices::plan::PreparedClaims,
    filter_status::FitError,
    metrics::{self, Outcome},
    pod::{DEFAULT_SCHEDULER, PodInfo, PodKey},
    preemption::{self, Preemption},
    queue::{Attempt, Moment, Queue},
    volumes::plan::VolumePlan,
};
use binder::BindingOutcome;
use devices::DevicesWritten;
use feed::Feed;
use reporter::{Nomination, Reporter};
use waits::Waits;

/// The component name in events, as in kube-scheduler.
const COMPONENT: &str = DEFAULT_SCHEDULER;
/// The Lease in kube-system.
const LEASE: &str = "kube-scheduler";
/// Most concurrent bindings: enough to fill the store's group commits.
const BINDINGS_MAX: usize = 128;
/// How long cycles run before watches and results are processed again.
const CYCLES_TIME_MAX: Duration = Duration::from_millis(5);

/// Options of the scheduler.
#[derive(Clone, Debug)]
pub struct Options {
    /// `percentageOfNodesToScore`; `None` chooses by the size of the cluster.
    pub percentage_of_nodes_to_score: Option<usize>,
    /// Most concurrent bindings.
    pub bindings_max: usize,
    /// The `schedulerName` of the pods to schedule.
    pub profile: String,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            percentage_of_nodes_to_score: None,
            bindings_max: BINDINGS_MAX,
            profile: DEFAULT_SCHEDULER.to_owned(),
        }
    }
}

/// The scheduler.
pub struct Service {
    options: Options,
    client: Client,
    leadership: FenceReceiver,
}

/// A pod with its selected node.
struct Placement {
    attempt: Attempt,
    node: Arc<str>,
    began: Instant,
}

/// The result of a task.
enum Finished {
    /// A pod was bound, or could not be.
    Binding(Placement, BindingOutcome),
    /// The plan for a pod's volumes was written, or could not be.
    Volumes(Placement, Result<VolumePlan, String>),
    /// The ResourceClaims of a pod were written, or could not be.
    Devices(Placement, DevicesWritten),
}

/// Why a pod is unschedulable, and what may make it fit.
struct SchedulingFailure {
    error: FitError,
    /// A ResourceClaim of the pod that cannot be used where the pod fits.
    misplaced: Option<MisplacedClaim>,
    preemption: Preemption,
}

/// The clients and tasks of one leadership term.
struct LeaderContext {
    term: Term,
    reporter: Reporter,
    events: EventRecorder,
    permits: Arc<Semaphore>,
    finished: mpsc::Sender<Finished>,
}

struct Scheduler {
    options: Options,
    feed: Feed,
    cache: SchedulerCache,
    queue: Queue,
    volume_waits: Waits<VolumePlan>,
    device_waits: Waits<PreparedClaims>,
    tasks: Tasks,
    began: Instant,
    start: usize,
}

impl Service {
    /// A scheduler that uses `client` while this member is the leader.
    pub fn new(options: Options, client: Client, leadership: FenceReceiver) -> Service {
        Service { options, client, leadership }
    }

    /// Schedules pods until the tasks are stopped.
    pub async fn run(self, tasks: Tasks) {
        let feed = Feed::start(&self.client, &tasks);
        let mut leadership =
            Leadership::new(self.client.clone(), self.leadership.clone(), LEASE, &tasks);
        let mut scheduler = Scheduler {
            options: self.options,
            feed,
            cache: SchedulerCache::default(),
            queue: Queue::default(),
            volume_waits: Waits::default(),
            device_waits: Waits::default(),
            tasks,
            began: Instant::now(),
            start: 0,
        };
        while let Some(term) = scheduler.wait_for_leadership(&mut leadership).await {
            tracing::info!("scheduling in {}", term.fence);
            scheduler.run_as_leader(term).await;
        }
    }
}

impl Scheduler {
    fn now(&self) -> Moment {
        self.began.elapsed()
    }

    async fn wait_for_leadership(&mut self, leadership: &mut Leadership) -> Option<Term> {
        let stores = self.feed.stores();
        let caches: Vec<&dyn Progress> = stores.iter().map(|store| &**store).collect();
        let next = leadership.wait_for_leadership(&caches);
        tokio::pin!(next);
        loop {
            tokio::select! { biased;
                term = &mut next => return term,
                () = self.feed.changed() => self.observe(),
            }
        }
    }

    /// Schedules pods until the term is over.
    async fn run_as_leader(&mut self, term: Term) {
        self.observe();
        self.reset_assumed_pods();
        let (sender, mut finished) = mpsc::channel(self.options.bindings_max);
        let events = EventRecorder::start(term.client.clone(), COMPONENT, "", &self.tasks);
        let leader = LeaderContext {
            reporter: Reporter::start(
                term.client.clone(),
                events.clone(),
                term.over.clone(),
                &self.tasks,
            ),
            events,
            permits: Arc::new(Semaphore::new(self.options.bindings_max)),
            finished: sender,
            term,
        };
        let over = leader.term.over.clone();
        metrics::start_leading(&self.options.profile);
        while !over.is_cancelled() {
            self.observe();
            self.continue_after_volumes(&leader);
            self.continue_after_devices(&leader);
            let more = self.run_cycles(&leader);
            metrics::pending(self.queue.pending());
            metrics::queue_counts(self.queue.counts(), &self.options.profile);
            let due = self.next_due();
            tokio::select! { biased;
                () = over.cancelled() => {}
                Some(result) = finished.recv() => {
                    self.handle_finished(&leader, result);
                    while let Ok(result) = finished.try_recv() {
                        self.handle_finished(&leader, result);
                    }
                }
                () = self.feed.changed() => {}
                () = tokio::task::yield_now(), if more => {}
                () = wait_until(due) => self.expire_assumed_pods(),
            }
        }
        metrics::stop_leading();
    }

    /// Applies changes from the watches.
    fn observe(&mut self) {
        let now = self.now();
        for (key, namespace) in self.feed.namespaces.take() {
            self.cache.set_namespace(&key.name, namespace.map(|n| n.0.clone()));
        }
        for (key, node) in self.feed.nodes.take() {
            match node {
                Some(attributes) => self.cache.set_node(&key.name, attributes),
                None => self.cache.remove_node(&key.name),
            }
        }
        for (key, pod) in self.feed.pods.take() {
            self.observe_pod(&key, pod, now);
        }
        // After the pods, so that the claims of new pods are there.
        self.feed.volumes.apply(&mut self.cache);
        self.feed.devices.apply(&mut self.cache);
        let changes = self.cache.take_changes();
        let cache = &self.cache;
        let is_assumed = |pod: &PodInfo| cache.is_assumed(&pod.key, &pod.uid);
        self.volume_waits.observe(&changes, is_assumed);
        self.device_waits.observe(&changes, is_assumed);
        self.queue.requeue(&changes, &mut self.cache.snapshot, now);
    }

    fn observe_pod(&mut self, key: &ObjectKey, pod: Option<Arc<PodInfo>>, now: Moment) {
        let key =
            PodKey { namespace: key.namespace.as_str().into(), name: key.name.as_str().into() };
        let Some(pod) = pod.filter(|pod| !pod.terminal) else {
            self.queue.remove(&key);
            return self.cache.remove_pod(&key);
        };
        if pod.node_name.is_some() {
            self.queue.remove(&key);
            return self.cache.set_placed(pod);
        }
        if !self.cache.is_assumed(&key, &pod.uid) && !self.cache.is_nominated(&pod) {
            self.cache.remove_pod(&key);
        }
        if pod.deleting || *pod.scheduler_name != *self.options.profile {
            self.queue.remove(&key);
            return self.cache.remove_pod(&key);
        }
        if !self.cache.is_assumed(&key, &pod.uid) {
            self.cache.sync_nomination(&pod);
        }
        self.queue.update(pod, now);
    }

    /// Resets pods that were assumed in an earlier term and not confirmed by the watch. Their
    /// bindings cannot succeed any more, because writes of that term are rejected.
    fn reset_assumed_pods(&mut self) {
        self.volume_waits.clear();
        self.device_waits.clear();
        self.cache.snapshot.devices_mut().forget_writes();
        for key in self.cache.assumptions() {
            self.cache.forget_pod(&key);
            self.queue.remove(&key);
            self.feed.pods.mark_changed(binder::object_key(&key));
        }
        self.observe();
    }

    /// Runs cycles for a short time. Returns whether there are more active pods.
    fn run_cycles(&mut self, leader: &LeaderContext) -> bool {
        let until = Instant::now() + CYCLES_TIME_MAX;
        while Instant::now() < until {
            let Ok(permit) = leader.permits.clone().try_acquire_owned() else { return false };
            let Some(attempt) = self.queue.pop(self.began.elapsed()) else { return false };
            if self.cache.snapshot.devices().claims_of(&attempt.pod).is_err() {
                self.queue.hold(&attempt.pod.key, "DynamicResources", self.began.elapsed());
                continue;
            }
            let began = Instant::now();
            match self.decide(&attempt) {
                Ok(slot) => self.bind(leader, attempt, slot, began, permit),
                Err(failure) => self.handle_scheduling_failure(leader, &attempt, *failure, began),
            }
        }
        true
    }

    /// Runs one cycle and, if the pod is unschedulable, plans a preemption.
    fn decide(&mut self, attempt: &Attempt) -> Result<usize, Box<SchedulingFailure>> {
        let began = Instant::now();
        let input = CycleInput {
            percentage_of_nodes_to_score: self.options.percentage_of_nodes_to_score,
            start: self.start,
            tie_break: rand::random(),
        };
        let pod = &attempt.pod;
        let (evaluated, nodes, decision) = self.cache.with_visible_nominations(pod, |snapshot| {
            snapshot.prepare(pod);
            let output = cycle::schedule(pod, snapshot, input);
            let decision = output.decision.map_err(|error| {
                let misplaced = misplaced_claim(pod, snapshot, &error);
                let preemption = preemption::plan(pod, snapshot, &error);
                Box::new(SchedulingFailure { error, misplaced, preemption })
            });
            (output.evaluated, snapshot.order().len().max(1), decision)
        });
        metrics::algorithm(began.elapsed());
        self.start = (self.start + evaluated) % nodes;
        decision
    }

    fn bind(
        &mut self,
        leader: &LeaderContext,
        attempt: Attempt,
        slot: usize,
        began: Instant,
        permit: OwnedSemaphorePermit,
    ) {
        let node = self.cache.snapshot.node(slot).name.clone();
        let now = self.now();
        let volumes = self.cache.assume(attempt.pod.clone(), slot, now);
        let placement = Placement { attempt, node, began };
        match volumes {
            None => self.bind_devices(leader, placement, Some(permit)),
            Some(plan) => self.bind_volumes(leader, placement, &plan, permit),
        }
    }

    /// Binds a pod. Without a permit, the task waits for one.
    fn bind_pod(
        &self,
        leader: &LeaderContext,
        placement: Placement,
        permit: Option<OwnedSemaphorePermit>,
    ) {
        let (client, pods) = (leader.term.client.clone(), self.feed.pods.store.clone());
        let permits = leader.permits.clone();
        self.spawn(leader, "binding", async move {
            let permit = match permit {
                Some(permit) => permit,
                None => permits.acquire_owned().await.expect("the semaphore is never closed"),
            };
            let bound = binder::bind(&client, &pods, &placement.attempt.pod, &placement.node).await;
            // The result wakes the loop, which may need the permit.
            drop(permit);
            Finished::Binding(placement, bound)
        });
    }

    /// Runs a task that ends with the term. The next term reads from the watch what it has written.
    fn spawn(
        &self,
        leader: &LeaderContext,
        name: &'static str,
        task: impl Future<Output = Finished> + Send + 'static,
    ) {
        let finished = leader.finished.clone();
        self.spawn_detached(leader, name, async move {
            let _ = finished.send(task.await).await;
        });
    }

    /// The same for a task without a result.
    fn spawn_detached(
        &self,
        leader: &LeaderContext,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let over = leader.term.over.clone();
        self.tasks.spawn_infallible(TaskKind::logged(name), async move {
            tokio::select! { biased;
                () = over.cancelled() => {}
                () = task => {}
            }
        });
    }

    fn handle_finished(&mut self, leader: &LeaderContext, finished: Finished) {
        match finished {
            Finished::Binding(placement, bound) => {
                self.handle_binding_result(leader, placement, bound);
            }
            Finished::Volumes(placement, result) => {
                self.handle_written_volumes(leader, placement, result);
            }
            Finished::Devices(placement, written) => {
                self.handle_written_devices(leader, placement, written);
            }
        }
    }

    fn handle_binding_result(
        &mut self,
        leader: &LeaderContext,
        placement: Placement,
        bound: BindingOutcome,
    ) {
        let Placement { attempt, node, began } = placement;
        let pod = attempt.pod.clone();
        let now = self.now();
        match bound {
            BindingOutcome::Bound => {
                self.cache.finish_binding(&pod.key, now);
                self.queue.remove(&pod.key);
                let message = format!("Successfully assigned {} to {node}", pod.key);
                let regarding = reporter::regarding(&pod);
                leader.events.record(regarding, EventType::Normal, "Scheduled", &message);
                metrics::attempt(Outcome::Scheduled, &self.options.profile, began.elapsed());
                metrics::scheduled(attempt.attempts, now.saturating_sub(attempt.since));
            }
            BindingOutcome::PodGone => {
                self.cache.forget_pod(&pod.key);
                self.queue.remove(&pod.key);
                self.feed.pods.mark_changed(binder::object_key(&pod.key));
            }
            BindingOutcome::Failed(problem) => {
                self.cache.forget_pod(&pod.key);
                self.unreserve_devices(leader, &pod);
                self.queue.mark_failed(&pod.key, now);
                leader.reporter.failed(&pod, problem);
                metrics::attempt(Outcome::Error, &self.options.profile, began.elapsed());
            }
        }
    }

    fn handle_scheduling_failure(
        &mut self,
        leader: &LeaderContext,
        attempt: &Attempt,
        failure: SchedulingFailure,
        began: Instant,
    ) {
        let now = self.now();
        let SchedulingFailure { mut error, misplaced, preemption } = failure;
        let pod = &attempt.pod;
        if let Some(problem) = error.failure {
            self.queue.mark_failed(&pod.key, now);
            leader.reporter.failed(pod, problem);
            return metrics::attempt(Outcome::Error, &self.options.profile, began.elapsed());
        }
        let claims = match &misplaced {
            Some(_) => "deallocation of ResourceClaim completed",
            None if pod.resource_claims.is_empty() => "no new claims to deallocate",
            None => "still not schedulable",
        };
        if let Some(claim) = misplaced {
            self.deallocate(leader, claim);
        }
        let nomination = match preemption {
            Preemption::NotPossible(why) => {
                error.post_filter = Some(format!("{claims}, preemption: {why}"));
                self.cache.remove_nomination(pod);
                Nomination::Clear
            }
            Preemption::Waiting(why) => {
                error.post_filter = Some(format!("{claims}, preemption: {why}"));
                Nomination::Keep
            }
            Preemption::Victims { slot, victims } => {
                let node = self.cache.snapshot.node(slot).name.clone();
                self.cache.nominate(pod, &node);
                metrics::preemption(victims.len());
                evictor::start(leader, &self.tasks, pod, &node, victims);
                Nomination::Set(node)
            }
        };
        leader.reporter.unschedulable(pod, error.to_string(), nomination);
        self.queue.mark_unschedulable(&pod.key, error.rejected_by, now);
        metrics::attempt(Outcome::Unschedulable, &self.options.profile, began.elapsed());
    }

    fn next_due(&self) -> Option<Instant> {
        let dues = [
            self.queue.next_due(),
            self.cache.next_expiry(),
            self.volume_waits.next_deadline(),
            self.device_waits.next_deadline(),
        ];
        let due = dues.into_iter().flatten().min();
        due.map(|moment| self.began + moment)
    }

    /// Retries assumed pods that the watch did not confirm in time.
    fn expire_assumed_pods(&mut self) {
        for key in self.cache.expired(self.now()) {
            tracing::warn!(pod = %key, "binding was not confirmed in time, retrying");
            self.cache.forget_pod(&key);
            self.queue.remove(&key);
            self.feed.pods.mark_changed(binder::object_key(&key));
        }
    }
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
