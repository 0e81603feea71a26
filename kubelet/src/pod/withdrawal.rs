//! Delays the stop signal of a pod behind a Service until no node sends the pod new connections and
//! its existing connections have ended.

mod connections;

use std::{net::SocketAddr, pin::pin, sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::backoff::Backoff;
use kontiki_kubelet_core::{metrics::Histogram, spec::PodExt};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{Instant, sleep, timeout},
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

/// The future that waits for one pod's withdrawal. All containers of the pod share it.
pub type Withdrawal = Shared<BoxFuture<'static, ()>>;

/// Returns the time limit of a withdrawal. A container keeps at least half of its grace period.
pub(crate) fn limit(grace: Duration) -> Duration {
    grace / 2
}

/// Returns whether a pod should be withdrawn from its Services before it stops. Force-deleted pods
/// skip the wait, because their replacement may already be starting.
pub(crate) fn applies(pod: &Pod, state: &WorkerState) -> bool {
    !state.removed && (pod.is_deleting() || state.ends_with_node())
}

/// Starts waiting for a pod's withdrawal. Returns `None` if the pod has no ready sandbox or is not
/// behind a Service.
pub(crate) fn begin(
    context: &Context,
    pod: &Arc<Pod>,
    runtime: &PodRuntimeStatus,
    grace: Duration,
) -> Option<Withdrawal> {
    let sandbox = container_cgroup(&context.cgroups().pod(pod), &runtime.ready_sandbox()?.id);
    let published = if pod.is_static() { context.cache.mirror(pod)? } else { pod.clone() };
    let withdrawn = context.options.pod_network.withdrawn(&published)?;
    let started = Instant::now();
    let name = pod.log_name();
    let wait = async move {
        let result = outcome(withdrawn, limit(grace), |endpoints| closed(sandbox, endpoints)).await;
        WAIT_SECONDS.observe(&[result], started.elapsed());
        tracing::debug!(pod = name, result, took = ?started.elapsed(), "withdrew endpoints");
    };
    Some(wait.boxed().shared())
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
            };
            let result = outcome(withdrawn, Duration::from_secs(limit), |_| after(1)).await;
            assert_eq!((result, started.elapsed().as_secs()), expected);
        }
    }
}
