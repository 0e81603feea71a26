//! One scheduling cycle, which selects a node for a pod. Pure.
//!
//! ```text
//! candidates --filters, in order, until enough nodes fit--> feasible --scores--> the best
//! ```
//!
//! In large clusters only a percentage of the nodes is evaluated, as in kube-scheduler. The next
//! cycle continues where this one stopped.

use crate::{
    filter_status::{FilterStatus, FitError, Reason},
    plugins::{FILTERS, NodeCheck, PreFilter, PreScore, SCORES},
    pod::PodInfo,
    snapshot::Snapshot,
};

/// In clusters up to this size all nodes are evaluated.
const FEASIBLE_NODES_MIN: usize = 100;
/// The smallest percentage of nodes to evaluate.
const PERCENTAGE_MIN: usize = 5;

/// The input of a cycle, besides the pod and the snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct CycleInput {
    /// The first node in the order of nodes.
    pub start: usize,
    /// A random number that decides between equally good nodes.
    pub tie_break: u64,
}

/// The result of a cycle.
#[derive(Clone, Debug)]
pub struct CycleOutput {
    /// The slot of the best node, or why there is none.
    pub decision: Result<usize, FitError>,
    /// The number of evaluated nodes, after which the next cycle begins.
    pub evaluated: usize,
    /// The number of feasible nodes.
    pub feasible: usize,
}

/// The filters that apply to a pod.
pub(crate) struct Filters<'a> {
    checks: Vec<(&'static str, NodeCheck<'a>)>,
    node_subset: Option<Vec<usize>>,
    narrowed_by: Option<&'static str>,
}

impl<'a> Filters<'a> {
    /// Runs PreFilter of all filters.
    pub(crate) fn new(
        pod: &'a PodInfo,
        snapshot: &'a Snapshot,
    ) -> Result<Filters<'a>, Box<FitError>> {
        let mut filters = Filters { checks: Vec::new(), node_subset: None, narrowed_by: None };
        let disabled = &snapshot.profile(pod).disabled_filters;
        for plugin in FILTERS {
            if disabled.iter().any(|name| *name == plugin.name()) {
                continue;
            }
            match plugin.filter(pod, snapshot) {
                PreFilter::Skip => {}
                PreFilter::Reject(status) => {
                    let mut error =
                        FitError { nodes: snapshot.node_count(), ..FitError::default() };
                    error.add_rejection(plugin.name(), None, status);
                    return Err(Box::new(error));
                }
                PreFilter::Check(check) => filters.checks.push((plugin.name(), check)),
                PreFilter::Subset(slots, check) => {
                    filters.checks.push((plugin.name(), check));
                    filters.node_subset = Some(slots);
                    filters.narrowed_by = Some(plugin.name());
                }
            }
        }
        Ok(filters)
    }

    /// The first rejection of a node, with the name of the filter.
    pub(crate) fn rejection(
        &self,
        snapshot: &Snapshot,
        slot: usize,
    ) -> Option<(&'static str, FilterStatus)> {
        let node = snapshot.node(slot);
        self.checks.iter().find_map(|(name, check)| match check(node) {
            FilterStatus::Fits => None,
            refusal => Some((*name, refusal)),
        })
    }
}

/// Finds the best node for a pod.
pub fn schedule(pod: &PodInfo, snapshot: &Snapshot, input: CycleInput) -> CycleOutput {
    let nodes = snapshot.node_count();
    let filters = match Filters::new(pod, snapshot) {
        Ok(filters) => filters,
        Err(error) => return CycleOutput { decision: Err(*error), evaluated: 0, feasible: 0 },
    };
    let candidates = filters.node_subset.as_deref().unwrap_or(snapshot.order());
    let percentage = snapshot.profile(pod).percentage_of_nodes_to_score;
    let wanted = num_feasible_nodes_to_find(candidates.len(), percentage);
    let mut error = FitError { nodes, ..FitError::default() };
    let mut feasible = Vec::with_capacity(wanted);
    let mut evaluated = 0;
    let start = if candidates.is_empty() { 0 } else { input.start % candidates.len() };
    for slot in candidates[start..].iter().chain(&candidates[..start]) {
        evaluated += 1;
        match filters.rejection(snapshot, *slot) {
            Some((plugin, refusal)) => error.add_rejection(plugin, Some(*slot), refusal),
            None => feasible.push(*slot),
        }
        if error.failure.is_some() {
            return CycleOutput { decision: Err(error), evaluated, feasible: 0 };
        }
        if feasible.len() == wanted {
            break;
        }
    }
    if feasible.is_empty() {
        if let Some(plugin) = filters.narrowed_by {
            let text = format!("node(s) didn't satisfy plugin(s) [{plugin}]");
            error.rejected_by.insert(plugin);
            let others = nodes - candidates.len();
            if others > 0 {
                error.reasons.insert(Reason::from(text), others);
            }
        }
        return CycleOutput { decision: Err(error), evaluated, feasible: 0 };
    }
    let best = select_host(pod, snapshot, &feasible, input.tie_break);
    CycleOutput { decision: Ok(best), evaluated, feasible: feasible.len() }
}

/// How many feasible nodes a cycle needs to find.
fn num_feasible_nodes_to_find(nodes: usize, percentage: Option<usize>) -> usize {
    if nodes < FEASIBLE_NODES_MIN {
        return nodes;
    }
    let percentage =
        percentage.unwrap_or_else(|| 50usize.saturating_sub(nodes / 125).max(PERCENTAGE_MIN));
    (nodes * percentage.min(100) / 100).max(FEASIBLE_NODES_MIN)
}

/// The node with the highest total score, or a random one of them.
fn select_host(pod: &PodInfo, snapshot: &Snapshot, feasible: &[usize], tie_break: u64) -> usize {
    if let [only] = feasible {
        return *only;
    }
    let totals = score_nodes(pod, snapshot, feasible);
    let highest = totals.iter().copied().max().unwrap_or_default();
    let winners: Vec<usize> = feasible
        .iter()
        .zip(&totals)
        .filter(|(_, total)| **total == highest)
        .map(|(slot, _)| *slot)
        .collect();
    let winner = tie_break % u64::try_from(winners.len()).expect("a count fits");
    winners[usize::try_from(winner).expect("an index fits")]
}

fn score_nodes(pod: &PodInfo, snapshot: &Snapshot, feasible: &[usize]) -> Vec<i64> {
    let mut totals = vec![0; feasible.len()];
    let mut scores = Vec::with_capacity(feasible.len());
    let weights = &snapshot.profile(pod).weights;
    for (default, plugin) in SCORES {
        let weight = *weights.get(plugin.name()).unwrap_or(default);
        if weight == 0 {
            continue;
        }
        let PreScore::Each(score, normalize) = plugin.score(pod, snapshot, feasible) else {
            continue;
        };
        scores.clear();
        scores.extend(feasible.iter().map(|slot| score(snapshot.node(*slot))));
        normalize.apply(&mut scores);
        for (total, score) in totals.iter_mut().zip(&scores) {
            *total += weight * score;
        }
    }
    totals
}

#[cfg(test)]
mod tests;
