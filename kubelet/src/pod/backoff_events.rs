//! Events about back-offs: one when a back-off begins, not one per sync.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kontiki_kubelet_core::spec::PodExt;

use crate::{
    node::context::Context,
    pod::{lifecycle::PodPlan, worker_state::WorkerState},
};

/// Records events about back-offs.
#[derive(Default)]
pub struct BackoffEvents {
    /// By container name: the reason of the last event, and what identifies its back-off.
    recorded: BTreeMap<String, (&'static str, String)>,
}

impl BackoffEvents {
    /// Records events for back-offs that have none yet.
    pub fn record(&mut self, context: &Context, pod: &Pod, state: &WorkerState, plan: &PodPlan) {
        for (name, waiting) in &plan.waiting {
            let backoff = match waiting.reason {
                "CrashLoopBackOff" => format!("{:?}", state.backoffs.get(name)),
                "ImagePullBackOff" => format!("{:?}", state.failures.get(name).map(|f| f.at)),
                _ => continue,
            };
            let event = (waiting.reason, backoff);
            if self.recorded.get(name) == Some(&event) {
                continue;
            }
            if waiting.reason == "CrashLoopBackOff" {
                let pod_name = pod.log_name();
                let message =
                    format!("Back-off restarting failed container {name} in pod {pod_name}");
                context.node.warning(pod, Some(name), "BackOff", &message);
            } else {
                let container = pod.container(name);
                let image = container.as_ref().and_then(|container| container.image.as_deref());
                let message = format!("Back-off pulling image {:?}", image.unwrap_or_default());
                context.node.event(pod, Some(name), "BackOff", &message);
                context.node.warning(pod, Some(name), "Failed", "Error: ImagePullBackOff");
            }
            self.recorded.insert(name.clone(), event);
        }
    }
}
