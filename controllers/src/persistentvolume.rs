//! Binds PersistentVolumeClaims and PersistentVolumes to each other, and provisions and reclaims
//! volumes.
//!
//! ```text
//! claims    choose a volume, or have one provisioned; write claimRef, then volumeName
//! volumes   follow their claim: phase, unbinding, reclaim policy
//! ```
//!
//! A volume belongs to the claim in its `claimRef`, which is written first, with a resourceVersion
//! precondition. So two claims never get the same volume, and if binding is interrupted after that
//! write, the claim finds the volume that is reserved for it.

mod bind;
mod claim;
mod local;
mod matching;
mod provision;
mod reclaim;
mod replicated;
mod volume;

use std::time::Duration;

use kontiki_api::Object;

pub(crate) use self::replicated::{Converter, Failover, Provisioner, Standbys};
use crate::{
    action::{Context, Plan},
    cluster_cache::{Change, ClusterCache, Delta, Key, Kind, PersistentVolume},
    controller::{Controller, Keys},
};

const NAME: &str = "persistentvolume-binder-controller";
const EVENT_SOURCE: &str = "persistentvolume-controller";

/// Marks a claim or volume that was bound by the controller rather than pre-bound by a user.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// The interval at which a claim's reason for waiting is reported again, because Events expire
/// after an hour.
const REMINDER: Duration = Duration::from_secs(900);

/// The controller of claims.
pub(crate) struct ClaimBinder;

impl Controller for ClaimBinder {
    fn name(&self) -> &'static str {
        NAME
    }

    fn queue_name(&self) -> &'static str {
        "claims"
    }

    fn event_source(&self) -> &'static str {
        EVENT_SOURCE
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let index = &cache.volume_index;
        match change {
            Change::PersistentVolumeClaim(delta) => keys.extend(delta.new.map(Key::from_object)),
            Change::PersistentVolume(delta) => claims_of(cache, delta, keys),
            Change::StorageClass(delta) => {
                let Some(class) = delta.new else { return };
                keys.extend(index.waiting_claims(class.name()).cloned());
                if class.is_default() {
                    keys.extend(index.waiting_claims("").cloned());
                }
            }
            // A claim's reason for waiting is reported once its first pod exists.
            Change::Pod(Delta { old: None, new: Some(pod) }) => {
                let claims = pod.claims.iter().map(|claim| (pod.namespace(), claim.name.as_str()));
                let claims = claims.map(|(namespace, name)| Key::new(namespace, name));
                let is_waiting = |key: &Key| {
                    let claim = cache.persistent_volume_claims.get(key);
                    claim.is_some_and(|claim| !claim.was_bound())
                };
                keys.extend(claims.filter(is_waiting));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.persistent_volume_claims.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        match cache.persistent_volume_claims.get(key) {
            Some(claim) => claim::plan(cache, claim),
            None => Plan::nothing("it does not exist"),
        }
    }
}

/// Adds the claims that a volume change affects: claims that are bound to the volume or name it,
/// and, if the volume is unclaimed, all waiting claims of its class.
fn claims_of(cache: &ClusterCache, delta: &Delta<'_, PersistentVolume>, keys: &mut Keys) {
    let index = &cache.volume_index;
    for volume in delta.sides() {
        let claim = volume.claim_ref().map(|claim| claim.key());
        keys.extend(claim.filter(|key| cache.persistent_volume_claims.contains(key)));
        keys.extend(index.claims_of_volume(volume.name()).cloned());
    }
    if let Some(volume) = delta.new.filter(|volume| volume.claim_ref().is_none()) {
        keys.extend(index.waiting_claims(volume.class()).cloned());
    }
}

/// The controller of volumes.
pub(crate) struct VolumeBinder;

impl Controller for VolumeBinder {
    fn name(&self) -> &'static str {
        NAME
    }

    fn queue_name(&self) -> &'static str {
        "volumes"
    }

    fn event_source(&self) -> &'static str {
        EVENT_SOURCE
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PersistentVolume(delta) => keys.extend(delta.new.map(Key::from_object)),
            Change::PersistentVolumeClaim(delta) => {
                for claim in delta.sides() {
                    let volumes = cache.volume_index.volumes_of_claim(&Key::from_object(claim));
                    keys.extend(volumes.map(|name| Key::new("", name.as_str())));
                }
            }
            // A deleted node has no kubelet to finish deleting its local volumes.
            Change::Node(Delta { old: Some(node), new: None }) => {
                let volumes = cache.persistent_volumes.iter();
                let volumes = volumes.filter(|volume| local::node(volume) == Some(node.name()));
                keys.extend(volumes.map(|volume| Key::from_object(&**volume)));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.persistent_volumes.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        match cache.persistent_volumes.get(key) {
            Some(volume) => volume::plan(cache, volume, context),
            None => Plan::nothing("it does not exist"),
        }
    }
}

/// Returns a plan that waits if a referenced object may exist although it is not cached: it is
/// undecodable, or its informer is behind the revision of `named_by`.
fn may_exist<T: Object>(cache: &ClusterCache, kind: Kind, key: &Key, named_by: &T) -> Option<Plan> {
    if cache.unreadable.contains(kind, key) {
        return Some(Plan::nothing(format!("the {kind:?} {key} cannot be decoded")));
    }
    let version = named_by.metadata().resource_version.as_deref();
    let version = version.and_then(|text| text.parse().ok()).unwrap_or(0);
    (cache.revision_seen(kind) < version).then(|| {
        let reason = format!("the cache may not show the {kind:?} {key} yet");
        Plan { awaits: vec![(kind, version)], ..Plan::nothing(reason) }
    })
}

#[cfg(test)]
mod tests;
