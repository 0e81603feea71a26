//! InterPodAffinity: affinity and anti-affinity to existing pods, and anti-affinity of existing
//! pods to the new one.

use kontiki_replacement::Obstacle;

use super::{FilterPlugin, Normalize, Plugin, PreFilter, PreScore, ScorePlugin};
use crate::{
    filter_status::{FilterStatus, Reason},
    node::NodeInfo,
    pod::{AffinityTerm, PodInfo},
    snapshot::{
        Snapshot,
        counts::{BySlot, ExistingTerm},
        topology::Topology,
    },
};

pub(super) struct InterPodAffinity;

impl Plugin for InterPodAffinity {
    fn name(&self) -> &'static str {
        "InterPodAffinity"
    }
}

/// Counts by topology domain of one label.
struct DomainCounts<'a> {
    topology: &'a Topology,
    by_domain: Vec<i64>,
}

impl<'a> DomainCounts<'a> {
    fn new(snapshot: &'a Snapshot, key: &str) -> DomainCounts<'a> {
        let topology = snapshot.topologies().get(key);
        DomainCounts { topology, by_domain: vec![0; topology.len()] }
    }

    fn counting(snapshot: &'a Snapshot, key: &str, by_slot: &BySlot) -> DomainCounts<'a> {
        let mut counts_by_domain = DomainCounts::new(snapshot, key);
        counts_by_domain.add(by_slot, 1);
        counts_by_domain
    }

    fn add(&mut self, by_slot: &BySlot, weight: i64) {
        for (slot, pods) in by_slot {
            if let Some(domain) = self.topology.domain(*slot) {
                self.by_domain[domain] += weight * i64::from(*pods);
            }
        }
    }

    fn at(&self, node: &NodeInfo) -> Option<i64> {
        self.topology.domain(node.slot).map(|domain| self.by_domain[domain])
    }
}

impl FilterPlugin for InterPodAffinity {
    fn filter<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot) -> PreFilter<'a> {
        let counts = snapshot.counts();
        let query = |t: &AffinityTerm| counts.for_query(&t.query);
        let affinity_counts: Vec<DomainCounts<'a>> = match &pod.affinity.required_query {
            None => Vec::new(),
            Some(all) => pod
                .affinity
                .required
                .iter()
                .map(|t| DomainCounts::counting(snapshot, &t.topology_key, counts.for_query(all)))
                .collect(),
        };
        let anti_affinity_counts: Vec<DomainCounts<'a>> = pod
            .affinity
            .required_anti
            .iter()
            .map(|t| DomainCounts::counting(snapshot, &t.topology_key, query(t)))
            .collect();
        let existing_anti_affinity = anti_affinity_domains(pod, snapshot);
        if affinity_counts.is_empty()
            && anti_affinity_counts.is_empty()
            && existing_anti_affinity.is_empty()
        {
            return PreFilter::Skip;
        }
        // The first pod of a group with affinity to itself fits everywhere.
        let has_no_match = affinity_counts
            .iter()
            .all(|counts_by_domain| counts_by_domain.by_domain.iter().all(|n| *n == 0));
        let own = pod.affinity.required_query.as_ref();
        let starts_group =
            has_no_match && own.is_some_and(|q| pod.matches(q, snapshot.namespaces()));
        PreFilter::Check(Box::new(move |node| {
            let near = |counts_by_domain: &DomainCounts<'_>| match counts_by_domain.at(node) {
                None => false,
                Some(pods) => pods > 0 || starts_group,
            };
            if !affinity_counts.iter().all(near) {
                return FilterStatus::unresolvable(Reason::new(
                    "node(s) didn't match pod affinity rules",
                ));
            }
            let taken = |counts_by_domain: &DomainCounts<'_>| {
                counts_by_domain.at(node).is_some_and(|pods| pods > 0)
            };
            if anti_affinity_counts.iter().any(taken) {
                return FilterStatus::unschedulable(Reason::new(
                    Obstacle::OwnAntiAffinity.phrase(),
                ));
            }
            if existing_anti_affinity.iter().any(taken) {
                return FilterStatus::unschedulable(Reason::new(
                    Obstacle::OthersAntiAffinity.phrase(),
                ));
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
        let namespaces = snapshot.namespaces();
        let affinity = &pod.affinity;
        let mut own = affinity.required.iter().chain(&affinity.required_anti);
        own.any(|term| other.matches_labels(&term.query, namespaces))
            || other.affinity.required_anti.iter().any(|t| pod.matches(&t.query, namespaces))
    }

    fn depends_on_other_nodes(&self) -> bool {
        true
    }
}

/// The domains where existing pods have anti-affinity to this one.
fn anti_affinity_domains<'a>(pod: &PodInfo, snapshot: &'a Snapshot) -> Vec<DomainCounts<'a>> {
    let held = snapshot.counts().existing_terms().filter_map(|(held, by_slot)| match held {
        ExistingTerm::Anti(term) => Some((term, by_slot)),
        ExistingTerm::Required(_) | ExistingTerm::Preferred(..) => None,
    });
    held.filter(|(term, _)| pod.matches(&term.query, snapshot.namespaces()))
        .map(|(term, by_slot)| DomainCounts::counting(snapshot, &term.topology_key, by_slot))
        .collect()
}

impl ScorePlugin for InterPodAffinity {
    fn score<'a>(&'a self, pod: &'a PodInfo, snapshot: &'a Snapshot, _: &[usize]) -> PreScore<'a> {
        let profile = snapshot.profile(pod);
        if profile.ignore_preferred_terms_of_existing_pods && pod.affinity.preferred.is_empty() {
            return PreScore::Skip;
        }
        let mut all = Vec::new();
        for (weight, term) in &pod.affinity.preferred {
            let mut counts_by_domain = DomainCounts::new(snapshot, &term.topology_key);
            counts_by_domain.add(snapshot.counts().for_query(&term.query), *weight);
            all.push(counts_by_domain);
        }
        for (held, by_slot) in snapshot.counts().existing_terms() {
            let weight = match held {
                ExistingTerm::Anti(_) => continue,
                ExistingTerm::Required(_) => profile.hard_pod_affinity_weight,
                ExistingTerm::Preferred(weight, _) => *weight,
            };
            let term = held.term();
            if pod.matches(&term.query, snapshot.namespaces()) {
                let mut counts_by_domain = DomainCounts::new(snapshot, &term.topology_key);
                counts_by_domain.add(by_slot, weight);
                all.push(counts_by_domain);
            }
        }
        if all.is_empty() {
            return PreScore::Skip;
        }
        PreScore::Each(
            Box::new(move |node| {
                all.iter().filter_map(|counts_by_domain| counts_by_domain.at(node)).sum()
            }),
            Normalize::Range,
        )
    }
}
