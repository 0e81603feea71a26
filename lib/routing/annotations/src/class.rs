//! The class of an Ingress, and where it is served.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use k8s_openapi::api::{
    core::v1::Node,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::{Object, ingress};

use crate::{reader::quote, values};

const NODE_GROUPS: &str = "kontiki.dev/node-groups";
const ADDRESSES: &str = "kontiki.dev/addresses";

/// Returns the class that an Ingress names, or `None` if it names none of `classes`.
pub(crate) fn find<'a>(
    object: &Ingress,
    classes: &'a [Arc<IngressClass>],
) -> Option<&'a IngressClass> {
    let name = ingress::class(object)?;
    classes.iter().find(|class| class.name() == name).map(|class| &**class)
}

/// Returns the [`Binding`] of an Ingress's class.
pub(crate) fn binding_of(ingress: &Ingress, classes: &[Arc<IngressClass>]) -> Binding {
    find(ingress, classes).map(binding).unwrap_or_default()
}

/// Where the Ingresses of a class are served. The default is everywhere.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// The node groups that serve the class, as values of the Ingress node label. `None` means all
    /// groups.
    node_groups: Option<BTreeSet<String>>,
    pub(crate) addresses: Option<Arc<[IpNet]>>,
    /// The reason why the class is served nowhere.
    pub(crate) problem: Option<String>,
}

/// Reads the binding of a class. An empty or invalid list serves it nowhere.
pub fn binding(class: &IngressClass) -> Binding {
    let text = |key: &str| class.metadata.annotations.as_ref()?.get(key);
    let node_groups = text(NODE_GROUPS).map(|text| values::list(text).map(str::to_owned).collect());
    let mut binding = Binding { node_groups, ..Binding::default() };
    if let Some(text) = text(ADDRESSES) {
        let ranges = values::ranges(text);
        binding.problem = ranges.is_none().then(|| {
            format!(
                "annotation {ADDRESSES} of the IngressClass: {} is not {}, so it is served nowhere",
                quote(text),
                values::RANGES
            )
        });
        // The same ranges in another order are the same binding.
        let ranges: BTreeSet<IpNet> = ranges.into_iter().flatten().collect();
        binding.addresses = Some(ranges.into_iter().collect());
    }
    binding
}

impl Binding {
    /// Whether a node that serves Ingress serves this class.
    pub fn has_node(&self, node: &Node) -> bool {
        let group = node.metadata.labels.as_ref().and_then(|all| all.get(ingress::NODE_LABEL));
        self.node_groups.as_ref().is_none_or(|all| group.is_some_and(|own| all.contains(own)))
    }

    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.as_ref().is_none_or(|all| all.iter().any(|range| range.contains(&address)))
    }

    /// Whether two classes can be served at the same address of the same node.
    pub fn overlaps(&self, other: &Binding) -> bool {
        let groups = self.node_groups.as_ref().zip(other.node_groups.as_ref());
        let shares_node = groups.is_none_or(|(own, theirs)| !own.is_disjoint(theirs));
        let ranges = self.addresses.as_ref().zip(other.addresses.as_ref());
        let shares_address = ranges.is_none_or(|(own, theirs)| {
            own.iter().any(|range| other.has_address(range.network()))
                || theirs.iter().any(|range| self.has_address(range.network()))
        });
        shares_node && shares_address
    }

    /// Whether the class is served at only some addresses of its nodes.
    pub fn limits_addresses(&self) -> bool {
        self.addresses.is_some()
    }
}
