//! Graceful node shutdown: when the machine is about to shut down, pods are terminated in the order
//! of their priorities ([`plan`], pure) while a lock of systemd-logind ([`logind`]) delays it.

mod logind;
pub mod plan;

use std::{path::PathBuf, sync::Arc, time::Duration};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kontiki_api::Object;
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_client::{EventType, Regarding};
use kontiki_kubelet_core::{
    PodWorkers,
    spec::{PodExt, is_terminal},
    state_file::StateFile,
};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use self::{logind::Logind, plan::Periods};
use crate::{
    metrics,
    node::context::Context,
    pod::{
        inbox::Stage,
        worker_state::{Eviction, SHUTDOWN_REASON, WorkerState},
    },
};

/// How long the API server may take to learn that pods have ended. It may be shutting down too.
const REPORT_MAX: Duration = Duration::from_secs(2);
/// How often terminating pods are looked at. Their end has several steps without a common event.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How pods are stopped when the machine shuts down.
#[derive(Clone, Debug)]
pub struct Options {
    /// The grace period for each priority range. A total of zero disables graceful shutdown.
    pub periods: Periods,
    /// The address of the D-Bus; `None` is the system bus.
    pub bus: Option<String>,
    /// The directory with additions to the configuration of logind.
    pub logind_config_dir: PathBuf,
}

impl Default for Options {
    fn default() -> Options {
        let logind_config_dir = PathBuf::from("/run/systemd/logind.conf.d");
        Options { periods: Periods::default(), bus: None, logind_config_dir }
    }
}

/// The times of the last shutdown, for metrics after the next boot.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Times {
    start_time: Timestamp,
    end_time: Option<Timestamp>,
}

/// Delays shutdowns of the machine until the task is stopped.
pub async fn follow(context: Arc<Context>) {
    if context.options.shutdown.periods.total().is_zero() {
        return;
    }
    let last = tokio::fs::read(state_file(&context).path()).await.unwrap_or_default();
    if let Ok(Times { start_time, end_time }) = serde_json::from_slice(&last) {
        metrics::node::set_shutdown(start_time, end_time);
    }
    let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
    loop {
        match Box::pin(Logind::connect(context.options.shutdown.bus.as_deref())).await {
            Ok(logind) => {
                let Err(error) = Box::pin(delay_shutdowns(&context, logind, &mut backoff)).await;
                let action = "delay the shutdown of the machine with systemd-logind";
                backoff.failed(action, error).await;
            }
            // Many hosts have no logind, and on other hosts it may start later.
            Err(error) => {
                if backoff.failures() == 0 {
                    tracing::info!("no graceful node shutdown without systemd-logind: {error}");
                }
                backoff.wait().await;
            }
        }
    }
}

async fn delay_shutdowns(
    context: &Context,
    mut logind: Logind,
    backoff: &mut Backoff,
) -> zbus::Result<std::convert::Infallible> {
    let options = &context.options.shutdown;
    logind.allow_delay(options.periods.total() + REPORT_MAX, &options.logind_config_dir).await?;
    loop {
        // logind refuses this during a shutdown.
        let lock = logind.inhibit().await?;
        backoff.reset();
        if context.state.set_shutting_down(false) {
            announce(context, "cancellation");
        }
        logind.until_shutting_down(true).await?;
        // Later pods are rejected, and must not be terminated as well.
        let pods = context.workers.pods_before(|| {
            context.state.set_shutting_down(true);
        });
        announce(context, "event");
        let mut cancelled = std::pin::pin!(logind.until_shutting_down(false));
        tokio::select! { biased;
            () = terminate_all(context, &pods) => drop(lock),
            outcome = &mut cancelled => {
                if outcome.is_err() {
                    // The D-Bus connection is lost but the inhibitor lock still holds, so finish
                    // terminating pods.
                    terminate_all(context, &pods).await;
                }
                outcome?;
                continue;
            }
        }
        cancelled.await?;
    }
}

/// Returns the pod with its deletion timestamp hidden if the node is shutting down and it is not
/// yet the pod's turn to stop. Controllers may delete the pods of a node that is not ready, which
/// would otherwise break the shutdown order.
pub fn with_deletion_deferred(context: &Context, pod: &Arc<Pod>, state: &WorkerState) -> Arc<Pod> {
    let waits = state.evicted.is_none() && state.stopping_since.is_none();
    let mut pod = pod.clone();
    if waits && pod.is_deleting() && context.state.is_shutting_down() {
        Arc::make_mut(&mut pod).metadata.deletion_timestamp = None;
    }
    pod
}

/// Tells the pods' workers and the users that a shutdown has begun or was cancelled.
fn announce(context: &Context, what: &str) {
    context.workers.wake_all();
    let message = format!("Shutdown manager detected shutdown {what}");
    tracing::info!("{message}");
    let mut node = Node::default();
    node.metadata.name = Some(context.options.node_name.clone());
    node.metadata.uid = node.metadata.name.clone();
    context.node.recorder.record(Regarding::object(&node), EventType::Normal, "Shutdown", &message);
}

async fn terminate_all(context: &Context, pods: &[Arc<Pod>]) {
    let start_time = Timestamp::now();
    record(context, Times { start_time, end_time: None }).await;
    let pods = Vec::from_iter(pods.iter().filter(|pod| !has_ended(context, pod)).cloned());
    for (period, group) in context.options.shutdown.periods.groups(&pods) {
        let deadline = Instant::now() + period;
        for (pod, inbox) in
            group.iter().filter_map(|pod| Some((pod, context.workers.inbox(pod.uid())?)))
        {
            inbox.evict(Eviction {
                reason: SHUTDOWN_REASON,
                message: "Pod was terminated in response to imminent node shutdown.".to_owned(),
                is_disruption: true,
                grace_period: pod.grace_period().min(period),
            });
        }
        until_all(context, &group, deadline, has_ended).await;
        // Volumes are released once the API has the final phase. Their drivers stop later.
        if until_all(context, &group, deadline.min(Instant::now() + REPORT_MAX), is_reported).await
        {
            until_all(context, &group, deadline, has_no_volumes).await;
        }
    }
    until_all(context, &pods, Instant::now() + REPORT_MAX, is_reported).await;
    record(context, Times { start_time, end_time: Some(Timestamp::now()) }).await;
    tracing::info!(pods = pods.len(), "terminated the pods, the shutdown can go on");
}

/// Returns whether all pods have reached a state in time.
async fn until_all(
    context: &Context,
    pods: &[Arc<Pod>],
    deadline: Instant,
    is_done: fn(&Context, &Pod) -> bool,
) -> bool {
    while !pods.iter().all(|pod| is_done(context, pod)) {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}

fn has_ended(context: &Context, pod: &Pod) -> bool {
    context.workers.inbox(pod.uid()).is_none_or(|inbox| inbox.stage() == Stage::Ended)
}

fn is_reported(context: &Context, pod: &Pod) -> bool {
    let latest = context.workers.inbox(pod.uid()).and_then(|inbox| inbox.latest());
    pod.is_static() || latest.is_none_or(|latest| is_terminal(latest.phase()))
}

fn has_no_volumes(context: &Context, pod: &Pod) -> bool {
    let records = std::fs::read_dir(context.options.paths().storage_records(pod.uid()));
    pod.is_static() || records.into_iter().flatten().next().is_none()
}

fn state_file(context: &Context) -> StateFile {
    StateFile::new(context.options.data_dir.join("graceful_node_shutdown_state"))
}

async fn record(context: &Context, times: Times) {
    metrics::node::set_shutdown(times.start_time, times.end_time);
    let encode = move || serde_json::to_vec(&times).expect("times are strings");
    if let Err(problem) = state_file(context).write(encode).await {
        tracing::warn!("{}", error_chain(&problem));
    }
}
