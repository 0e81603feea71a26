//! Maps addresses to pods, keeping only the pod properties that policies can select.

use std::{
    collections::{BTreeSet, HashMap},
    net::IpAddr,
    sync::Arc,
};

use kontiki_api::Object;
use kontiki_netproxy::policy::{LabelText, NamedPort, PodInfo};

/// The properties that the pods of a workload share, so that a selector is matched once for all of
/// them.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Group {
    pub(super) namespace: String,
    pub(super) labels: LabelText,
    pub(super) ports: Box<[NamedPort]>,
}

/// Decides which pod owns an address that is reused while the API still has its former pod. The pod
/// with the newer sandbox wins, and then the pod that was written last. All servers agree on this
/// order.
type Rank = (i64, u64);
type Owner = Option<Arc<Group>>;

#[derive(Default)]
pub(crate) struct Pods {
    by_key: HashMap<Box<str>, (u64, Box<[IpAddr]>)>,
    claims: HashMap<IpAddr, Vec<(Rank, Arc<Group>)>>,
    /// By namespace, the addresses that each group owns.
    groups: HashMap<String, HashMap<Arc<Group>, BTreeSet<IpAddr>>>,
}

impl Pods {
    pub(crate) fn add(&mut self, key: &str, pod: &PodInfo, revision: u64) {
        self.set(key, Some(pod), revision);
    }

    /// Adds, updates or removes a pod. Returns each address whose owner changed, with the old and
    /// the new owner.
    pub(crate) fn set(
        &mut self,
        key: &str,
        pod: Option<&PodInfo>,
        revision: u64,
    ) -> Vec<(IpAddr, Owner, Owner)> {
        let (written, former) = self.by_key.remove(key).unwrap_or_default();
        let pod = pod.filter(|pod| !pod.addresses.is_empty()).map(|pod| (pod, self.group(pod)));
        let mut addresses = BTreeSet::from_iter(former);
        if let Some((pod, _)) = pod {
            addresses.extend(&pod.addresses);
            self.by_key.insert(key.into(), (revision, pod.addresses.clone()));
        }
        let owner = |claims: &[(Rank, Arc<Group>)]| {
            claims.iter().max_by_key(|(rank, _)| rank).map(|(_, group)| group.clone())
        };
        let mut changed = Vec::new();
        for address in addresses {
            let mut claims = self.claims.remove(&address).unwrap_or_else(|| Vec::with_capacity(1));
            let before = owner(&claims);
            // The revision identifies the pod, because no revision writes two pods.
            claims.retain(|((_, revision), _)| *revision != written);
            if let Some((pod, group)) = &pod
                && pod.addresses.contains(&address)
            {
                claims.push(((pod.ready_since, revision), group.clone()));
            }
            let after = owner(&claims);
            if !claims.is_empty() {
                self.claims.insert(address, claims);
            }
            if before != after {
                self.move_address(address, before.as_ref(), after.as_ref());
                changed.push((address, before, after));
            }
        }
        changed
    }

    fn group(&self, pod: &PodInfo) -> Arc<Group> {
        let group = Group {
            namespace: pod.namespace().to_owned(),
            labels: pod.labels.clone(),
            ports: pod.ports.clone(),
        };
        let known = self.groups.get(pod.namespace()).and_then(|all| all.get_key_value(&group));
        known.map_or_else(|| Arc::new(group), |(known, _)| known.clone())
    }

    fn move_address(
        &mut self,
        address: IpAddr,
        from: Option<&Arc<Group>>,
        to: Option<&Arc<Group>>,
    ) {
        if let Some(to) = to {
            self.groups
                .entry(to.namespace.clone())
                .or_default()
                .entry(to.clone())
                .or_default()
                .insert(address);
        }
        if let Some(from) = from
            && let Some(groups) = self.groups.get_mut(&from.namespace)
            && groups.get_mut(from).is_some_and(|owned| owned.remove(&address) && owned.is_empty())
        {
            groups.remove(from);
            if groups.is_empty() {
                self.groups.remove(&from.namespace);
            }
        }
    }

    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.groups.contains_key(name)
    }

    pub(super) fn groups(
        &self,
        selects_namespace: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&Arc<Group>, &BTreeSet<IpAddr>)> {
        self.groups
            .iter()
            .filter(move |(name, _)| selects_namespace(name))
            .flat_map(|(_, groups)| groups)
    }
}
