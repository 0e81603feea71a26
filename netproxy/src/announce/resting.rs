//! Decides how long a node rests, by how many resting nodes offer its addresses. Pure.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    time::{Duration, Instant},
};

/// The resting nodes that offer an address report about this far apart, so a vacancy is soon filled.
const TURN: Duration = Duration::from_millis(20);
/// If all other nodes are lost, the last one still takes an address over within 15 s.
const REST_MAX: Duration = Duration::from_secs(8);
/// How often lost nodes are forgotten, and by how much a node may be late.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct RestingNodes {
    /// The offers of each node, and the time from which it counts as lost.
    nodes: HashMap<String, (Vec<IpAddr>, Instant)>,
    offer_counts: HashMap<IpAddr, u32>,
    swept: Option<Instant>,
}

impl RestingNodes {
    /// Records a node's offers in place of its former ones, and returns its rest.
    pub(super) fn add(&mut self, name: &str, offered: &BTreeSet<IpAddr>, now: Instant) -> Duration {
        self.sweep(now);
        self.remove(name);
        for address in offered {
            *self.offer_counts.entry(*address).or_default() += 1;
        }
        let fewest = offered.iter().map(|address| self.offer_counts[address]).min().unwrap_or(1);
        let rest = (TURN * fewest).min(REST_MAX);
        // Nodes lengthen their rest by up to a half, so that they do not report in step.
        let lost_at = now + rest * 3 / 2 + SWEEP_INTERVAL;
        self.nodes.insert(name.to_owned(), (offered.iter().copied().collect(), lost_at));
        rest
    }

    pub(super) fn remove(&mut self, name: &str) {
        for address in self.nodes.remove(name).into_iter().flat_map(|(offered, _)| offered) {
            self.offer_counts.entry(address).and_modify(|count| *count -= 1);
        }
    }

    fn sweep(&mut self, now: Instant) {
        if self.swept.is_some_and(|swept| now - swept < SWEEP_INTERVAL) {
            return;
        }
        self.swept = Some(now);
        let lost = self.nodes.iter().filter(|(_, (_, lost_at))| *lost_at <= now);
        for name in Vec::from_iter(lost.map(|(name, _)| name.clone())) {
            self.remove(&name);
        }
        self.offer_counts.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rarest_address_decides_and_each_live_node_counts_once() {
        let mut resting = RestingNodes::default();
        let start = Instant::now();
        let mut rest = |node: u32, lasts: &[u8], second| {
            let offered = lasts.iter().map(|last| IpAddr::from([10, 0, 0, *last])).collect();
            resting
                .add(&node.to_string(), &offered, start + Duration::from_secs(second))
                .as_millis()
        };
        assert_eq!((0..2000).map(|report| rest(report % 100, &[1], 0)).max(), Some(2_000));
        assert_eq!((0..2000).map(|node| rest(node, &[1], 0)).max(), Some(8_000));
        assert_eq!([rest(1, &[1, 2], 0), rest(2, &[1, 2], 0)], [20, 40]);
        assert_eq!(rest(1, &[1], 50), 20);
    }
}
