//! The pods that their nodes' guards hold, and what the voters last said about those nodes.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::fencing::is_armed;
use kontiki_heartbeat::fencing::Findings;

use super::{CachedPod, Key};

#[derive(Default)]
pub struct Fencing {
    /// The node of each armed pod that has not ended.
    armed: BTreeMap<Key, String>,
    /// Only the leader updates them.
    pub findings: Findings,
}

impl Fencing {
    pub fn nodes_with_armed_pods(&self) -> BTreeSet<String> {
        self.armed.values().cloned().collect()
    }

    pub fn armed_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Key> {
        self.armed.iter().filter(move |(_, on)| *on == node).map(|(key, _)| key)
    }

    pub(super) fn observe(&mut self, key: &Key, pod: &CachedPod) {
        let conditions = pod.status.conditions.as_deref().unwrap_or_default();
        match pod.bound_node().filter(|_| is_armed(conditions) && !pod.is_terminal()) {
            Some(node) => drop(self.armed.insert(key.clone(), node.to_owned())),
            None => self.forget(key),
        }
    }

    pub(super) fn forget(&mut self, key: &Key) {
        self.armed.remove(key);
    }
}
