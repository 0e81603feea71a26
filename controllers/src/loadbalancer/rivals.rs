//! Notices that another controller wants to give a Service its address.
//!
//! A change of the addresses that this controller has not planned is another writer's. That is kept
//! only in memory: a new leader writes its own addresses once more, and sees the other one answer.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{ingress, is_managed, wants_balancer};
use crate::cluster_cache::{Delta, Key};

/// A person may clear a status once or twice. MetalLB without a free address does it each time.
const CHANGES_MIN: usize = 3;
const CHANGES_WITHIN: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Rivals(Mutex<BTreeMap<Key, Writes>>);

#[derive(Default)]
struct Writes {
    /// The addresses of this controller's last write.
    planned: Option<Vec<IpAddr>>,
    is_replaced: bool,
    foreign_changes: Vec<Instant>,
}

impl Rivals {
    pub(super) fn clear(&self) {
        self.0.lock().clear();
    }

    /// Records the addresses that this controller is about to write.
    pub(super) fn expect(&self, service: &Service, addresses: Vec<IpAddr>) {
        self.0.lock().entry(Key::from_object(service)).or_default().planned = Some(addresses);
    }

    /// Takes a change of a Service. An address for which `is_ours` holds is no rival's whoever
    /// wrote it, for example a tool that restores objects.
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
        let planned = writes.planned.as_deref();
        let is_foreign = |point: &LoadBalancerIngress| {
            let address = point.ip.as_ref().and_then(|text| text.parse().ok());
            !address.is_some_and(|address| {
                planned.unwrap_or_default().contains(&address) || is_ours(address)
            })
        };
        let foreign = ingress(new).iter().filter(|point| is_foreign(point)).count();
        // A writer that only adds an address still relies on ours, so one such write is undone.
        writes.is_replaced = foreign > 0 && foreign == ingress(new).len();
        let is_cleared = ingress(new).is_empty() && planned.is_none_or(|own| !own.is_empty());
        if is_cleared || foreign > 0 {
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
