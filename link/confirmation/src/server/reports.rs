//! The latest report of each node, summed over the live ones so that a request needs no walk.

use std::{
    collections::{BTreeMap, HashMap, btree_map::Entry},
    net::SocketAddr,
    sync::Arc,
};

use crate::wire::{LOWEST_MAX, Removal, Report};

#[derive(Default)]
pub(super) struct Reports {
    /// Each report has the number of its channel. A node's older channel may still deliver.
    by_node: HashMap<String, (u64, Report)>,
    live: Arc<[String]>,
    /// The live nodes without a report; `None` if they have changed.
    unreported: Option<Arc<[String]>>,
    sum: Sum,
    /// The number of all nodes at each revision. The list of live ones is as old as the last request.
    all_revisions: BTreeMap<u64, isize>,
}

/// The number of live nodes that are at each revision, and that use each endpoint.
#[derive(Default)]
struct Sum {
    revisions: BTreeMap<u64, isize>,
    in_use: BTreeMap<SocketAddr, isize>,
}

impl Sum {
    fn add(&mut self, report: &Report, count: isize) {
        add(&mut self.revisions, report.revision, count);
        report.in_use.iter().for_each(|endpoint| add(&mut self.in_use, *endpoint, count));
    }
}

fn add<K: Ord>(counts: &mut BTreeMap<K, isize>, key: K, count: isize) {
    match counts.entry(key) {
        Entry::Occupied(entry) if *entry.get() == -count => drop(entry.remove()),
        entry => *entry.or_default() += count,
    }
}

impl Reports {
    /// Takes the sorted list of live nodes, and returns those that have to be asked.
    pub(super) fn unreported_among(&mut self, live: Arc<[String]>) -> Arc<[String]> {
        if !Arc::ptr_eq(&self.live, &live) {
            self.sum = Sum::default();
            for (_, report) in live.iter().filter_map(|node| self.by_node.get(node)) {
                self.sum.add(report, 1);
            }
            self.live = live;
            self.unreported = None;
        }
        let unreported = self.live.iter().filter(|node| !self.by_node.contains_key(*node));
        self.unreported.get_or_insert_with(|| unreported.cloned().collect()).clone()
    }

    pub(super) fn record(&mut self, node: &str, channel: u64, report: Report) {
        if self.by_node.get(node).is_some_and(|(newest, _)| *newest > channel) {
            return;
        }
        let is_live = self.is_live(node);
        if is_live {
            self.sum.add(&report, 1);
        }
        add(&mut self.all_revisions, report.revision, 1);
        let Some((_, former)) = self.by_node.insert(node.to_owned(), (channel, report)) else {
            self.unreported = None;
            return;
        };
        add(&mut self.all_revisions, former.revision, -1);
        if is_live {
            self.sum.add(&former, -1);
        }
    }

    /// Forgets the report of a channel. Returns whether it has counted.
    pub(super) fn withdraw(&mut self, node: &str, channel: u64) -> bool {
        if self.by_node.get(node).is_none_or(|(newest, _)| *newest > channel) {
            return false;
        }
        let Some((_, report)) = self.by_node.remove(node) else { return false };
        add(&mut self.all_revisions, report.revision, -1);
        if !self.is_live(node) {
            return false;
        }
        self.sum.add(&report, -1);
        self.unreported = None;
        true
    }

    fn is_live(&self, node: &str) -> bool {
        self.live.binary_search_by(|name| name.as_str().cmp(node)).is_ok()
    }

    /// Returns the revision that all live nodes with a report have reached.
    pub(super) fn revision(&self) -> u64 {
        self.sum.revisions.first_key_value().map_or(u64::MAX, |(revision, _)| *revision)
    }

    /// Returns the lowest revisions of nodes, live or not. A node at revision 0 has no rules.
    pub(super) fn lowest_revisions(&self) -> Vec<u64> {
        self.all_revisions.range(1..).map(|(revision, _)| *revision).take(LOWEST_MAX).collect()
    }

    pub(super) fn get(&self, node: &str) -> Option<&Report> {
        self.by_node.get(node).map(|(_, report)| report)
    }

    pub(super) fn confirm(&self, removal: &Removal) -> bool {
        self.revision() >= removal.revision
            && !removal.endpoints.iter().any(|endpoint| self.sum.in_use.contains_key(endpoint))
    }
}
