//! When the worker's pod gets resources of the node, and when it returns them.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Pod, PodStatus};
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_client::ObjectKey;
use kontiki_kubelet_core::spec::{PodExt, is_terminal};
use tokio::time::timeout;

use super::Worker;
use crate::{
    metrics,
    node::{
        allocation::{self, Admission},
        context::Context,
    },
    pod::{
        admission::{
            Rejection,
            placement::{self, Mismatch},
        },
        inbox::Stage,
        observed::PodRuntimeStatus,
    },
};

/// The limit for reading the Node, which also delays the kubelet's shutdown.
const NODE_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a new pod waits before the Node is read again.
const NODE_READ_RETRY: Duration = Duration::from_secs(2);

impl Worker {
    /// Admits or rejects a new pod. While the pod waits for other pods to terminate, or for a server,
    /// it returns the time until the next attempt.
    pub(super) async fn admit(&mut self, runtime: &PodRuntimeStatus) -> Option<Duration> {
        let is_ending =
            self.state.removed || self.state.evicted.is_some() || self.pod.is_deleting();
        if self.inbox.stage() != Stage::New || is_ending || self.has_ended() {
            return None;
        }
        let has_run = !runtime.sandboxes.is_empty() || allocation::was_admitted(&self.pod);
        // A static pod has to start without a server, so it cannot depend on the Node object.
        let mismatch = if has_run || self.pod.is_static() {
            Some(Mismatch::default())
        } else {
            compare_with_node(&self.context, &self.pod).await
        };
        let Some(mismatch) = mismatch else { return Some(NODE_READ_RETRY) };
        match allocation::admit(&self.context, &self.inbox, &self.pod, has_run, mismatch) {
            Admission::Admitted => {}
            Admission::Waiting => return Some(self.context.pod_runtime.resync_interval()),
            Admission::Rejected { reason, message } => {
                self.context.node.warning(&self.pod, None, &reason, &message);
                metrics::resources::count_rejection(&reason);
                let status =
                    Rejection { reason: "", message }.status(&self.pod, self.reporter.reported());
                let status = PodStatus { reason: Some(reason), ..status };
                self.reporter.report(&self.context, &self.pod, status);
                self.state.rejected = true;
            }
        }
        None
    }

    /// Releases the resources of a terminated pod without waiting for the API server. The scheduler
    /// may send the next pod as soon as it learns of the termination.
    pub(super) fn release_if_ended(&self) {
        if self.inbox.stage() != Stage::Ended && (self.has_ended() || self.state.torn_down) {
            allocation::release(&self.context, &self.inbox, self.pod.uid());
        }
    }

    fn has_ended(&self) -> bool {
        is_terminal(self.reporter.reported().phase.as_deref().unwrap_or_default())
    }
}

/// Compares a new pod with the labels and taints of the Node. Returns `None` if that cannot be
/// decided yet.
async fn compare_with_node(context: &Context, pod: &Pod) -> Option<Mismatch> {
    let key = ObjectKey::new("", &context.options.node_name);
    let is_allowed = match context.cache.nodes.get(&key) {
        Some(cached) => Mismatch::between(pod, &cached).is_empty(),
        None => !placement::restricts_nodes(pod),
    };
    if is_allowed {
        return Some(Mismatch::default());
    }
    // A rejection is final, so it waits for the labels of this start, and never rests on the cache:
    // the pod may arrive before the change of the Node that has let the scheduler place it here.
    if !context.state.has_applied_labels() {
        return None;
    }
    let reading = context.node.client.get::<Node>("", &context.options.node_name);
    let problem = match timeout(NODE_READ_TIMEOUT, reading).await {
        Ok(Ok(node)) => return Some(Mismatch::between(pod, &node)),
        Ok(Err(error)) => error_chain(&error),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::debug!(pod = pod.log_name(), "cannot read the Node to admit the pod: {problem}");
    None
}
