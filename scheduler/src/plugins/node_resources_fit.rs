//! NodeResourcesFit: a node needs enough free resources. Among feasible nodes, those with the most
//! free resources are preferred (LeastAllocated).

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, SCORE_MAX, ScorePlugin};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    resources::Resources,
    snapshot::Snapshot,
};

pub(super) struct NodeResourcesFit;

impl Plugin for NodeResourcesFit {
    fn name(&self) -> &'static str {
        "NodeResourcesFit"
    }
}

impl FilterPlugin for NodeResourcesFit {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        // Devices of DRA drivers are left to DynamicResources.
        let has_class = |name: &str| snapshot.devices().class_of_resource(name).is_some();
        PreFilter::Check(Box::new(move |node| {
            fits(pod.requested(), &node.summary.allocatable, &node.requested, &has_class)
        }))
    }
}

/// Lists all insufficient resources. Requests that exceed the node's capacity cannot be resolved by
/// preemption.
fn fits(
    requested: &Resources,
    allocatable: &Resources,
    used: &Resources,
    has_class: &dyn Fn(&str) -> bool,
) -> FilterStatus {
    let mut reasons = Vec::new();
    let mut unresolvable = false;
    if used.pods + requested.pods > allocatable.pods {
        reasons.push(Reason::new("Too many pods"));
    }
    let mut require = |requested: i64, allocatable: i64, used: i64, reason: &dyn Fn() -> Reason| {
        if requested > 0 && requested > allocatable - used {
            unresolvable |= requested > allocatable;
            reasons.push(reason());
        }
    };
    require(requested.milli_cpu, allocatable.milli_cpu, used.milli_cpu, &|| {
        Reason::new("Insufficient cpu")
    });
    require(requested.memory, allocatable.memory, used.memory, &|| {
        Reason::new("Insufficient memory")
    });
    require(
        requested.ephemeral_storage,
        allocatable.ephemeral_storage,
        used.ephemeral_storage,
        &|| Reason::new("Insufficient ephemeral-storage"),
    );
    for (name, amount) in &requested.scalars {
        if allocatable.scalar(name) == 0 && has_class(name) {
            continue;
        }
        require(*amount, allocatable.scalar(name), used.scalar(name), &|| {
            format!("Insufficient {name}").into()
        });
    }
    match (reasons.is_empty(), unresolvable) {
        (true, _) => FilterStatus::Fits,
        (false, false) => FilterStatus::Unschedulable(reasons),
        (false, true) => FilterStatus::UnschedulableAndUnresolvable(reasons),
    }
}

impl ScorePlugin for NodeResourcesFit {
    fn score<'a>(&'a self, pod: &'a PodInfo, _: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        PreScore::Each(Box::new(move |node| least_allocated(pod, node)), Normalize::None)
    }
}

/// The mean of the free percentages of CPU and memory.
fn least_allocated(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let allocatable = &node.summary.allocatable;
    let requested = pod.requests.non_zero;
    let pairs = [
        (allocatable.milli_cpu, node.non_zero_requested.milli_cpu + requested.milli_cpu),
        (allocatable.memory, node.non_zero_requested.memory + requested.memory),
    ];
    let known = pairs.iter().filter(|(allocatable, _)| *allocatable > 0);
    let (sum, kinds) = known.fold((0, 0), |(sum, kinds), (allocatable, wanted)| {
        let left =
            if wanted > allocatable { 0 } else { (allocatable - wanted) * SCORE_MAX / allocatable };
        (sum + left, kinds + 1)
    });
    if kinds == 0 { 0 } else { sum / kinds }
}
