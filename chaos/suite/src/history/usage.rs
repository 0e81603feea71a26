//! The resources that hosts use between steps, and how much each may grow.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Seconds;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Resource {
    Memory,
    OpenFiles,
    Mounts,
    Rules,
}

impl Resource {
    pub(crate) const ALL: [Resource; 4] =
        [Resource::Memory, Resource::OpenFiles, Resource::Mounts, Resource::Rules];

    fn unit(self) -> &'static str {
        match self {
            Resource::Memory => "MB of memory",
            Resource::OpenFiles => "open files",
            Resource::Mounts => "mounts",
            Resource::Rules => "rules",
        }
    }

    /// Returns the growth that is no leak. A new cluster has empty caches and few files in its store.
    fn tolerance_percent(self) -> usize {
        match self {
            Resource::Memory => 50,
            Resource::OpenFiles => 15,
            Resource::Mounts | Resource::Rules => 0,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Usage {
    pub(crate) at: Seconds,
    /// The amounts by resource and host.
    pub(crate) amounts: BTreeMap<Resource, BTreeMap<String, usize>>,
}

impl Usage {
    /// Compares the sums of all hosts, because leadership and addresses move between them.
    pub(crate) fn exceeds(&self, first: &Usage, resource: Resource) -> bool {
        self.total(resource) * 100 > first.total(resource) * (100 + resource.tolerance_percent())
    }

    pub(crate) fn describe_change(&self, first: &Usage, resource: Resource) -> String {
        let unit = resource.unit();
        format!("the hosts went from {} to {} {unit}", first.total(resource), self.total(resource))
    }

    fn total(&self, resource: Resource) -> usize {
        self.amounts.get(&resource).map_or(0, |by_host| by_host.values().sum())
    }
}
