//! The usage of pods, and the scopes of quotas for pods.

use jiff::Timestamp;
use kontiki_json::Value;

use super::{CLASS_PREFIX, ComputeResources, ResourceList, is_extended_resource};
use crate::{meta, quantity::Quantity};

const COMPUTE: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const HUGE_PAGES: &str = "hugepages-";
pub(super) const REQUESTS: &str = "requests.";

pub(super) fn tracks(name: &str) -> bool {
    let compute = |name: &str| COMPUTE.contains(&name);
    if name == "pods" || compute(name) || name.starts_with(HUGE_PAGES) {
        return true;
    }
    if name.strip_prefix("limits.").is_some_and(compute) {
        return true;
    }
    name.strip_prefix(REQUESTS)
        .is_some_and(|rest| compute(rest) || rest.starts_with(HUGE_PAGES) || is_device(rest))
}

/// Whether a name is an extended resource, or that of a DeviceClass.
pub(super) fn is_device(name: &str) -> bool {
    is_extended_resource(name) || name.starts_with(CLASS_PREFIX)
}

/// Adds the usage of a pod. A terminated pod, or one whose grace period has expired, has none.
pub(super) fn add_usage(pod: &Value, now: Timestamp, usage: &mut ResourceList) {
    if is_terminated(pod, now) {
        return;
    }
    usage.insert("pods".to_owned(), Quantity::from_units(1));
    add_compute(&ComputeResources::for_pod(&pod["spec"]), usage);
}

fn add_compute(requirements: &ComputeResources, usage: &mut ResourceList) {
    for (name, amount) in &requirements.requests {
        if COMPUTE.contains(&name.as_str()) || name.starts_with(HUGE_PAGES) {
            usage.insert(name.clone(), *amount);
            usage.insert(format!("{REQUESTS}{name}"), *amount);
        } else if is_device(name) {
            usage.insert(format!("{REQUESTS}{name}"), *amount);
        }
    }
    for (name, amount) in &requirements.limits {
        if COMPUTE.contains(&name.as_str()) {
            usage.insert(format!("limits.{name}"), *amount);
        }
    }
}

fn is_terminated(pod: &Value, now: Timestamp) -> bool {
    if matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) {
        return true;
    }
    let metadata = &pod["metadata"];
    let deletion = metadata["deletionTimestamp"].as_str().and_then(meta::parse_time);
    let grace = metadata["deletionGracePeriodSeconds"].as_i64();
    let (Some(deletion), Some(grace)) = (deletion, grace) else { return false };
    let grace = std::time::Duration::from_secs(u64::try_from(grace).unwrap_or(0));
    deletion.checked_add(grace).is_ok_and(|end| now > end)
}

/// The CPU and memory requirements that a quota makes mandatory and that containers of a pod do not
/// specify.
pub(super) fn missing_requirements(pod: &Value, required: &[&str]) -> Option<String> {
    const NAMED: [&str; 6] =
        ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
    let mut missing = Vec::new();
    for name in NAMED.iter().filter(|name| required.contains(name)) {
        let mut containers: Vec<&str> = ["containers", "initContainers"]
            .into_iter()
            .flat_map(|field| pod["spec"][field].as_array().into_iter().flatten())
            .filter(|container| {
                let mut own = ResourceList::new();
                add_compute(&ComputeResources::from_resources(&container["resources"]), &mut own);
                !own.contains_key(*name)
            })
            .map(|container| container["name"].as_str().unwrap_or_default())
            .collect();
        containers.sort_unstable();
        containers.dedup();
        if !containers.is_empty() {
            missing.push(format!("{name} for: {}", containers.join(",")));
        }
    }
    (!missing.is_empty()).then(|| format!("must specify {}", missing.join("; ")))
}

/// Whether a pod matches a scope.
pub(super) fn in_scope(pod: &Value, scope: &str, expression: &Value) -> bool {
    let spec = &pod["spec"];
    let terminating = spec["activeDeadlineSeconds"].as_i64().is_some_and(|seconds| seconds >= 0);
    match scope {
        "Terminating" => terminating,
        "NotTerminating" => !terminating,
        "BestEffort" => is_best_effort(spec),
        "NotBestEffort" => !is_best_effort(spec),
        "PriorityClass" => super::matches_class(spec["priorityClassName"].as_str(), expression),
        "CrossNamespacePodAffinity" => crosses_namespaces(&spec["affinity"]),
        _ => false,
    }
}

fn is_best_effort(spec: &Value) -> bool {
    let has_no_requirements =
        |resources: &Value| {
            let requirements = ComputeResources::from_resources(resources);
            requirements.requests.iter().chain(&requirements.limits).all(|(name, amount)| {
                !matches!(name.as_str(), "cpu" | "memory") || amount.is_zero()
            })
        };
    let all = ["containers", "initContainers"]
        .into_iter()
        .flat_map(|field| spec[field].as_array().into_iter().flatten());
    has_no_requirements(&spec["resources"])
        && all.into_iter().all(|container| has_no_requirements(&container["resources"]))
}

fn crosses_namespaces(affinity: &Value) -> bool {
    let crosses = |term: &Value| {
        term["namespaces"].as_array().is_some_and(|all| !all.is_empty())
            || term["namespaceSelector"].is_object()
    };
    ["podAffinity", "podAntiAffinity"].into_iter().any(|kind| {
        let list = |field: &str| affinity[kind][field].as_array().into_iter().flatten();
        list("requiredDuringSchedulingIgnoredDuringExecution").any(crosses)
            || list("preferredDuringSchedulingIgnoredDuringExecution")
                .any(|weighted| crosses(&weighted["podAffinityTerm"]))
    })
}
