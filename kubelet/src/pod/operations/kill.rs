//! Stops a container: pre-stop hook and withdrawal from Services, stop signal, SIGKILL after the
//! grace period.

use std::time::Duration;

use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::spec::PodExt;
use tokio::time::{Instant, timeout};

use super::{OperationContext, OperationResult, hooks, kill_message};
use crate::pod::{lifecycle::KillReason, withdrawal};

/// The grace period that is left for a container after a hook that used all of it.
const MINIMUM_GRACE: Duration = Duration::from_secs(2);

pub(super) async fn kill(
    pod_context: &OperationContext,
    id: &str,
    name: &str,
    grace: Duration,
    reason: KillReason,
) -> OperationResult {
    let hook = Box::pin(pre_stop(pod_context, id, name, grace));
    let left = before_signal(pod_context, name, grace, reason, hook).await;
    match pod_context.context.runtime.stop_container(id, left).await {
        Ok(()) => OperationResult::Done,
        Err(error) => {
            OperationResult::Failed { reason: "FailedKillPod", message: error.message().to_owned() }
        }
    }
}

/// Records the `Killing` event, then runs the pre-stop hook while waiting for the withdrawal from
/// Services. Returns the remaining grace period.
pub(super) async fn before_signal(
    pod_context: &OperationContext,
    name: &str,
    grace: Duration,
    reason: KillReason,
    hook: impl Future<Output = ()>,
) -> Duration {
    let OperationContext { context, pod, .. } = pod_context;
    context.node.event(pod, Some(name), "Killing", &kill_message(name, reason));
    let started = Instant::now();
    let hook = async {
        hook.await;
        if let Some(withdrawal) = &pod_context.withdrawal {
            withdrawal.note_ready_for_signal();
        }
        started.elapsed()
    };
    let withdrawn = async {
        let Some(withdrawal) = pod_context.withdrawal.clone() else { return Duration::ZERO };
        // The grace period may have become shorter since the wait began.
        let _ = timeout(withdrawal::limit(grace), withdrawal.wait).await;
        started.elapsed().min(withdrawal.charged_max)
    };
    let (hook_took, charged) = tokio::join!(hook, withdrawn);
    time_to_sigkill(grace, hook_took, charged)
}

/// Returns the time from the stop signal to SIGKILL. The runtime counts whole seconds, so the times
/// that are spent are rounded down, and never make SIGKILL come early.
fn time_to_sigkill(grace: Duration, hook_took: Duration, charged: Duration) -> Duration {
    let hook_took = Duration::from_secs(hook_took.as_secs());
    let after_hook = grace.saturating_sub(hook_took).max(MINIMUM_GRACE.min(grace));
    let waited = charged.saturating_sub(hook_took).min(withdrawal::limit(grace));
    after_hook.saturating_sub(Duration::from_secs(waited.as_secs()))
}

async fn pre_stop(pod_context: &OperationContext, id: &str, name: &str, grace: Duration) {
    let OperationContext { context, pod, .. } = pod_context;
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
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hook_and_withdrawal_count_towards_the_grace_period() {
        for (grace, hook_took, charged, expected) in [
            (30.0, 0.0, 0.1, 30),
            (30.0, 0.001, 0.0, 30),
            (30.0, 5.5, 2.0, 25),
            (30.0, 0.0, 2.0, 28),
            (30.0, 5.0, 2.0, 25),
            (30.0, 30.0, 30.0, 2),
            (2.0, 0.0, 1.0, 1),
            (1.0, 0.0, 0.5, 1),
            (1.0, 0.0, 3.0, 1),
            (0.0, 0.0, 0.0, 0),
        ] {
            let times = [grace, hook_took, charged].map(Duration::from_secs_f64);
            assert_eq!(
                time_to_sigkill(times[0], times[1], times[2]).as_secs(),
                expected,
                "{times:?}"
            );
        }
    }
}
