//! `spec.podFailurePolicy`: what a failed pod means for its Job.

use k8s_openapi::api::batch::v1::{
    JobSpec, PodFailurePolicyOnExitCodesRequirement, PodFailurePolicyRule,
};
use kontiki_api::Object;

use crate::cluster_cache::{CachedPod, ExitCode};

/// What follows from a failed pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Consequence {
    /// It counts towards `backoffLimit`.
    Count,
    /// It does not count.
    Ignore,
    FailIndex,
    /// The Job fails, with this message.
    FailJob(String),
}

/// The first rule that matches a failed pod, with its index and why it matches.
pub(super) fn first_match<'a>(
    spec: &'a JobSpec,
    pod: &CachedPod,
) -> Option<(usize, &'a PodFailurePolicyRule, String)> {
    let rules = spec.pod_failure_policy.iter().flat_map(|policy| &policy.rules).enumerate();
    let mut matching = rules.filter_map(|(at, rule)| Some((at, rule, matches(rule, pod)?)));
    matching.next()
}

/// Applies the first rule that matches a failed pod.
pub(super) fn apply(spec: &JobSpec, pod: &CachedPod) -> Consequence {
    let Some((at, rule, cause)) = first_match(spec, pod) else { return Consequence::Count };
    match rule.action.as_str() {
        "Ignore" => Consequence::Ignore,
        "FailIndex" => Consequence::FailIndex,
        "FailJob" => {
            Consequence::FailJob(format!("{cause} matching {} rule at index {at}", rule.action))
        }
        _ => Consequence::Count,
    }
}

/// Why a rule matches a pod, if it does.
fn matches(rule: &PodFailurePolicyRule, pod: &CachedPod) -> Option<String> {
    let name = format!("{}/{}", pod.namespace(), pod.name());
    if let Some(required) = &rule.on_exit_codes {
        let mut codes = pod.job.iter().flat_map(|job| &job.exit_codes);
        let ExitCode { container, code } = codes.find(|code| has_code(required, code))?;
        return Some(format!("Container {container} for pod {name} failed with exit code {code}"));
    }
    let patterns = rule.on_pod_conditions.as_ref()?;
    let mut conditions = pod.status.conditions.iter().flatten();
    let condition = conditions.find(|condition| {
        patterns.iter().any(|pattern| {
            let status = pattern.status.as_deref().unwrap_or("True");
            pattern.type_ == condition.type_ && status == condition.status
        })
    })?;
    Some(format!("Pod {name} has condition {}", condition.type_))
}

fn has_code(required: &PodFailurePolicyOnExitCodesRequirement, exit: &ExitCode) -> bool {
    let is_listed = required.values.contains(&exit.code);
    required.container_name.as_ref().is_none_or(|name| *name == exit.container)
        && match required.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
}
