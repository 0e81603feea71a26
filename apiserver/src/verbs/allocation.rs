//! Allocation of service addresses and node ports.
//!
//! The strategy picks a value that is free in the cache, and the transaction reserves it. If
//! another request was faster, the strategy picks again. A value that the object asks for itself is
//! refused instead.

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use kontiki_api::{Status, meta, status::ConflictReason};
use kontiki_json::Value;
use kontiki_resources::strategy::Allocator;

use crate::{cache::Resource, server_state::ServerState};

/// Allocations tried for one write.
const ATTEMPTS_MAX: usize = 64;

/// The allocations of one write.
pub struct Allocation<'a> {
    resource: &'a Resource,
    object: Value,
    old: Option<&'a Value>,
    free_values: FreeValues<'a>,
    requested: BTreeSet<String>,
    allocated: Vec<String>,
    attempts: usize,
}

impl<'a> Allocation<'a> {
    /// Before the first allocation.
    pub fn new(
        state: &'a ServerState,
        resource: &'a Resource,
        object: Value,
        old: Option<&'a Value>,
    ) -> Allocation<'a> {
        let mut asked = reservation_keys(resource, &object);
        asked.extend(old.iter().flat_map(|old| reservation_keys(resource, old)));
        let pools = FreeValues { state, lost: BTreeSet::new() };
        Allocation {
            resource,
            object,
            old,
            free_values: pools,
            requested: asked,
            allocated: Vec::new(),
            attempts: 0,
        }
    }

    /// The object with all values allocated.
    pub fn allocate(&mut self) -> Result<Value, Status> {
        let row = &self.resource.row;
        let mut object = self.object.clone();
        self.resource.strategy.allocate(&mut object, self.old, &self.free_values).map_err(
            |errors| {
                let status =
                    Status::invalid(&row.group, &row.kind, meta::name(&self.object), &errors);
                if self.requests_reserved_value() {
                    status.because(ConflictReason::AlreadyAllocated)
                } else {
                    status
                }
            },
        )?;
        self.allocated = reservation_keys(self.resource, &object)
            .into_iter()
            .filter(|key| !self.requested.contains(key))
            .collect();
        self.attempts += 1;
        Ok(object)
    }

    /// Whether another object has a value that this one asks for.
    fn requests_reserved_value(&self) -> bool {
        let own = self.old.map(|old| reservation_keys(self.resource, old)).unwrap_or_default();
        self.requested.difference(&own).any(|key| self.free_values.is_reserved(key))
    }

    /// After a failed write: `Ok` if another allocation may succeed, else the final error.
    pub async fn retry_after(&mut self, status: Status) -> Result<(), Status> {
        if status.reason != "Invalid" || self.allocated.is_empty() || self.attempts >= ATTEMPTS_MAX
        {
            return Err(status);
        }
        let state = self.free_values.state;
        state.catch_up().await?;
        let taken: Vec<String> =
            self.allocated.drain(..).filter(|key| state.caches.is_reserved(key)).collect();
        if taken.is_empty() {
            return Err(status);
        }
        self.free_values.lost.extend(taken);
        Ok(())
    }
}

fn reservation_keys(resource: &Resource, object: &Value) -> BTreeSet<String> {
    resource.strategy.reservations(object).into_iter().map(|claim| claim.key).collect()
}

struct FreeValues<'a> {
    state: &'a ServerState,
    lost: BTreeSet<String>,
}

impl Allocator for FreeValues<'_> {
    fn default_service_cidrs(&self) -> &[IpNet] {
        &self.state.options.service_cidrs
    }

    fn all_service_cidrs(&self) -> Vec<IpNet> {
        let mut ranges = self.default_service_cidrs().to_vec();
        for range in self.state.caches.in_namespace("networking.k8s.io", "servicecidrs", "") {
            let added = usable_ranges(&range.value()).into_iter();
            ranges.extend(added.filter(|range| !self.default_service_cidrs().contains(range)));
        }
        ranges
    }

    fn node_port_range(&self) -> RangeInclusive<u16> {
        self.state.options.node_ports.clone()
    }

    fn is_reserved(&self, claim: &str) -> bool {
        self.lost.contains(claim) || self.state.caches.is_reserved(claim)
    }

    fn is_set_aside(&self, address: IpAddr) -> bool {
        self.state.options.dns_addresses.contains(&address)
    }

    fn random_below(&self, bound: u64) -> u64 {
        rand::random_range(0..bound.max(1))
    }
}

/// The ranges of a ServiceCIDR that is ready.
fn usable_ranges(object: &Value) -> Vec<IpNet> {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let ready = list(&object["status"]["conditions"]);
    if meta::is_deleting(object)
        || !ready.iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
    {
        return Vec::new();
    }
    list(&object["spec"]["cidrs"]).iter().filter_map(|cidr| cidr.as_str()?.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn only_ready_service_cidrs_are_used() {
        let range = |status: &str, deleting: Option<&str>| {
            let mut object = json!({
            "metadata": {}, "spec": {"cidrs": ["10.44.0.0/24"]},
            "status": {"conditions": [{"type": "Ready", "status": status}]},
            });
            if let Some(deleting) = deleting {
                object["metadata"]["deletionTimestamp"] = deleting.into();
            }
            usable_ranges(&object).len()
        };
        assert_eq!(range("True", None), 1);
        assert_eq!(range("False", None), 0);
        assert_eq!(range("True", Some("2026-01-01T00:00:00Z")), 0);
    }
}
