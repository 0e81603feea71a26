//! ResourceClaims and the devices that drivers offer, for scheduling (dynamic resource allocation).
//!
//! ```text
//! watches --> [claims | classes | slices] --of_pod--> on_node (search) --> DevicePlan
//!                  ^                                                          |
//!                  +----------------- assume / release <----------------------+
//! ```
//!
//! A plan says which devices the claims of a pod get. From the decision until the API server has the
//! allocation, it is *in flight*: no other claim gets these devices, and other pods with the same claim
//! wait.

pub mod allocation;
mod allocator;
mod capacity;
pub mod claims;
mod constraints;
pub mod extended;
pub mod plan;
mod pod;
mod pools;
pub mod requests;
mod result;
pub mod selectors;
pub mod slices;
mod usage;

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use kontiki_api::{k8s_openapi::jiff::Timestamp, quota::CLASS_PREFIX};

use crate::pod::{ClaimKey, PodInfo};
use allocation::Allocation;
use claims::Claim;
use plan::DevicePlan;
use pools::Slices;
use requests::Class;
use slices::Slice;
use usage::Usage;

pub(crate) use pod::LEFT_OVER;
pub use pod::{PodDevices, Unusable};

/// An allocation that the API server does not have yet.
#[derive(Debug)]
struct InFlight {
    /// The uid of the pod for which it was made.
    pod: Arc<str>,
    allocation: Arc<Allocation>,
}

/// Names of classes by the time when they were created.
type NewestFirst = BTreeSet<(Reverse<Timestamp>, Arc<str>)>;

/// What a changed claim means for pods that wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClaimChange {
    /// Whether it matters to pods that use the claim.
    pub is_relevant: bool,
    /// Whether devices became free.
    pub frees_devices: bool,
}

/// The claims, classes and slices of the cluster. All parts are empty in a cluster without them.
#[derive(Debug, Default)]
pub struct Devices {
    claims: HashMap<ClaimKey, Arc<Claim>>,
    /// Claims that the scheduler made for extended resources, by the uid of their pod.
    extended: HashMap<Arc<str>, ClaimKey>,
    classes: HashMap<Arc<str>, Arc<Class>>,
    /// Classes by the extended resource that they name, the newest first.
    by_resource: HashMap<Arc<str>, NewestFirst>,
    slices: Slices,
    usage: Usage,
    /// By the uid of the claim.
    in_flight: HashMap<Arc<str>, InFlight>,
    /// Revisions of claims that the scheduler wrote and the watch has not shown yet.
    written: HashMap<ClaimKey, u64>,
    /// The current time, used to detect devices whose preparation has timed out.
    now: Timestamp,
}

impl Devices {
    pub fn claim(&self, key: &ClaimKey) -> Option<&Arc<Claim>> {
        self.claims.get(key)
    }

    pub fn set_time(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Adds, updates or removes a claim that the watch shows.
    pub fn set_claim(&mut self, key: ClaimKey, claim: Option<Arc<Claim>>) -> ClaimChange {
        if let (Some(written), Some(claim)) = (self.written.get(&key), &claim)
            && claim.revision < *written
        {
            return ClaimChange::default();
        }
        self.written.remove(&key);
        self.replace_claim(key, claim)
    }

    /// Sets a claim that the scheduler has written, until the watch shows it.
    pub fn set_written_claim(&mut self, key: ClaimKey, claim: Arc<Claim>) -> ClaimChange {
        if self.claims.get(&key).is_some_and(|known| known.revision >= claim.revision) {
            return ClaimChange::default();
        }
        self.written.insert(key.clone(), claim.revision);
        self.replace_claim(key, Some(claim))
    }

    /// Forgets the writes of an earlier leadership term, which the watch shows by now.
    pub fn forget_writes(&mut self) {
        self.written.clear();
        for uid in std::mem::take(&mut self.in_flight).into_keys() {
            let claim = self.claims.values().find(|claim| claim.uid == uid);
            let allocation = claim.and_then(|claim| claim.allocation.clone());
            self.usage.set(&uid, allocation);
        }
    }

    fn replace_claim(&mut self, key: ClaimKey, claim: Option<Arc<Claim>>) -> ClaimChange {
        let former = self.claims.get(&key).cloned();
        let pod_of =
            |claim: &Arc<Claim>| claim.owner.clone().filter(|_| claim.is_for_extended_resources);
        if let Some(pod) = former.as_ref().and_then(pod_of) {
            self.extended.remove(&pod);
        }
        if let Some(pod) = claim.as_ref().and_then(pod_of) {
            self.extended.insert(pod, key.clone());
        }
        let mut frees_devices = false;
        let same = |claim: &Arc<Claim>, other: &Arc<Claim>| claim.uid == other.uid;
        if let Some(former) = &former
            && claim.as_ref().is_none_or(|claim| !same(claim, former))
        {
            self.in_flight.remove(&former.uid);
            frees_devices |= self.usage.set(&former.uid, None);
        }
        if let Some(claim) = &claim {
            frees_devices |= self.sync_usage(&claim.uid, claim.allocation.clone());
        }
        let is_relevant = match (&former, &claim) {
            (Some(former), Some(claim)) => {
                !same(former, claim)
                    || former.allocation != claim.allocation
                    || former.reserved_for != claim.reserved_for
                    || former.preparation != claim.preparation
                    || former.deleting != claim.deleting
                    || former.owner != claim.owner
            }
            (None, Some(_)) => true,
            (_, None) => false,
        };
        match claim {
            Some(claim) => self.claims.insert(key, claim),
            None => self.claims.remove(&key),
        };
        ClaimChange { is_relevant, frees_devices }
    }

    fn sync_usage(&mut self, uid: &Arc<str>, allocation: Option<Arc<Allocation>>) -> bool {
        let in_flight = || self.in_flight.get(uid).map(|in_flight| in_flight.allocation.clone());
        let allocation = allocation.or_else(in_flight);
        self.usage.set(uid, allocation)
    }

    pub fn class(&self, name: &str) -> Option<&Arc<Class>> {
        self.classes.get(name)
    }

    /// Adds, updates or removes a DeviceClass.
    pub fn set_class(&mut self, name: &str, class: Option<Arc<Class>>) {
        let former = match &class {
            Some(class) => self.classes.insert(name.into(), class.clone()),
            None => self.classes.remove(name),
        };
        if let Some(former) = former
            && let Some(resource) = &former.extended_resource
            && let Some(classes) = self.by_resource.get_mut(resource)
        {
            classes.remove(&(Reverse(former.created), former.name.clone()));
            if classes.is_empty() {
                self.by_resource.remove(resource);
            }
        }
        if let Some(class) = class
            && let Some(resource) = &class.extended_resource
        {
            let classes = self.by_resource.entry(resource.clone()).or_default();
            classes.insert((Reverse(class.created), class.name.clone()));
        }
    }

    /// The class that provides an extended resource.
    pub fn class_of_resource(&self, resource: &str) -> Option<&Arc<Class>> {
        let implicit = resource.strip_prefix(CLASS_PREFIX);
        let explicit = || self.by_resource.get(resource)?.first().map(|(_, name)| &**name);
        self.classes.get(implicit.or_else(explicit)?)
    }

    /// The claim that the scheduler made for extended resources of a pod.
    pub fn extended_claim(&self, pod: &PodInfo) -> Option<(&ClaimKey, &Arc<Claim>)> {
        let key = self.extended.get(&pod.uid)?;
        Some((key, self.claims.get(key)?))
    }

    /// Adds, updates or removes a ResourceSlice.
    pub fn set_slice(&mut self, name: &str, slice: Option<Arc<Slice>>) {
        self.slices.set(name, slice);
    }

    /// Reserves the new allocations of a plan for a pod.
    pub fn assume(&mut self, plan: &DevicePlan, pod: &Arc<str>) {
        let extended = plan.extended.iter().map(|planned| &planned.claim);
        for claim in plan.claims.iter().chain(extended) {
            let Some(new) = &claim.allocation else { continue };
            let allocation = new.allocation.clone();
            self.usage.set(&claim.uid, Some(allocation.clone()));
            let in_flight = InFlight { pod: pod.clone(), allocation };
            self.in_flight.insert(claim.uid.clone(), in_flight);
        }
    }

    /// Ends the reservations of a plan: the API server has the allocations, or they were given up.
    /// Returns whether devices became free.
    pub fn release(&mut self, plan: &DevicePlan, pod: &Arc<str>) -> bool {
        let mut frees_devices = false;
        let extended = plan.extended.iter().map(|planned| &planned.claim);
        for planned in plan.claims.iter().chain(extended) {
            if self.in_flight.get(&planned.uid).is_none_or(|own| own.pod != *pod) {
                continue;
            }
            self.in_flight.remove(&planned.uid);
            let claim = self.claims.get(&planned.key).filter(|claim| claim.uid == planned.uid);
            let allocation = claim.and_then(|claim| claim.allocation.clone());
            frees_devices |= self.usage.set(&planned.uid, allocation);
        }
        frees_devices
    }
}

#[cfg(test)]
mod tests;
