//! Chains with rules. Pods with the same rules share one, whichever policies they come from.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt::{self, Write},
};

use super::{
    TABLE, frame,
    sets::{Kind, SetId, Sets},
    transaction::Transaction,
};
use crate::{
    plan::Family,
    policy::{
        cluster::{Cluster, Direction},
        rules::Permission,
        spec::{Peers, PortRange},
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ChainId {
    number: u32,
    family: Family,
    direction: Direction,
}

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, digit) = (frame::name(self.direction), frame::digit(self.family));
        write!(f, "{name}{digit}-{}", self.number)
    }
}

/// What a chain allows: for each set of peers (`None` for everyone) the ports (`None` for all).
type Content = BTreeMap<Option<SetId>, Option<Vec<PortRange>>>;

/// The chains of this node's pods.
#[derive(Debug, Default)]
pub(super) struct Chains {
    last: u32,
    ids: HashMap<(Family, Direction, Content), ChainId>,
    chains: BTreeMap<ChainId, Chain>,
    /// Chains that no pod uses any more.
    unused: BTreeSet<ChainId>,
    /// Empty chains that await deletion. The first list has the chains that were emptied since the
    /// last call of `delete_empty`, the second has the older chains.
    empty: [Vec<ChainId>; 2],
}

#[derive(Debug)]
struct Chain {
    content: Content,
    /// How many pods use it.
    pods: usize,
}

impl Chains {
    /// Returns the chain with these rules, defining it if needed, and counts one more pod using it.
    pub(super) fn share(
        &mut self,
        family: Family,
        direction: Direction,
        permissions: &[Permission],
        sets: &mut Sets,
        cluster: &Cluster,
        transaction: &mut Transaction,
    ) -> ChainId {
        let mut content = Content::new();
        for Permission { members, ports } in permissions {
            // nftables has no sets of ranges without elements.
            let has_family = members.as_ref().is_none_or(|members| match &*members.peers {
                Peers::Addresses(all) => {
                    all.iter().any(|range| Family::from_address(range.first) == family)
                }
                _ => true,
            });
            if has_family {
                let set = members.as_ref().map(|m| sets.find(family, m, cluster, transaction));
                let known = content.entry(set).or_insert_with(|| Some(Vec::new()));
                *known = union(known.take(), ports.as_ref());
            }
        }
        let key = (family, direction, content);
        if let Some(id) = self.ids.get(&key) {
            self.chains.get_mut(id).expect("every chain with an id exists").pods += 1;
            return *id;
        }
        self.last += 1;
        let id = ChainId { number: self.last, family, direction };
        let content = key.2.clone();
        content.keys().flatten().for_each(|set| sets.add_chain(*set));
        transaction.define(&definition(id, &content, sets));
        self.ids.insert(key, id);
        self.chains.insert(id, Chain { content, pods: 1 });
        id
    }

    /// Records that a pod no longer uses a chain.
    pub(super) fn release(&mut self, id: ChainId) {
        let chain = self.chains.get_mut(&id).expect("chains in use exist");
        chain.pods -= 1;
        if chain.pods == 0 {
            self.unused.insert(id);
        }
    }

    /// Empties unused chains, and removes the sets that only they used.
    pub(super) fn remove_unused(&mut self, sets: &mut Sets, transaction: &mut Transaction) {
        for id in std::mem::take(&mut self.unused) {
            if self.chains[&id].pods > 0 {
                continue;
            }
            let Chain { content, .. } = self.chains.remove(&id).expect("it was just found");
            transaction.remove(&format!("flush chain {TABLE} {id}"));
            content.keys().flatten().for_each(|set| sets.remove_chain(*set, transaction));
            self.ids.remove(&(id.family, id.direction, content));
            self.empty[0].push(id);
        }
    }

    pub(super) fn has_empty(&self) -> bool {
        self.empty.iter().any(|chains| !chains.is_empty())
    }

    pub(super) fn delete_empty(&mut self) -> String {
        let mut text = String::new();
        let [new, old] = std::mem::take(&mut self.empty);
        self.empty[1] = new;
        for id in old {
            let _ = writeln!(text, "delete chain {TABLE} {id}");
        }
        text
    }
}

/// Merges two port lists, where `None` means all ports. Ranges in an nftables set must not overlap.
fn union(known: Option<Vec<PortRange>>, more: Option<&Vec<PortRange>>) -> Option<Vec<PortRange>> {
    let mut all = known?;
    all.extend(more?);
    all.sort_unstable();
    let mut merged: Vec<PortRange> = Vec::new();
    for range in all {
        match merged.last_mut() {
            Some(before)
                if before.protocol == range.protocol
                    && range.first <= before.last.saturating_add(1) =>
            {
                before.last = before.last.max(range.last);
            }
            _ => merged.push(range),
        }
    }
    Some(merged)
}

fn definition(id: ChainId, content: &Content, sets: &Sets) -> String {
    let (ip, has_ports) = (frame::ip(id.family), "meta l4proto . th dport");
    let peer = if id.direction == Direction::Ingress { "saddr" } else { "daddr" };
    let rule = |(set, ports): (&Option<SetId>, &Option<Vec<PortRange>>)| {
        let mut rule = String::new();
        if let Some((name, kind)) = set.map(|set| sets.describe(set)) {
            let ports = if kind == Kind::Ports { format!(" . {has_ports}") } else { String::new() };
            let _ = write!(rule, "{ip} {peer}{ports} @{name} ");
            if kind == Kind::Proxies && id.direction == Direction::Ingress {
                rule += &frame::from_proxy(id.family);
            }
        }
        let Some(ports) = ports else { return vec![rule + "return"] };
        // One rule per protocol. For a set of protocols with port ranges, nft 1.0.6 converts the byte
        // order of the protocol's single byte, which recent kernels refuse.
        let of_protocol = |ranges: &[PortRange]| {
            let ports: Vec<String> = ranges.iter().map(port_range).collect();
            format!("{rule}{} dport {{ {} }} return", ranges[0].protocol.name(), ports.join(", "))
        };
        ports.chunk_by(|a, b| a.protocol == b.protocol).map(of_protocol).collect()
    };
    let mut rules: Vec<String> = content.iter().flat_map(rule).collect();
    rules.push("goto denied".to_owned());
    frame::chain(&id.to_string(), &rules)
}

fn port_range(PortRange { first, last, .. }: &PortRange) -> String {
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}
