//! The pods of an autoscaler's target. No other autoscaler may select one of them.

use kontiki_api::Object;

use super::{Observed, scale};
use crate::cluster_cache::CachedPod;

/// Why the target's pods are not known.
pub(super) struct SelectorProblem {
    /// The reason of its Event.
    pub event: &'static str,
    pub error: String,
    /// Reason and message of the condition.
    pub reason: &'static str,
    pub message: String,
}

impl SelectorProblem {
    fn new(reason: &'static str, error: String) -> SelectorProblem {
        SelectorProblem { event: reason, message: error.clone(), reason, error }
    }
}

impl Observed<'_> {
    /// The selector of the target's pods, and the pods.
    pub(super) fn select_pods(&self) -> Result<(String, Vec<&CachedPod>), SelectorProblem> {
        let selector = self.scale.pods.to_text().map_err(|error| {
            let error = format!(
                "couldn't convert selector into a corresponding internal selector object: {error}"
            );
            SelectorProblem::new("InvalidSelector", error)
        })?;
        if selector.is_empty() {
            return Err(SelectorProblem {
                event: "SelectorRequired",
                error: "selector is required".to_owned(),
                reason: "InvalidSelector",
                message: "the HPA target's scale is missing a selector".to_owned(),
            });
        }
        let namespace = self.scaler.namespace();
        let pods =
            self.cache.pod_index.selected(namespace, |labels| self.scale.pods.matches(labels));
        let scalers = self.cache.horizontal_pod_autoscalers.in_namespace(namespace);
        let selecting = scalers.filter(|other| {
            scale::resolve(self.cache, other, self.context.responses)
                .is_ok_and(|scale| pods.iter().any(|pod| scale.pods.matches(&*pod.labels)))
        });
        let selecting: Vec<String> =
            selecting.map(|other| format!("{{{} {namespace}}}", other.name())).collect();
        if selecting.len() > 1 {
            let error = format!(
                "pods by selector {selector} are controlled by multiple HPAs: [{}]",
                selecting.join(" ")
            );
            return Err(SelectorProblem::new("AmbiguousSelector", error));
        }
        Ok((selector, pods))
    }
}
