//! NodeResourcesFit: a node needs enough free resources. Among feasible nodes, those with the most
//! free resources are preferred (LeastAllocated), unless the profile has another strategy.

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, SCORE_MAX, ScorePlugin};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::PodInfo,
    profile::{Scoring, Strategy},
    resources::{ResourceName, Resources},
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
        let ignored = &snapshot.profile(pod).ignored_resources;
        let is_exempt = move |name: &str, offered: i64| {
            ignored.contains(name) || (offered == 0 && has_class(name))
        };
        PreFilter::Check(Box::new(move |node| {
            fits(pod.requested(), &node.summary.allocatable, &node.requested, &is_exempt)
        }))
    }
}

/// Lists all insufficient resources. Requests that exceed the node's capacity cannot be resolved by
/// preemption.
fn fits(
    requested: &Resources,
    allocatable: &Resources,
    used: &Resources,
    is_exempt: &dyn Fn(&str, i64) -> bool,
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
        if is_exempt(name, allocatable.scalar(name)) {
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
    fn score<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        if let Some(scoring) = &snapshot.profile(pod).scoring {
            return PreScore::Each(
                Box::new(move |node| by_strategy(scoring, pod, node)),
                Normalize::None,
            );
        }
        PreScore::Each(Box::new(move |node| least_allocated(pod, node)), Normalize::None)
    }
}

/// The mean of the free percentages of CPU and memory.
fn least_allocated(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let allocatable = &node.summary.allocatable;
    let wanted = node.non_zero_requested.plus(pod.requests.non_zero);
    let pairs = [(allocatable.milli_cpu, wanted.milli_cpu), (allocatable.memory, wanted.memory)];
    let known = pairs.iter().filter(|(allocatable, _)| *allocatable > 0);
    let (sum, kinds) = known.fold((0, 0), |(sum, kinds), (allocatable, wanted)| {
        let left =
            if wanted > allocatable { 0 } else { (allocatable - wanted) * SCORE_MAX / allocatable };
        (sum + left, kinds + 1)
    });
    if kinds == 0 { 0 } else { sum / kinds }
}

/// The weighted mean of the scores of the resources that the node has.
fn by_strategy(scoring: &Scoring, pod: &PodInfo, node: &NodeInfo) -> i64 {
    let mut sum = 0;
    let mut weights = 0;
    for (name, weight) in &scoring.resources {
        let offered = name.amount(&node.summary.allocatable);
        if offered <= 0 || !name.matters_to(pod.requested()) {
            continue;
        }
        let (present, new) = match name {
            ResourceName::Cpu => {
                (node.non_zero_requested.milli_cpu, pod.requests.non_zero.milli_cpu)
            }
            ResourceName::Memory => (node.non_zero_requested.memory, pod.requests.non_zero.memory),
            _ => (name.amount(&node.requested), name.amount(pod.requested())),
        };
        let used = present.saturating_add(new).clamp(0, offered);
        let percent = |part: i64| part.saturating_mul(SCORE_MAX) / offered;
        let score = match &scoring.strategy {
            Strategy::LeastAllocated => percent(offered - used),
            Strategy::MostAllocated => percent(used),
            Strategy::RequestedToCapacityRatio(shape) => match interpolate(shape, percent(used)) {
                // kube-scheduler leaves zero scores out of the mean, and rounds only for this
                // strategy.
                0 => continue,
                score => score,
            },
        };
        sum += score * weight;
        weights += weight;
    }
    if matches!(scoring.strategy, Strategy::RequestedToCapacityRatio(_)) {
        sum += weights / 2;
    }
    sum / weights.max(1)
}

/// Interpolates linearly between the points of `shape`. The value is constant outside their range.
fn interpolate(shape: &[(i64, i64)], utilization: i64) -> i64 {
    let (before, after) = shape.split_at(shape.partition_point(|(x, _)| *x < utilization));
    match (before.last(), after.first()) {
        (Some((x0, y0)), Some((x1, y1))) => y0 + (y1 - y0) * (utilization - x0) / (x1 - x0),
        (last, first) => last.or(first).map_or(0, |(_, score)| *score),
    }
}
