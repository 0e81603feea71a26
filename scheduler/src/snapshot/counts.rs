//! Counts of pods by node, maintained as pods are added and removed.
//!
//! There are four tables: pods by controller (for the default spread constraints), pods by query
//! (for the queries of recently scheduled pods), the affinity terms of existing pods, and the number
//! of pods by PersistentVolumeClaim.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use crate::{
    node::NodeInfo,
    pod::{AffinityTerm, ClaimKey, PodInfo},
    query::{NamespaceLabels, Query},
};

/// Most cached queries. A workload uses one or a few. The least recently used are removed first.
const QUERIES_MAX: usize = 2_000;

/// Number of pods by slot; nodes without any are absent.
pub type BySlot = HashMap<usize, u32>;

/// An affinity term of an existing pod, which affects new pods.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ExistingTerm {
    /// Required anti-affinity.
    Anti(AffinityTerm),
    /// Required affinity, which makes the domain preferable for new pods.
    Required(AffinityTerm),
    /// Preferred affinity or anti-affinity, with its weight.
    Preferred(i64, AffinityTerm),
}

impl ExistingTerm {
    pub fn term(&self) -> &AffinityTerm {
        match self {
            ExistingTerm::Anti(term)
            | ExistingTerm::Required(term)
            | ExistingTerm::Preferred(_, term) => term,
        }
    }
}

#[derive(Debug)]
struct Counted {
    by_slot: BySlot,
    last_used: u64,
}

/// Counts of pods on nodes.
#[derive(Debug, Default)]
pub struct Counts {
    owners: HashMap<Arc<str>, BySlot>,
    queries: HashMap<Query, Counted>,
    held: HashMap<ExistingTerm, BySlot>,
    held_keys: HashMap<Arc<str>, usize>,
    claims: HashMap<ClaimKey, u32>,
    clock: u64,
}

impl Counts {
    /// Pods of a controller by node.
    pub fn for_owner(&self, owner: &str) -> Option<&BySlot> {
        self.owners.get(owner)
    }

    /// Pods that match a query by node. [`super::Snapshot::prepare`] must have been called for it.
    pub fn for_query(&self, query: &Query) -> &BySlot {
        let counted = self.queries.get(query);
        &counted.expect("prepare() made the queries of the pod ready").by_slot
    }

    /// Whether a pod on any node uses a claim.
    pub fn is_used(&self, claim: &ClaimKey) -> bool {
        self.claims.contains_key(claim)
    }

    /// Affinity terms of existing pods, with the nodes of these pods.
    pub fn existing_terms(&self) -> impl Iterator<Item = (&ExistingTerm, &BySlot)> {
        self.held.iter()
    }

    pub(super) fn existing_topology_keys(&self) -> impl Iterator<Item = &Arc<str>> {
        self.held_keys.keys()
    }

    pub(super) fn add(&mut self, pod: &PodInfo, slot: usize, namespaces: &NamespaceLabels) {
        if let Some(owner) = counted_owner(pod) {
            increment(self.owners.entry(owner.clone()).or_default(), slot);
        }
        for (query, counted) in &mut self.queries {
            if pod.matches(query, namespaces) {
                increment(&mut counted.by_slot, slot);
            }
        }
        for held in terms_of(pod) {
            let key = held.term().topology_key.clone();
            let by_slot = self.held.entry(held).or_insert_with(|| {
                *self.held_keys.entry(key).or_default() += 1;
                BySlot::new()
            });
            increment(by_slot, slot);
        }
        for claim in pod.claim_keys() {
            *self.claims.entry(claim.clone()).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, pod: &PodInfo, slot: usize, namespaces: &NamespaceLabels) {
        if let Some(owner) = counted_owner(pod)
            && let Some(by_slot) = self.owners.get_mut(owner)
        {
            decrement(by_slot, slot);
            if by_slot.is_empty() {
                self.owners.remove(owner);
            }
        }
        for (query, counted) in &mut self.queries {
            if pod.matches(query, namespaces) {
                decrement(&mut counted.by_slot, slot);
            }
        }
        for held in terms_of(pod) {
            let Some(by_slot) = self.held.get_mut(&held) else { continue };
            decrement(by_slot, slot);
            if by_slot.is_empty() {
                self.held.remove(&held);
                let key = &held.term().topology_key;
                let users = self.held_keys.get_mut(key).expect("held terms count their keys");
                *users -= 1;
                if *users == 0 {
                    self.held_keys.remove(key);
                }
            }
        }
        for claim in pod.claim_keys() {
            let users = self.claims.get_mut(claim).expect("claims of placed pods are counted");
            *users -= 1;
            if *users == 0 {
                self.claims.remove(claim);
            }
        }
    }

    /// Counts the pods of new queries, which iterates over all pods.
    pub(super) fn ensure<'a>(
        &mut self,
        queries: impl Iterator<Item = &'a Query>,
        nodes: &[NodeInfo],
        namespaces: &NamespaceLabels,
    ) {
        self.clock += 1;
        for query in queries {
            if let Some(counted) = self.queries.get_mut(query) {
                counted.last_used = self.clock;
                continue;
            }
            let mut by_slot = BySlot::new();
            for node in nodes {
                let pods = node.pods.iter().filter(|p| p.matches(query, namespaces));
                let matching = u32::try_from(pods.count()).unwrap_or(u32::MAX);
                if matching > 0 {
                    by_slot.insert(node.slot, matching);
                }
            }
            self.queries.insert(query.clone(), Counted { by_slot, last_used: self.clock });
        }
        if self.queries.len() > QUERIES_MAX {
            self.drop_least_recent();
        }
    }

    /// Removes queries that depend on namespace labels, after these have changed.
    pub(super) fn forget_queries_by_namespace_labels(&mut self) {
        self.queries.retain(|query, _| !query.selects_namespaces());
    }

    fn drop_least_recent(&mut self) {
        let mut uses: Vec<u64> = self.queries.values().map(|c| c.last_used).collect();
        uses.sort_unstable();
        let oldest_kept = uses[uses.len() / 2].min(self.clock);
        self.queries.retain(|_, counted| counted.last_used >= oldest_kept);
    }
}

/// Spread constraints ignore pods that are being deleted.
fn counted_owner(pod: &PodInfo) -> Option<&Arc<str>> {
    pod.owner.as_ref().filter(|_| !pod.deleting)
}

fn terms_of(pod: &PodInfo) -> HashSet<ExistingTerm> {
    if pod.is_lost {
        return HashSet::new();
    }
    let affinity = &pod.affinity;
    let anti = affinity.required_anti.iter().cloned().map(ExistingTerm::Anti);
    let required = affinity.required.iter().cloned().map(ExistingTerm::Required);
    let preferred = affinity.preferred.iter().cloned().map(|(w, t)| ExistingTerm::Preferred(w, t));
    anti.chain(required).chain(preferred).collect()
}

fn increment(by_slot: &mut BySlot, slot: usize) {
    *by_slot.entry(slot).or_default() += 1;
}

fn decrement(by_slot: &mut BySlot, slot: usize) {
    if let Some(count) = by_slot.get_mut(&slot) {
        *count -= 1;
        if *count == 0 {
            by_slot.remove(&slot);
        }
    }
}
