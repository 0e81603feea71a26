//! Delays the stop signal of a pod behind a Service until no node sends the pod new connections and
//! its existing connections have ended.

mod connections;

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, select},
};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::{CancellationToken, backoff::Backoff};
use kontiki_kubelet_core::{metrics::Histogram, spec::PodExt};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    node::context::Context,
    pod::{observed::PodRuntimeStatus, worker_state::WorkerState},
    pod_network::Withdrawn,
    resources::hierarchy::container_cgroup,
};

/// The time allowed for an in-flight first packet that a node forwarded just before its rules
/// changed. It can be short, because the node's confirmation travels a longer route through a
/// server.
const TRANSIT: Duration = Duration::from_millis(20);
const POLL_MAX: Duration = Duration::from_millis(320);

static WAIT_SECONDS: Histogram = Histogram::new(
    "kubelet_endpoint_withdrawal_duration_seconds",
    "Time that the stop signal of a pod behind a Service was held back.",
    &["result"],
)
.with_buckets(&[0.05, 0.1, 0.25, 0.5, 1.0, 1.5, 2.5, 5.0, 10.0]);

/// The wait of one pod. All its containers share it.
#[derive(Clone)]
pub struct Withdrawal {
    /// Yields how long it has taken.
    pub(crate) wait: Shared<BoxFuture<'static, Duration>>,
    /// No more of the wait counts towards the grace period. An application must not be killed in its
    /// shutdown because another node was behind.
    pub(crate) charged_max: Duration,
    started: Instant,
    /// Since when a container has waited for nothing else. Until then, hooks take the time anyway.
    delays_since: Arc<OnceLock<Instant>>,
    /// The pod's `deletionGracePeriodSeconds` at the start.
    deletion_grace: Option<i64>,
    /// Once it is cancelled, the wait ends at `charged_max`.
    hurried: CancellationToken,
}

impl Withdrawal {
    /// Notes that a container has no hook, or that its hook has ended.
    pub(crate) fn note_ready_for_signal(&self) {
        self.delays_since.get_or_init(Instant::now);
    }

    /// Returns the time by which the wait has put off the end of the grace period.
    pub(crate) fn uncharged(&self) -> Duration {
        let Some(since) = self.delays_since.get().filter(|_| !self.hurried.is_cancelled()) else {
            return Duration::ZERO;
        };
        let took = self.wait.peek().copied().unwrap_or_else(|| self.started.elapsed());
        took.saturating_sub(self.charged_max.max(*since - self.started))
    }

    /// Grants no further time once a shutdown, an eviction or a second deletion has set a deadline.
    /// Returns the time that had been granted, at the call that finds the deadline.
    pub(crate) fn heed_deadline(&self, pod: &Pod, state: &WorkerState) -> Duration {
        let is_shortened = pod.metadata.deletion_grace_period_seconds < self.deletion_grace;
        if state.evicted.is_none() && !is_shortened {
            return Duration::ZERO;
        }
        let granted = self.uncharged();
        self.hurried.cancel();
        granted
    }
}

/// Returns the time limit of a withdrawal. A container keeps at least half of its grace period.
pub(crate) fn limit(grace: Duration) -> Duration {
    grace / 2
}

/// Returns whether a pod should be withdrawn from its Services before it stops. Force-deleted pods
/// skip the wait, because their replacement may already be starting.
pub(crate) fn applies(pod: &Pod, state: &WorkerState) -> bool {
    let is_forced = state.removed || pod.metadata.deletion_grace_period_seconds == Some(0);
    !is_forced && (pod.is_deleting() || state.ends_with_node())
}

/// Starts waiting for a pod's withdrawal. Returns `None` if the pod has no ready sandbox or is not
/// behind a Service.
pub(crate) fn begin(
    context: &Context,
    pod: &Arc<Pod>,
    state: &WorkerState,
    runtime: &PodRuntimeStatus,
    grace: Duration,
) -> Option<Withdrawal> {
    let sandbox = container_cgroup(&context.cgroups().pod(pod), &runtime.ready_sandbox()?.id);
    let published = if pod.is_static() { context.cache.mirror(pod)? } else { pod.clone() };
    let withdrawn = context.options.pod_network.withdrawn(&published)?;
    let started = Instant::now();
    let name = pod.log_name();
    let charged_max = withdrawn.usual_limit.min(limit(grace));
    let hurried = CancellationToken::new();
    let deadline =
        hurried.clone().cancelled_owned().then(move |()| sleep_until(started + charged_max));
    let patience = select(withdrawn.patience, deadline.boxed()).map(drop).boxed();
    let withdrawn = Withdrawn { patience, ..withdrawn };
    let wait = async move {
        let result = outcome(withdrawn, limit(grace), |endpoints| closed(sandbox, endpoints)).await;
        let took = started.elapsed();
        WAIT_SECONDS.observe(&[result], took);
        tracing::debug!(pod = name, result, ?took, "withdrew endpoints");
        took
    };
    let wait = wait.boxed().shared();
    let deletion_grace = pod.metadata.deletion_grace_period_seconds;
    let delays_since = Arc::default();
    let withdrawal =
        Withdrawal { wait, charged_max, started, delays_since, deletion_grace, hurried };
    withdrawal.heed_deadline(pod, state);
    Some(withdrawal)
}

/// Waits for the confirmation and then for `closed`, and returns the label of how far that got.
async fn outcome<Closed: Future<Output = ()>>(
    withdrawn: Withdrawn,
    limit: Duration,
    closed: impl FnOnce(Vec<SocketAddr>) -> Closed,
) -> &'static str {
    let mut end = pin!(timeout(limit, withdrawn.patience));
    let endpoints = tokio::select! { biased;
        endpoints = withdrawn.confirmed => endpoints,
        _ = &mut end => return "unconfirmed",
    };
    tokio::select! { biased;
        () = closed(endpoints) => "drained",
        _ = end => "connections_open",
    }
}

/// Waits until the sandbox in a cgroup has no TCP connection at the endpoints.
async fn closed(cgroup: String, endpoints: Vec<SocketAddr>) {
    // Concurrency is limited, because each listing walks all sockets of the machine and all pods
    // may stop at once.
    static READERS: Semaphore = Semaphore::const_new(2);
    let mut pauses = Backoff::new(TRANSIT, POLL_MAX);
    loop {
        sleep(pauses.next_exact_delay()).await;
        let permit = READERS.acquire().await;
        let cgroup = cgroup.clone();
        let endpoints = endpoints.clone();
        let are_open = spawn_blocking(move || {
            let _permit = permit;
            connections::are_open(&cgroup, &endpoints)
        });
        if !are_open.await.unwrap_or(false) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endless() -> Withdrawal {
        Withdrawal {
            delays_since: Arc::default(),
            wait: std::future::pending().boxed().shared(),
            charged_max: Duration::from_secs(2),
            started: Instant::now(),
            deletion_grace: Some(30),
            hurried: CancellationToken::new(),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_time_is_granted_while_hooks_run() {
        let withdrawal = endless();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(withdrawal.uncharged(), Duration::ZERO);
        withdrawal.note_ready_for_signal();
        sleep(Duration::from_secs(2)).await;
        assert_eq!(withdrawal.uncharged(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_shorter_grace_period_takes_back_the_granted_time() {
        let withdrawal = endless();
        withdrawal.note_ready_for_signal();
        sleep(Duration::from_secs(7)).await;
        let mut pod = Pod::default();
        for (grace, taken_back, uncharged) in [(30, 0, 5), (10, 5, 0), (10, 0, 0)] {
            pod.metadata.deletion_grace_period_seconds = Some(grace);
            let taken = withdrawal.heed_deadline(&pod, &WorkerState::default());
            assert_eq!(
                (taken.as_secs(), withdrawal.uncharged().as_secs()),
                (taken_back, uncharged)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_late_confirmation_leaves_time_for_the_connections() {
        // The times are seconds. The connections end one second after the confirmation.
        for (confirmed, patience, limit, expected) in [
            (3, 6, 15, ("drained", 4)),
            (3, 2, 15, ("unconfirmed", 2)),
            (3, 6, 1, ("unconfirmed", 1)),
            (3, 3, 15, ("connections_open", 3)),
            (3, 6, 3, ("connections_open", 3)),
        ] {
            let after = |seconds| sleep(Duration::from_secs(seconds));
            let started = Instant::now();
            let withdrawn = Withdrawn {
                confirmed: after(confirmed).map(|()| Vec::new()).boxed(),
                patience: after(patience).boxed(),
                usual_limit: Duration::from_secs(2),
            };
            let result = outcome(withdrawn, Duration::from_secs(limit), |_| after(1)).await;
            assert_eq!((result, started.elapsed().as_secs()), expected);
        }
    }
}
