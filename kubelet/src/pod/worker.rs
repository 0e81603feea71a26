//! The worker of one pod: the only loop that waits.
//!
//! It wakes when its inbox has updates, an operation ended, or a deadline passed. Then it observes
//! the runtime, plans, starts the planned actions, and reports the status. Operations run
//! concurrently, so that a pod can be deleted while its image is pulled. When the kubelet stops,
//! operations are dropped: containers keep running, and the next kubelet observes them.

mod admission;
mod fencing;
mod resize;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{
    StreamExt,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::{Object, time::elapsed};
use kontiki_base::{CancellationToken, backoff::Backoff, errors::error_chain};
use kontiki_kubelet_core::{
    cancellable::Cancellable,
    spec::{PodExt, is_terminal},
};
use tokio::time::{Instant, sleep_until};

use crate::{
    metrics,
    node::{context::Context, shutdown::with_deletion_deferred},
    pod::{
        backoff_events::BackoffEvents,
        inbox::Inbox,
        lifecycle::{self, KillReason, PlanInput, PodAction, PodPlan, Start, TerminationReason},
        observe::Observer,
        observed::PodRuntimeStatus,
        operations::{self, OperationContext, OperationResult, Sandbox},
        prober::PodProbes,
        resize::with_allocation,
        status,
        status_reporter::StatusReporter,
        withdrawal::{self, Withdrawal},
        worker_state::{Failure, Operation, Volumes, WorkerState},
    },
    volumes::MountedVolumes,
};

/// How often the runtime is polled after an exit event until it shows the exit.
const EXIT_POLL_MIN: Duration = Duration::from_millis(5);
const EXIT_POLL_MAX: Duration = Duration::from_millis(500);
/// First and longest delay of retries, as in Kubernetes.
const PULL_RETRY: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(300));
const VOLUME_RETRY: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(122));
const START_RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// A wall clock that loses this much between two syncs was set back.
const CLOCK_SETBACK_MIN: Duration = Duration::from_secs(5);
/// A container that failed for this reason is retried at once when the pod changes.
const CONFIG_ERROR: &str = "CreateContainerConfigError";

type InFlight = BoxFuture<'static, Option<(Operation, OperationResult)>>;

pub struct Worker {
    context: Arc<Context>,
    inbox: Arc<Inbox>,
    /// The pod as in the API.
    desired: Arc<Pod>,
    /// The pod with its allocated resources.
    pod: Arc<Pod>,
    state: WorkerState,
    observer: Observer,
    probers: PodProbes,
    reporter: StatusReporter,
    mounted: MountedVolumes,
    operations: FuturesUnordered<InFlight>,
    /// Running stops of containers: when they send SIGKILL, and how to abort them.
    kills: BTreeMap<String, (Instant, AbortHandle)>,
    withdrawal: Option<Withdrawal>,
    /// For each running operation, a flag that says whether it can be cancelled now, and its abort
    /// handle.
    cancellable: BTreeMap<Operation, (Cancellable, AbortHandle)>,
    backoff_events: BackoffEvents,
    /// Containers with an exit event that the runtime does not show yet, by id.
    pending_exits: BTreeMap<String, Backoff>,
    needs_volume_refresh: bool,
    /// When this worker got the pod, until the pod runs; `None` if it ran before.
    pending_since: Option<Instant>,
    runtime_retry: Backoff,
    stop_retry: Option<Failure>,
    /// The time of the last sync on both clocks.
    synced_at: (Timestamp, Instant),
}

impl Worker {
    pub fn new(context: Arc<Context>, inbox: Arc<Inbox>, pod: Arc<Pod>) -> Worker {
        let pending_since = (pod.phase() == "Pending").then(Instant::now);
        let state = WorkerState::new(&pod);
        inbox.set_allocation(state.resize.allocated.clone());
        Worker {
            probers: PodProbes::new(context.clone(), inbox.clone()),
            reporter: StatusReporter::new(&pod),
            context,
            inbox,
            pod: with_allocation(&pod, &state.resize.allocated),
            desired: pod,
            state,
            backoff_events: BackoffEvents::default(),
            cancellable: BTreeMap::new(),
            observer: Observer::default(),
            mounted: MountedVolumes::default(),
            operations: FuturesUnordered::new(),
            kills: BTreeMap::new(),
            withdrawal: None,
            pending_exits: BTreeMap::new(),
            needs_volume_refresh: false,
            pending_since,
            runtime_retry: Backoff::new(Duration::from_millis(100), Duration::from_secs(10)),
            stop_retry: None,
            synced_at: (operations::now(), Instant::now()),
        }
    }

    /// Runs until the pod is removed from this node, or until shutdown.
    pub async fn run(&mut self, shutdown: CancellationToken) {
        loop {
            self.receive_updates();
            let started = Instant::now();
            // Boxed, so that a worker that waits does not keep the memory of a sync.
            let next = match Box::pin(self.sync()).await {
                NextSync::Finished => return,
                NextSync::At(time) => time,
            };
            metrics::pods::observe_worker("sync", started.elapsed());
            if self.reporter.is_settled() {
                self.inbox.set_reported();
            }
            let ended = tokio::select! { biased;
                () = shutdown.cancelled() => return,
                Some(ended) = self.operations.next() => ended,
                () = self.reporter.wait() => None,
                () = self.inbox.notified() => None,
                () = sleep_until(next) => None,
            };
            if let Some((operation, outcome)) = ended {
                self.handle_result(operation, outcome);
            }
        }
    }

    fn receive_updates(&mut self) {
        let updates = self.inbox.take();
        if let Some(pod) = updates.pod {
            self.reporter.update_api_status(&pod);
            self.desired = pod.clone();
            let pod = with_allocation(&pod, &self.state.resize.allocated);
            // Downward API volumes contain labels and annotations.
            let (old, new) = (&self.pod.metadata, &pod.metadata);
            // An ephemeral container may use a volume that no other container does.
            self.needs_volume_refresh |=
                self.pod.ephemeral_containers().len() != pod.ephemeral_containers().len();
            if old.labels != new.labels || old.annotations != new.annotations {
                self.needs_volume_refresh = true;
                self.state.failures.retain(|_, failure| failure.reason != CONFIG_ERROR);
            }
            self.state.forget_failures_of_changed_containers(&self.pod, &pod);
            self.pod = pod;
        }
        self.state.removed |= updates.removed;
        if let Some(eviction) = updates.evicted {
            self.state.evict(eviction, operations::now());
        }
        if updates.refresh_volumes {
            self.needs_volume_refresh = true;
            // Volumes and containers that lacked an object may start now.
            if matches!(self.state.volumes, Volumes::Failed(_)) {
                self.state.volumes = Volumes::Pending;
            }
            self.state.failures.retain(|_, failure| failure.reason != CONFIG_ERROR);
        }
        for id in updates.exited {
            self.pending_exits
                .entry(id)
                .or_insert_with(|| Backoff::new(EXIT_POLL_MIN, EXIT_POLL_MAX));
        }
        for (container, kind, passed) in updates.probe_results {
            self.state.probe_results.entry(container).or_default().by_kind.insert(kind, passed);
        }
    }

    /// Observes the runtime, plans, reports, and starts the planned actions. Returns when to sync
    /// again.
    async fn sync(&mut self) -> NextSync {
        let mut runtime = PodRuntimeStatus::default();
        if !self.state.torn_down {
            let observing =
                self.context.pod_runtime.observe(&self.context, &mut self.observer, self.pod.uid());
            runtime = match observing.await {
                Ok(runtime) => runtime,
                Err(error) => return self.retry_runtime(&error),
            };
            runtime.restore_lost_containers(self.reporter.reported());
            runtime.resized = self.state.resize.restarted();
            let has_ended = |name: &str| runtime.latest(name).is_some_and(|last| last.is_exited());
            self.state.resize.applied.retain(|name, _| !has_ended(name));
        }
        if !self.follow_guard() {
            return NextSync::At(Instant::now() + EXIT_POLL_MAX);
        }
        if let Some(wait) = self.admit(&runtime).await {
            return NextSync::At(Instant::now() + wait);
        }
        self.allocate_resize();
        self.runtime_retry.reset();
        let next_poll = self.poll_pending_exits(&runtime);
        self.drop_stale_probe_results(&runtime);
        self.state.holds_claims = self.context.claims.has_pod(self.pod.uid());
        let now = operations::now();
        self.follow_clock(now);
        if let Some(withdrawal) = &self.withdrawal {
            // Stops that would end after a new deadline have to be recognised, and replaced.
            let granted = withdrawal.heed_deadline(&self.pod, &self.state);
            self.kills.values_mut().for_each(|(kills_at, _)| *kills_at += granted);
            self.state.uncharged = withdrawal.uncharged();
        }
        let state = self.state.clone();
        let pod = with_deletion_deferred(&self.context, &self.pod, &state);
        let plan = lifecycle::plan(PlanInput { pod: &pod, runtime: &runtime, state: &state, now });
        if plan.termination.is_some() && self.state.stopping_since.is_none() {
            self.state.stopping_since = Some(now);
        }
        self.probers.sync(&self.pod, &runtime, &self.state, plan.termination.is_some());
        // Report the state before the actions: their results are reported once they are done.
        self.report(&runtime, &plan, now);
        self.release_if_ended();
        self.backoff_events.record(&self.context, &self.pod, &self.state, &plan);
        if plan.termination.is_some() {
            self.cancel_waiting_operations();
        }
        self.start(&plan, &runtime, now);
        if plan.gone && self.reporter.finish(&self.context, &self.pod, self.state.removed) {
            return NextSync::Finished;
        }
        let mut next = Instant::now() + self.context.pod_runtime.resync_interval();
        let times = [plan.recheck_at, self.retry_of_stop(now), self.mounted.refresh_at];
        for time in times.into_iter().flatten() {
            next = next.min(Instant::now() + elapsed(now, time));
        }
        NextSync::At(next_poll.map_or(next, |next_poll| next.min(next_poll)))
    }

    /// Keeps a wall clock that was set back from postponing tokens, retries and kills.
    fn follow_clock(&mut self, now: Timestamp) {
        let (time, instant) = std::mem::replace(&mut self.synced_at, (now, Instant::now()));
        let setback = elapsed(now, time.checked_add(instant.elapsed()).unwrap_or(now));
        if setback < CLOCK_SETBACK_MIN {
            return;
        }
        // A refresh that is under way may still return times of the former clock.
        self.needs_volume_refresh = true;
        let state = &mut self.state;
        let volume_failure = match &mut state.volumes {
            Volumes::Failed(failure) => Some(failure),
            Volumes::Pending | Volumes::Ready => None,
        };
        let failures = state
            .failures
            .values_mut()
            .chain(&mut state.sandbox_failure)
            .chain(volume_failure)
            .chain(&mut self.stop_retry);
        let times = failures.map(|failure| &mut failure.at);
        let times = times.chain(&mut state.stopping_since).chain(&mut state.evicted_at);
        for time in times.chain(&mut self.mounted.refresh_at) {
            *time = time.checked_sub(setback).unwrap_or(now);
        }
    }

    fn retry_runtime(&mut self, error: &crate::runtime::Error) -> NextSync {
        let action = format!("get the containers of pod {} from the runtime", self.pod.log_name());
        NextSync::At(self.runtime_retry.failed(action, error_chain(error)).deadline())
    }

    /// containerd sends an exit event before its status shows the exit. Until then it is polled.
    fn poll_pending_exits(&mut self, runtime: &PodRuntimeStatus) -> Option<Instant> {
        self.pending_exits.retain(|id, backoff| {
            let container = runtime.containers.iter().any(|c| &c.id == id && c.is_alive());
            let sandbox = runtime.sandboxes.iter().any(|s| &s.id == id && s.ready);
            (container || sandbox) && backoff.failures() < 16
        });
        self.pending_exits
            .values_mut()
            .map(Backoff::next_exact_delay)
            .min()
            .map(|d| Instant::now() + d)
    }

    fn drop_stale_probe_results(&mut self, runtime: &PodRuntimeStatus) {
        let alive = |id: &String| runtime.containers.iter().any(|c| &c.id == id && c.is_running());
        self.state.probe_results.retain(|id, _| alive(id));
    }

    fn report(&mut self, runtime: &PodRuntimeStatus, plan: &PodPlan, now: Timestamp) {
        let is_gone = runtime.containers.iter().all(|container| container.sandbox_id.is_empty());
        let has_ended = plan.termination == Some(TerminationReason::Finished)
            && is_gone
            && is_terminal(self.reporter.reported().phase.as_deref().unwrap_or_default());
        if self.state.torn_down || self.state.removed || has_ended {
            // The runtime has no state of the pod any more, so the last status stays.
            self.reporter.sync(&self.context, &self.pod);
            return;
        }
        let mut status = status::status(status::StatusInput {
            pod: &self.pod,
            reported: self.reporter.reported(),
            runtime,
            state: &self.state,
            plan,
            node_addresses: &self.context.options.node_addresses,
            now,
        });
        self.context.devices.add_health(&self.pod, &mut status);
        self.context.claims.add_health(&self.pod, &mut status, now);
        if status.phase.as_deref() == Some("Running")
            && let Some(since) = self.pending_since.take()
        {
            metrics::observe_pod_start(since.elapsed());
            metrics::pods::observe_total_start(&self.pod, now);
        }
        self.reporter.report(&self.context, &self.pod, status);
    }

    fn start(&mut self, plan: &PodPlan, runtime: &PodRuntimeStatus, now: Timestamp) {
        let actions = plan.actions.clone();
        let needs_mounts = plan.termination.is_none() && self.state.volumes == Volumes::Ready;
        let refresh_is_due = self.mounted.refresh_at.is_some_and(|time| time <= now);
        let refreshing = self.state.is_in_flight(&Operation::RefreshVolumes);
        if needs_mounts && (self.needs_volume_refresh || refresh_is_due) && !refreshing {
            self.needs_volume_refresh = false;
            // A failed refresh is retried later.
            let retry = now.checked_add(SignedDuration::from_secs(30)).unwrap_or(now);
            self.mounted.refresh_at = self.mounted.refresh_at.map(|time| time.max(retry));
            let pod_context = self.pod_context(runtime);
            let cancellable = pod_context.cancellable.clone();
            let work = operations::refresh_volumes(pod_context);
            self.push(Operation::RefreshVolumes, cancellable, work);
        }
        let stop_waits = self.retry_of_stop(now).is_some_and(|time| time > now);
        for action in actions {
            let stops = matches!(
                action,
                PodAction::Kill { .. }
                    | PodAction::StopSandbox { .. }
                    | PodAction::TearDown
                    | PodAction::UnprepareClaims
                    | PodAction::ReleaseVolumes
                    | PodAction::Collect { .. }
            );
            if !(stops && stop_waits) {
                self.start_action(action, runtime, now);
            }
        }
    }

    fn start_action(&mut self, action: PodAction, runtime: &PodRuntimeStatus, now: Timestamp) {
        let operation = action.operation();
        if let PodAction::Kill { id, grace, name, reason } = &action {
            if matches!(reason, KillReason::Resize | KillReason::ImageChanged) {
                self.state.resize.restarting.insert(name.clone(), id.clone());
            }
            let kills_at = Instant::now() + *grace;
            if let Some((planned, handle)) = self.kills.get(id) {
                if kills_at + Duration::from_secs(1) >= *planned {
                    return;
                }
                // The grace period became shorter: replace the running stop.
                handle.abort();
            }
            if *reason != KillReason::PodEnds || !withdrawal::applies(&self.pod, &self.state) {
                self.withdrawal = None;
            } else if self.withdrawal.is_none() {
                self.withdrawal =
                    withdrawal::begin(&self.context, &self.pod, &self.state, runtime, *grace);
            }
            let (future, handle) =
                abortable(operations::execute(self.pod_context(runtime), action.clone()));
            self.kills.insert(id.clone(), (kills_at, handle));
            self.state.in_flight.insert(operation);
            self.operations.push(Box::pin(async move { future.await.ok() }));
            return;
        }
        if let PodAction::Start(Start { name, .. }) = &action {
            self.state.resize.start_container(name);
            let backoff_limit = self.context.options.max_container_restart_period;
            self.state.count_restart(&self.pod, runtime, name, now, backoff_limit);
        }
        let pod_context = self.pod_context(runtime);
        let cancellable = pod_context.cancellable.clone();
        self.push(operation, cancellable, operations::execute(pod_context, action));
    }

    /// Starts an operation.
    fn push(
        &mut self,
        operation: Operation,
        cancellable: Cancellable,
        work: impl Future<Output = (Operation, OperationResult)> + Send + 'static,
    ) {
        let (future, handle) = abortable(work);
        self.state.in_flight.insert(operation.clone());
        self.cancellable.insert(operation, (cancellable, handle));
        self.operations.push(Box::pin(async move { future.await.ok() }));
    }

    /// Cancels operations that can be cancelled: a terminating pod does not wait for its images,
    /// volumes and hooks, or for a container's turn to start.
    fn cancel_waiting_operations(&mut self) {
        let state = &mut self.state;
        self.cancellable.retain(|operation, (cancellable, handle)| {
            let cancel = cancellable.is_set();
            if cancel {
                handle.abort();
                state.in_flight.remove(operation);
            }
            !cancel
        });
    }

    fn pod_context(&self, runtime: &PodRuntimeStatus) -> OperationContext {
        OperationContext {
            context: self.context.clone(),
            pod: self.pod.clone(),
            sandbox: runtime.ready_sandbox().map(|sandbox| Sandbox {
                id: sandbox.id.clone(),
                attempt: sandbox.attempt,
                addresses: sandbox.addresses.clone(),
            }),
            mounted: self.mounted.clone(),
            cancellable: Cancellable::default(),
            withdrawal: self.withdrawal.clone(),
        }
    }

    fn retry_of_stop(&self, now: Timestamp) -> Option<Timestamp> {
        self.stop_retry.as_ref().map(Failure::retry_at).filter(|time| *time > now)
    }

    fn handle_result(&mut self, operation: Operation, outcome: OperationResult) {
        self.state.in_flight.remove(&operation);
        self.cancellable.remove(&operation);
        let now = operations::now();
        match (operation, outcome) {
            (
                Operation::PrepareVolumes | Operation::RefreshVolumes,
                OperationResult::Volumes(mounted),
            ) => {
                self.state.volumes = Volumes::Ready;
                self.mounted = mounted;
            }
            (Operation::PrepareVolumes, OperationResult::Rejected(rejection)) => {
                metrics::resources::count_rejection(rejection.reason);
                let status = rejection.status(&self.pod, self.reporter.reported());
                self.reporter.report(&self.context, &self.pod, status);
                self.state.rejected = true;
            }
            (Operation::PrepareVolumes, OperationResult::Failed { reason, message }) => {
                let before = match &self.state.volumes {
                    Volumes::Failed(before) => Some(before),
                    _ => None,
                };
                let failure = Failure::after(before, reason, message, now, VOLUME_RETRY);
                self.state.volumes = Volumes::Failed(failure);
            }
            (Operation::CreateSandbox, OperationResult::Failed { reason, message }) => {
                let before = self.state.sandbox_failure.as_ref();
                let failure = Failure::after(before, reason, message, now, START_RETRY);
                self.state.sandbox_failure = Some(failure);
            }
            (Operation::CreateSandbox, _) => self.state.sandbox_failure = None,
            (Operation::Start(_), OperationResult::Started { name, resources }) => {
                self.state.failures.remove(&name);
                self.state.resize.restarting.remove(&name);
                self.state.resize.applied.insert(name, resources);
                self.context.containers.set_new_logs();
                // The shared CPUs may have changed since it was created.
                self.context.pinning.wake();
            }
            (Operation::Resize, outcome) => self.handle_resize_result(outcome, now),
            (Operation::Start(name), OperationResult::Failed { reason, message }) => {
                let retry = if reason == "ErrImagePull" { PULL_RETRY } else { START_RETRY };
                let before = self.state.failures.get(&name);
                let failure = Failure::after(before, reason, message, now, retry);
                self.state.failures.insert(name, failure);
            }
            (Operation::TearDown, OperationResult::Done) => self.state.torn_down = true,
            (Operation::ReleaseVolumes, OperationResult::Done) => {
                self.state.volumes_released = true
            }
            (operation, outcome) => self.handle_stop_result(&operation, outcome, now),
        }
    }

    /// Retries failed stops with back-off.
    fn handle_stop_result(
        &mut self,
        operation: &Operation,
        outcome: OperationResult,
        now: Timestamp,
    ) {
        if let Operation::Kill(id) = operation {
            self.kills.remove(id);
        }
        match outcome {
            OperationResult::Failed { reason, message }
                if *operation != Operation::RefreshVolumes =>
            {
                let before = self.stop_retry.as_ref();
                tracing::debug!(pod = self.pod.log_name(), "{operation:?}: {message}");
                self.stop_retry = Some(Failure::after(before, reason, message, now, START_RETRY));
            }
            _ => self.stop_retry = None,
        }
    }
}

/// When to sync again.
enum NextSync {
    /// Never: the pod is removed.
    Finished,
    At(Instant),
}
