//! Tells the node's heartbeats whether the runtime answers, and whether the pods are reported.

use std::{sync::Arc, time::Duration};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_heartbeat::Lag;
use kontiki_kubelet_core::spec::{PodExt, mirror_of};
use tokio::time::{Instant, sleep};

use crate::node::context::Context;

const RUNTIME_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long pods whose status cannot be written may keep the other pods out of their Services.
const REPORT_WAIT_MAX: Duration = Duration::from_secs(30);

/// Measures how long the runtime is silent, by a call that even a busy runtime answers at once.
pub(crate) async fn check_runtime_periodically(context: Arc<Context>) {
    let silence = &context.options.work.runtime;
    loop {
        silence.begin();
        if context.runtime.version(cri::VersionRequest::default()).await.is_ok() {
            silence.end();
        }
        sleep(RUNTIME_CHECK_INTERVAL).await;
    }
}

/// Records when the API has this kubelet's status of every pod that it shows as running.
pub(crate) async fn confirm_pod_reports(context: Arc<Context>) {
    context.cache.pods.synced().await;
    let is_unreported = |pod: &Arc<Pod>| {
        let inbox = context.workers.inbox(mirror_of(pod).unwrap_or(pod.uid()));
        pod.phase() == "Running" && !inbox.is_some_and(|inbox| inbox.is_reported())
    };
    let work = &context.options.work;
    wait_for_reports(|| context.cache.pods.list().iter().any(is_unreported), &work.runtime).await;
    work.set_pods_reported();
}

async fn wait_for_reports(has_unreported: impl Fn() -> bool, runtime_silence: &Lag) {
    let mut since = Instant::now();
    while has_unreported() && since.elapsed() < REPORT_WAIT_MAX {
        sleep(REPORT_POLL_INTERVAL).await;
        // Without a runtime no pod can be reported, and all of them may be dead.
        if runtime_silence.elapsed() >= RUNTIME_CHECK_INTERVAL {
            since = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unreported_pod_is_passed_over_only_while_the_runtime_answers() {
        let silence = Lag::default();
        for (has_unreported, expected) in [(false, 0), (true, 30)] {
            let start = Instant::now();
            wait_for_reports(|| has_unreported, &silence).await;
            assert_eq!(start.elapsed().as_secs(), expected);
        }
        silence.begin();
        timeout(REPORT_WAIT_MAX * 3, wait_for_reports(|| true, &silence)).await.unwrap_err();
    }
}
