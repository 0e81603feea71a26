//! Notices that another controller wants to give a Service its address.
//!
//! A change of the addresses that this controller has not planned is another writer's. That is kept
//! only in memory: a new leader writes its own addresses once more, and sees the other one answer.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use k8s_openapi::api::core::v1::Service;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{address_of, ingress, is_managed, wants_balancer};
use crate::cluster_cache::{Delta, Key};

/// A person may clear a status once or twice. MetalLB without a free address does it each time.
const CHANGES_MIN: usize = 3;
const CHANGES_WITHIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Rivals(Mutex<BTreeMap<Key, Writes>>);

#[derive(Default)]
struct Writes {
    /// The addresses of this controller's last write.
    planned: Vec<IpAddr>,
    /// Whether that write has yet to be observed.
    is_awaited: bool,
    is_replaced: bool,
    foreign_changes: Vec<Instant>,
}

impl Rivals {
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Records the addresses that this controller is about to write.
    pub(super) fn expect(&self, service: &Service, addresses: Vec<IpAddr>) {
        let mut services = self.0.lock();
        let writes = services.entry(Key::from_object(service)).or_default();
        writes.planned = addresses;
        writes.is_awaited = true;
    }

    /// Returns the addresses that this controller has last written.
    pub(super) fn own_addresses(&self, service: &Service) -> Vec<IpAddr> {
        let services = self.0.lock();
        let writes = services.get(&Key::from_object(service));
        writes.map(|writes| writes.planned.clone()).unwrap_or_default()
    }

    /// Takes a change of a Service. A single write of addresses for which `is_ours` holds is no
    /// sign of a rival, because a tool that restores objects does that too.
    pub(super) fn observe(
        &self,
        delta: &Delta<'_, Service>,
        is_ours: impl Fn(IpAddr) -> bool,
        now: Instant,
    ) {
        let Some(old) = delta.old else { return };
        let key = Key::from_object(old);
        let mut services = self.0.lock();
        let Some(new) = delta.new.filter(|new| is_managed(new) && wants_balancer(new)) else {
            services.remove(&key);
            return;
        };
        if ingress(old) == ingress(new) {
            return;
        }
        let writes = services.entry(key).or_default();
        let addresses: Vec<Option<IpAddr>> = ingress(new).iter().map(address_of).collect();
        let is_planned = addresses.iter().copied().eq(writes.planned.iter().copied().map(Some));
        let is_foreign = |address: &Option<IpAddr>| {
            !address.is_some_and(|address| writes.planned.contains(&address) || is_ours(address))
        };
        // A writer that only adds an address still relies on ours, so one such write is undone.
        writes.is_replaced = !addresses.is_empty() && addresses.iter().all(is_foreign);
        if is_planned && writes.is_awaited {
            writes.is_awaited = false;
        } else {
            writes.foreign_changes.retain(|time| now < *time + CHANGES_WITHIN);
            writes.foreign_changes.push(now);
        }
    }

    /// Returns what another controller has done to the addresses of a Service.
    pub(super) fn interference(&self, service: &Service) -> Option<&'static str> {
        let services = self.0.lock();
        let writes = services.get(&Key::from_object(service))?;
        if writes.is_replaced {
            return Some("it was given another address");
        }
        let is_contested = writes.foreign_changes.len() >= CHANGES_MIN;
        is_contested.then_some("its address is changed again and again")
    }
}
