//! Sets of peers. Rules with the same peers share one.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    fmt,
    net::IpAddr,
};

use super::{
    TABLE,
    frame::{address_type, digit},
    transaction::Transaction,
};
use crate::{
    plan::Family,
    policy::{
        cluster::{Cluster, Element},
        members::Members,
        spec::Peers,
    },
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct SetId(u32);

/// The sets that chains use.
#[derive(Debug, Default)]
pub(super) struct Sets {
    last: u32,
    ids: HashMap<(Family, Members), SetId>,
    sets: BTreeMap<SetId, Set>,
}

#[derive(Debug)]
struct Set {
    family: Family,
    members: Members,
    elements: BTreeSet<Element>,
    /// How many chains use it.
    chains: usize,
}

impl Set {
    fn kind(&self) -> Kind {
        match (&*self.members.peers, &self.members.port) {
            (_, Some(_)) => Kind::Ports,
            (Peers::Addresses(_), None) => Kind::Blocks,
            _ if self.members.are_proxies => Kind::Proxies,
            _ => Kind::Pods,
        }
    }
}

/// What elements look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Addresses of pods.
    Pods,
    /// Addresses of nodes, for their proxies.
    Proxies,
    /// Addresses of pods with a protocol and port.
    Ports,
    /// Ranges of addresses.
    Blocks,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Pods => "pods",
            Kind::Proxies => "proxies",
            Kind::Ports => "ports",
            Kind::Blocks => "blocks",
        })
    }
}

impl Sets {
    /// The set with these members, which is defined if it does not exist.
    pub(super) fn find(
        &mut self,
        family: Family,
        members: &Members,
        cluster: &Cluster,
        transaction: &mut Transaction,
    ) -> SetId {
        let key = (family, members.clone());
        if let Some(id) = self.ids.get(&key) {
            return *id;
        }
        self.last += 1;
        let id = SetId(self.last);
        let mut set = Set { family, members: key.1.clone(), elements: BTreeSet::new(), chains: 0 };
        let name = name(id, &set);
        transaction.define(&definition(&name, &set));
        if set.kind() != Kind::Blocks {
            set.elements = cluster.elements(members, family);
            set.elements.iter().for_each(|element| transaction.add(&name, text(element)));
        }
        self.ids.insert(key, id);
        self.sets.insert(id, set);
        id
    }

    /// The name of a set, and what it contains.
    pub(super) fn describe(&self, id: SetId) -> (String, Kind) {
        let set = &self.sets[&id];
        (name(id, set), set.kind())
    }

    /// Adds a chain that uses a set.
    pub(super) fn add_chain(&mut self, id: SetId) {
        self.sets.get_mut(&id).expect("sets in use exist").chains += 1;
    }

    /// Records that a chain no longer uses a set, and deletes the set if that was its last chain.
    pub(super) fn remove_chain(&mut self, id: SetId, transaction: &mut Transaction) {
        let set = self.sets.get_mut(&id).expect("sets in use exist");
        set.chains -= 1;
        if set.chains == 0 {
            transaction.remove(&format!("delete set {TABLE} {}", name(id, set)));
            let key = (set.family, set.members.clone());
            self.ids.remove(&key);
            self.sets.remove(&id);
        }
    }

    /// Adds and deletes elements with these addresses.
    pub(super) fn update(
        &mut self,
        cluster: &Cluster,
        addresses: &BTreeSet<IpAddr>,
        transaction: &mut Transaction,
    ) {
        for (id, set) in self.sets.iter_mut().filter(|(_, set)| set.kind() != Kind::Blocks) {
            for address in addresses.iter().filter(|ip| Family::from_address(**ip) == set.family) {
                let wanted = cluster.elements_at(&set.members, *address);
                let from = Element { address: *address, port: None };
                let known = set.elements.range(from..).take_while(|e| e.address == *address);
                let known: Vec<Element> = known.copied().collect();
                for element in known.iter().filter(|element| !wanted.contains(element)) {
                    set.elements.remove(element);
                    transaction.delete(&name(*id, set), text(element));
                }
                for element in wanted.iter().filter(|element| !known.contains(element)) {
                    // A name may occur twice in a pod.
                    if set.elements.insert(*element) {
                        transaction.add(&name(*id, set), text(element));
                    }
                }
            }
        }
    }
}

fn name(id: SetId, set: &Set) -> String {
    format!("{}{}-{}", set.kind(), digit(set.family), id.0)
}

fn definition(name: &str, set: &Set) -> String {
    let address = address_type(set.family);
    let content = match (&*set.members.peers, set.kind()) {
        (Peers::Addresses(ranges), Kind::Blocks) => {
            let ranges =
                ranges.iter().filter(|range| Family::from_address(range.first) == set.family);
            let ranges: Vec<String> = ranges.map(ToString::to_string).collect();
            format!("type {address}; flags interval; elements = {{ {} }};", ranges.join(", "))
        }
        (_, Kind::Ports) => format!("type {address} . inet_proto . inet_service;"),
        _ => format!("type {address};"),
    };
    format!("add set {TABLE} {name} {{ {content} }}")
}

fn text(element: &Element) -> String {
    match element.port {
        None => element.address.to_string(),
        Some((protocol, port)) => format!("{} . {} . {port}", element.address, protocol.name()),
    }
}
