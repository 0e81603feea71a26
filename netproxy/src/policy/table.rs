//! The content of the node's table for policies, and the smallest transaction to the desired one.

mod chains;
mod frame;
mod sets;
mod transaction;

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;

use self::{
    chains::{ChainId, Chains},
    sets::Sets,
    transaction::Transaction,
};
use super::{
    cluster::{Cluster, Direction, LocalPod},
    rules::Permission,
};
use crate::{plan::Family, tables};

pub const TABLE: &str = tables::POLICIES;

/// The expected content of the kernel's table.
#[derive(Debug, Default)]
pub struct Table {
    /// Whether the kernel has it.
    is_written: bool,
    was_replaced: bool,
    ranges: Vec<IpNet>,
    sets: Sets,
    chains: Chains,
    pods: BTreeMap<IpAddr, Entry>,
}

/// The chains of a local pod; `None` where nothing restricts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Entry {
    ingress: Option<ChainId>,
    egress: Option<ChainId>,
    proxy: Option<ChainId>,
}

impl Entry {
    fn chains(self) -> impl Iterator<Item = ChainId> {
        self.by_map().into_iter().flatten()
    }

    /// The chains in the order of [`frame::MAPS`].
    fn by_map(self) -> [Option<ChainId>; 3] {
        [self.ingress, self.egress, self.proxy]
    }
}

impl Table {
    /// A new table. Its first change replaces the existing one in the kernel.
    pub fn new() -> Table {
        Table::default()
    }

    /// The transaction for the pending changes, for `nft -f -`; empty if there is nothing to do.
    pub fn change(&mut self, cluster: &mut Cluster) -> String {
        let mut pending = cluster.take_pending();
        if pending.ranges {
            *self = Table::new();
        }
        let mut transaction = Transaction::default();
        self.was_replaced = !self.is_written;
        if self.was_replaced {
            self.is_written = true;
            self.ranges = cluster.ranges().to_vec();
            transaction.define(&frame::text(&self.ranges));
            pending.local = cluster.local_addresses();
        }
        self.sets.update(cluster, &pending.members, &mut transaction);
        for address in pending.local {
            let pod = cluster.local_pod(address);
            self.set_pod(address, pod.as_ref(), cluster, &mut transaction);
        }
        self.chains.remove_unused(&mut self.sets, &mut transaction);
        transaction.text()
    }

    /// Whether the commands of the last change replace the whole table.
    pub(super) fn was_replaced(&self) -> bool {
        self.was_replaced
    }

    /// Returns the commands that delete the chains which were already empty at the previous call.
    /// Before Linux 6.2, a chain cannot be deleted in the transaction that removes the last element
    /// referring to it, nor just after.
    pub fn delete_empty_chains(&mut self) -> String {
        self.chains.delete_empty()
    }

    /// Whether [`Table::delete_empty_chains`] has something to do.
    pub fn has_empty_chains(&self) -> bool {
        self.chains.has_empty()
    }

    /// The number of local pods that a policy restricts.
    pub fn restricted_pods(&self) -> usize {
        self.pods.values().filter(|entry| entry.chains().next().is_some()).count()
    }

    fn set_pod(
        &mut self,
        address: IpAddr,
        pod: Option<&LocalPod>,
        cluster: &Cluster,
        transaction: &mut Transaction,
    ) {
        let family = Family::from_address(address);
        let mut chain = |direction, permissions: &Option<Vec<Permission>>| {
            let permissions = permissions.as_ref()?;
            let sets = &mut self.sets;
            Some(self.chains.share(family, direction, permissions, sets, cluster, transaction))
        };
        let new = pod.map(|pod| Entry {
            ingress: chain(Direction::Ingress, &pod.ingress),
            egress: chain(Direction::Egress, &pod.egress),
            proxy: chain(Direction::Ingress, &pod.proxy),
        });
        let old = match new {
            Some(entry) => self.pods.insert(address, entry),
            None => self.pods.remove(&address),
        };
        old.into_iter().flat_map(Entry::chains).for_each(|chain| self.chains.release(chain));
        self.write_entry(address, old, new, transaction);
    }

    fn write_entry(
        &self,
        address: IpAddr,
        old: Option<Entry>,
        new: Option<Entry>,
        transaction: &mut Transaction,
    ) {
        let digit = frame::digit(Family::from_address(address));
        for (index, name) in frame::MAPS.into_iter().enumerate() {
            let map = format!("{name}{digit}");
            let [old, new] = [old, new].map(|entry| entry.map(|entry| entry.by_map()[index]));
            if old == new {
                continue;
            }
            if old.is_some() {
                transaction.delete(&map, address.to_string());
            }
            if let Some(chain) = new {
                let verdict = chain.map_or("return".to_owned(), |chain| format!("goto {chain}"));
                transaction.add(&map, format!("{address} : {verdict}"));
            }
        }
        if old.is_some() == new.is_some() {
            return;
        }
        let mut write = |set: &str, element: String| match new {
            Some(_) => transaction.add(&format!("{set}{digit}"), element),
            None => transaction.delete(&format!("{set}{digit}"), element),
        };
        write("self", format!("{address} . {address}"));
        if !self.ranges.iter().any(|range| range.contains(&address)) {
            write("local", address.to_string());
        }
    }
}

#[cfg(test)]
mod tests;
