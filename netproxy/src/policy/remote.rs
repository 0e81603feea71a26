//! The pods of other nodes in the sets that this node's rules name, as the feed has sent them.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
};

use kontiki_feed::{
    SetChange,
    wire::{Element, SetId},
};

use super::members::Members;

#[derive(Debug, Default)]
pub(super) struct Remote {
    needed: HashMap<Members, SetId>,
    sets: HashMap<SetId, BTreeSet<Element>>,
}

impl Remote {
    pub(super) fn need(&mut self, all: impl Iterator<Item = Members>) {
        self.needed.clear();
        for members in all {
            self.needed.entry(members).or_insert_with_key(Members::id);
        }
    }

    pub(super) fn needed(&self) -> BTreeSet<SetId> {
        self.needed.values().copied().collect()
    }

    pub(super) fn missing(&self) -> BTreeSet<SetId> {
        self.needed.values().filter(|id| !self.sets.contains_key(id)).copied().collect()
    }

    /// Returns the addresses that have entered or left the set.
    pub(super) fn apply(&mut self, id: SetId, change: SetChange) -> Vec<IpAddr> {
        match change {
            SetChange::Whole(elements) => {
                let old = self.sets.insert(id, elements.into_iter().collect()).unwrap_or_default();
                old.symmetric_difference(&self.sets[&id]).map(|(address, _)| *address).collect()
            }
            SetChange::At(address, elements) => {
                if let Some(set) = self.sets.get_mut(&id) {
                    set.extract_if(with_address(address), |_| true).for_each(drop);
                    set.extend(elements);
                }
                vec![address]
            }
            SetChange::Dropped => {
                self.sets.remove(&id).into_iter().flatten().map(|(address, _)| address).collect()
            }
        }
    }

    pub(super) fn addresses(&self, members: &Members) -> impl Iterator<Item = IpAddr> {
        self.set(members).into_iter().flatten().map(|(address, _)| *address)
    }

    pub(super) fn elements_at(&self, members: &Members, address: IpAddr) -> Vec<Element> {
        self.set(members)
            .into_iter()
            .flat_map(|set| set.range(with_address(address)))
            .copied()
            .collect()
    }

    fn set(&self, members: &Members) -> Option<&BTreeSet<Element>> {
        self.sets.get(self.needed.get(members)?)
    }
}

fn with_address(address: IpAddr) -> std::ops::RangeInclusive<Element> {
    (address, None)..=(address, Some(u16::MAX))
}
