//! Background work for all pods: containerd's events, orphaned pods, metrics.

use std::{sync::Arc, time::Duration};

use k8s_cri::v1 as cri;
use kontiki_base::backoff::Backoff;
use kontiki_kubelet_core::PodWorkers;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    metrics,
    node::{cgroups, context::Context, orphaned_pods},
    runtime::{Runtime, events::Events},
};

/// How often all pods are synced without an event.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The second sync is soon after the start: containers may exit before the kubelet receives events.
const SECOND_RESYNC_DELAY: Duration = Duration::from_secs(2);
/// How often containers are counted.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// Dispatches containerd's events to the pod workers. After a reconnect all workers sync, because
/// events may have been missed.
pub async fn dispatch_runtime_events(context: Arc<Context>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    loop {
        match Events::subscribe(&context.runtime).await {
            Ok(mut events) => {
                backoff.reset();
                context.workers.wake_all();
                while let Some(event) = events.next().await {
                    let pod = context.containers.pod_uid(event.container_id());
                    if let Some(inbox) = pod.and_then(|uid| context.workers.inbox(&uid)) {
                        inbox.exited(event.container_id());
                    }
                }
                backoff.wait().await;
            }
            Err(status) => {
                backoff.failed("subscribe to containerd's events", status.message()).await
            }
        }
    }
}

/// Periodically syncs all pods, removes orphaned pods and updates the weights of cgroups.
pub async fn resync_periodically(context: Arc<Context>) {
    context.cache.pods.synced().await;
    let mut delay = SECOND_RESYNC_DELAY;
    loop {
        context.workers.wake_all();
        orphaned_pods::remove_orphaned_pods(&context).await;
        cgroups::update_weights(&context).await;
        retry_unstaging(&context, Instant::now() + delay).await;
        delay = RESYNC_INTERVAL;
    }
}

/// Until `end`, removes orphaned pods soon after a deleted pod has left a volume staged, because
/// another node may wait for that volume. A driver that registers ends the pause.
async fn retry_unstaging(context: &Context, end: Instant) {
    let mut backoff = Backoff::new(Duration::from_secs(1), RESYNC_INTERVAL);
    // An attempt skips a pod whose worker has not ended yet, and so reports no new failure.
    while context.volumes.awaits_unstaging()
        || timeout_at(end, context.volumes.unstage_failed()).await.is_ok()
    {
        let due = Instant::now() + backoff.next_delay();
        if timeout_at(due.min(end), context.volumes.driver_registered()).await.is_ok() {
            backoff.reset();
        } else if due >= end {
            return;
        }
        orphaned_pods::remove_orphaned_pods(context).await;
    }
}

/// Periodically updates the metrics of running containers.
pub async fn count_containers_periodically(context: Arc<Context>) {
    loop {
        let started = Instant::now();
        let before = context.state.start_relist(started).unwrap_or(started);
        if let Ok(containers) = context.runtime.containers(None).await {
            metrics::node::observe_relist(started.elapsed(), started - before);
            update_running_metrics(&context.runtime, &containers).await;
        }
        sleep(COUNT_INTERVAL).await;
    }
}

async fn update_running_metrics(runtime: &Runtime, containers: &[cri::Container]) {
    let in_state = |state: cri::ContainerState| {
        containers.iter().filter(|container| container.state() == state).count()
    };
    let sandboxes = runtime.sandboxes(None).await.unwrap_or_default();
    let ready =
        sandboxes.iter().filter(|s| s.state() == cri::PodSandboxState::SandboxReady).count();
    metrics::set_running(
        ready,
        in_state(cri::ContainerState::ContainerRunning),
        in_state(cri::ContainerState::ContainerExited),
        in_state(cri::ContainerState::ContainerCreated),
    );
}
