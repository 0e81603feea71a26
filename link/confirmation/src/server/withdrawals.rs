//! The nodes whose reports have been forgotten. Requests that were open then have sent them no
//! check, and so wait for their next reports.

use std::collections::{BTreeSet, HashMap};

/// Each node is kept with the id of the first request that came after its withdrawal.
#[derive(Default)]
pub(super) struct Withdrawals {
    by_node: HashMap<String, u64>,
    by_request: BTreeSet<(u64, String)>,
}

impl Withdrawals {
    pub(super) fn insert(&mut self, node: &str, next_request: u64) {
        self.remove(node);
        self.by_node.insert(node.to_owned(), next_request);
        self.by_request.insert((next_request, node.to_owned()));
    }

    pub(super) fn remove(&mut self, node: &str) {
        if let Some((node, request)) = self.by_node.remove_entry(node) {
            self.by_request.remove(&(request, node));
        }
    }

    pub(super) fn hold(&self, request: u64) -> bool {
        self.by_request.last().is_some_and(|(next_request, _)| request < *next_request)
    }

    /// Forgets the nodes that hold no open request, because some of them never return.
    pub(super) fn prune(&mut self, oldest_open: u64) {
        let over = ..(oldest_open + 1, String::new());
        for (_, node) in self.by_request.extract_if(over, |_| true) {
            self.by_node.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_holds_the_earlier_requests_until_it_reports() {
        let held = |withdrawals: &Withdrawals| (0..10).filter(|id| withdrawals.hold(*id)).count();
        let mut withdrawals = Withdrawals::default();
        for (node, next_request) in [("a", 3), ("b", 5), ("b", 7)] {
            withdrawals.insert(node, next_request);
        }
        assert_eq!(held(&withdrawals), 7);
        withdrawals.remove("b");
        withdrawals.prune(2);
        assert_eq!(held(&withdrawals), 3);
        withdrawals.prune(3);
        assert_eq!((held(&withdrawals), withdrawals.by_node.len()), (0, 0));
    }
}
