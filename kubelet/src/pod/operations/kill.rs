//! Stops a container: pre-stop hook, stop signal, SIGKILL after the grace period.

use std::time::Duration;

use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::spec::PodExt;
use tokio::time::{Instant, timeout};

use super::{OperationContext, OperationResult, hooks, kill_message};
use crate::pod::lifecycle::KillReason;

/// The grace period that is left for a container after a hook that used all of it.
const MINIMUM_GRACE: Duration = Duration::from_secs(2);

pub(super) async fn kill(
    pod_context: &OperationContext,
    id: &str,
    name: &str,
    grace: Duration,
    reason: KillReason,
) -> OperationResult {
    let OperationContext { context, pod, .. } = pod_context;
    context.node.event(pod, Some(name), "Killing", &kill_message(name, reason));
    let started = Instant::now();
    let container = pod.container(name);
    let container = container.as_deref();
    let hook = container
        .and_then(|container| container.lifecycle.as_ref())
        .and_then(|lifecycle| lifecycle.pre_stop.as_ref());
    if let (Some(hook), Some(container)) = (hook, container)
        && !grace.is_zero()
    {
        let problem = match timeout(grace, hooks::run(pod_context, container, id, hook)).await {
            Ok(Ok(())) => None,
            Ok(Err(problem)) => Some(error_chain(&problem)),
            Err(_) => Some("it did not end within the grace period".to_owned()),
        };
        if let Some(problem) = problem {
            let message = format!("PreStopHook failed: {problem}");
            context.node.warning(pod, Some(name), "FailedPreStopHook", &message);
        }
    }
    let left = grace.saturating_sub(started.elapsed()).max(MINIMUM_GRACE.min(grace));
    match context.runtime.stop_container(id, left).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            OperationResult::Failed { reason: "FailedKillPod", message: error.message().to_owned() }
        }
    }
}
