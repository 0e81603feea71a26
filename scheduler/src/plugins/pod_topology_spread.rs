//! PodTopologySpread: spreads pods over topology domains, as a requirement or a preference. A pod
//! that has a controller but no constraints is spread over hosts and zones, or by the profile's
//! `defaultConstraints`.

use std::sync::LazyLock;

use kontiki_replacement::Obstacle;

use super::{
    FilterPlugin, Normalize, Plugin, PreFilter, PreScore, ScorePlugin, UNRANKED,
    node_affinity::selects, taint_toleration::untolerated,
};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::{NodeInfo, ZONE},
    pod::{PodInfo, SpreadConstraint},
    snapshot::{Snapshot, counts::BySlot, topology::Topology},
};

/// The default constraints, as in kube-scheduler.
const DEFAULT_ZONE_SKEW: i64 = 5;
const DEFAULT_HOST_SKEW: i64 = 3;

pub(super) struct PodTopologySpread;

impl Plugin for PodTopologySpread {
    fn name(&self) -> &'static str {
        "PodTopologySpread"
    }
}

/// A required constraint with its counts.
struct Counted<'a> {
    constraint: &'a SpreadConstraint,
    topology: &'a Topology,
    by_domain: Vec<i64>,
    lowest: i64,
    own: i64,
}

impl FilterPlugin for PodTopologySpread {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let all = snapshot.profile(pod).spread(pod);
        let required: Vec<&SpreadConstraint> = all.iter().filter(|c| c.required).collect();
        if required.is_empty() {
            return PreFilter::Skip;
        }
        let counted: Vec<Counted<'a>> =
            required.iter().map(|c| count(pod, snapshot, c, &required)).collect();
        PreFilter::Check(Box::new(move |node| {
            for counted in &counted {
                let Some(domain) = counted.topology.domain(node.slot) else {
                    return FilterStatus::unresolvable(Reason::new(
                        "node(s) didn't match pod topology spread constraints (missing required label)",
                    ));
                };
                let skew = counted.by_domain[domain] + counted.own - counted.lowest;
                if skew > counted.constraint.max_skew {
                    return FilterStatus::unschedulable(Reason::new(
                        Obstacle::TopologySpread.phrase(),
                    ));
                }
            }
            FilterStatus::Fits
        }))
    }

    fn may_fit_after_pod_change(
        &self,
        pod: &PodInfo,
        other: &PodInfo,
        snapshot: &Snapshot,
    ) -> bool {
        snapshot.profile(pod).spread(pod).iter().any(|c| match &c.query {
            Some(query) => other.matches_labels(query, snapshot.namespaces()),
            None => other.owner == pod.owner,
        })
    }

    fn depends_on_other_nodes(&self) -> bool {
        true
    }
}

fn counted_pods<'a>(
    pod: &PodInfo,
    snapshot: &'a Snapshot,
    constraint: &SpreadConstraint,
) -> &'a BySlot {
    static NONE: LazyLock<BySlot> = LazyLock::new(BySlot::new);
    let counts = snapshot.counts();
    match &constraint.query {
        Some(query) => counts.for_query(query),
        None => pod.owner.as_ref().and_then(|owner| counts.for_owner(owner)).unwrap_or(&NONE),
    }
}

fn count<'a>(
    pod: &PodInfo,
    snapshot: &'a Snapshot,
    constraint: &'a SpreadConstraint,
    all: &[&SpreadConstraint],
) -> Counted<'a> {
    let topologies: Vec<&Topology> =
        all.iter().map(|c| snapshot.topologies().get(&c.topology_key)).collect();
    let topology = snapshot.topologies().get(&constraint.topology_key);
    let by_slot = counted_pods(pod, snapshot, constraint);
    let is_eligible_slot = |slot: usize| {
        topologies.iter().all(|t| t.domain(slot).is_some())
            && is_counted(pod, constraint, snapshot.node(slot))
    };
    let mut by_domain = vec![0; topology.len()];
    for (slot, pods) in by_slot {
        if let Some(domain) = topology.domain(*slot).filter(|_| is_eligible_slot(*slot)) {
            by_domain[domain] += i64::from(*pods);
        }
    }
    let mut is_eligible = vec![false; topology.len()];
    for slot in snapshot.order() {
        // Most nodes are in a domain that is already known to count.
        if let Some(domain) = topology.domain(*slot).filter(|domain| !is_eligible[*domain]) {
            is_eligible[domain] = is_eligible_slot(*slot);
        }
    }
    let eligible = || by_domain.iter().zip(&is_eligible).filter(|(_, is)| **is).map(|(n, _)| *n);
    let domains = i64::try_from(eligible().count()).unwrap_or(i64::MAX);
    let lowest = if domains < constraint.min_domains { 0 } else { eligible().min().unwrap_or(0) };
    let own =
        i64::from(constraint.query.as_ref().is_none_or(|q| pod.matches(q, snapshot.namespaces())));
    Counted { constraint, topology, by_domain, lowest, own }
}

/// Whether a node's pods and domain count for a constraint.
fn is_counted(pod: &PodInfo, constraint: &SpreadConstraint, node: &NodeInfo) -> bool {
    (!constraint.honor_affinity || selects(pod, node))
        && (!constraint.honor_taints || untolerated(&pod.tolerations, node).is_none())
}

/// A preferred constraint with its counts. Without a topology, every node is a domain.
struct PreferredConstraint<'a> {
    topology: Option<&'a Topology>,
    by_domain: Vec<i64>,
    by_slot: Option<&'a BySlot>,
    weight: f64,
    max_skew: i64,
}

impl ScorePlugin for PodTopologySpread {
    fn score<'a>(
        &'a self,
        pod: &'a PodInfo,
        snapshot: &'a Snapshot,
        feasible: &[usize],
    ) -> PreScore<'a> {
        let profile = snapshot.profile(pod);
        let is_system = pod.spreads_by_default() && profile.default_constraints.is_none();
        let preferred: Vec<PreferredConstraint<'a>> = if let Some(owner) =
            pod.owner.as_ref().filter(|_| is_system)
        {
            let Some(by_slot) = snapshot.counts().for_owner(owner) else { return PreScore::Skip };
            let zones = snapshot.topologies().get(ZONE);
            let hosts = PreferredConstraint {
                topology: None,
                by_domain: Vec::new(),
                by_slot: Some(by_slot),
                weight: weight(feasible.len()),
                max_skew: DEFAULT_HOST_SKEW,
            };
            vec![hosts, by_topology(zones, by_slot, feasible, DEFAULT_ZONE_SKEW, &|_| true)]
        } else {
            let wished = profile.spread(pod).iter().filter(|c| !c.required);
            wished
                .map(|c| {
                    let topology = snapshot.topologies().get(&c.topology_key);
                    let by_slot = counted_pods(pod, snapshot, c);
                    let counted = |slot| {
                        let node = snapshot.node(slot);
                        node.attributes.is_some() && is_counted(pod, c, node)
                    };
                    by_topology(topology, by_slot, feasible, c.max_skew, &counted)
                })
                .collect()
        };
        if preferred.is_empty() {
            return PreScore::Skip;
        }
        PreScore::Each(
            Box::new(move |node| {
                let costs = preferred.iter().map(|constraint| constraint.cost(node.slot));
                // The system defaults ignore missing topology labels, so that pods also spread over
                // nodes without a zone.
                if is_system {
                    costs.flatten().sum()
                } else {
                    costs.sum::<Option<i64>>().unwrap_or(UNRANKED)
                }
            }),
            Normalize::LowestIsBest,
        )
    }
}

fn by_topology<'a>(
    topology: &'a Topology,
    by_slot: &BySlot,
    feasible: &[usize],
    max_skew: i64,
    counted: &dyn Fn(usize) -> bool,
) -> PreferredConstraint<'a> {
    let mut by_domain = vec![0; topology.len()];
    for (slot, pods) in by_slot {
        if let Some(domain) = topology.domain(*slot).filter(|_| counted(*slot)) {
            by_domain[domain] += i64::from(*pods);
        }
    }
    let mut seen = vec![false; topology.len()];
    feasible.iter().filter_map(|slot| topology.domain(*slot)).for_each(|d| seen[d] = true);
    let domains = seen.iter().filter(|seen| **seen).count();
    PreferredConstraint {
        topology: Some(topology),
        by_domain,
        by_slot: None,
        weight: weight(domains),
        max_skew,
    }
}

/// The weight of a constraint, which grows with the number of domains.
#[expect(clippy::cast_precision_loss, reason = "node counts are far below 2^52")]
fn weight(domains: usize) -> f64 {
    (domains as f64 + 2.0).ln()
}

impl PreferredConstraint<'_> {
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        reason = "pod counts are far below 2^52"
    )]
    fn cost(&self, slot: usize) -> Option<i64> {
        let pods = match self.topology {
            None => {
                let pods = self.by_slot.and_then(|by_slot| by_slot.get(&slot));
                i64::from(pods.copied().unwrap_or_default())
            }
            Some(topology) => self.by_domain[topology.domain(slot)?],
        };
        Some((pods as f64 * self.weight).round() as i64 + (self.max_skew - 1))
    }
}
