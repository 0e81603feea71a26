//! Keeps PersistentVolumeClaims, PersistentVolumes and VolumeAttributesClasses while they are in
//! use.
//!
//! Admission adds a finalizer to each. It is removed when the object is being deleted and not in
//! use. Objects without the finalizer, because the admission plugin was disabled, get it here.
use kontiki_api::Object;
use kontiki_json::{Value, json};

use crate::{
    action::{Action, Context, Plan},
    cluster_cache::{
        Cached, CachedPod, Change, ClusterCache, Key, Kind, PersistentVolume,
        PersistentVolumeClaim, VolumeAttributesClass,
    },
    controller::{Controller, Keys},
    pods,
};

const CLAIM: &str = "kubernetes.io/pvc-protection";
const VOLUME: &str = "kubernetes.io/pv-protection";
const ATTRIBUTES: &str = "kubernetes.io/vac-protection";

/// Protects PersistentVolumeClaims that pods use.
pub(crate) struct ClaimProtection;

impl Controller for ClaimProtection {
    fn name(&self) -> &'static str {
        "persistentvolumeclaim-protection-controller"
    }

    fn queue_name(&self) -> &'static str {
        "pvcprotection"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PersistentVolumeClaim(delta) => {
                keys.extend(
                    delta.new.filter(|claim| concerns(*claim, CLAIM)).map(Key::from_object),
                );
            }
            // A pod that was shut down, deleted or replaced may have been the last user.
            Change::Pod(delta) => {
                let (old, new) = (delta.old, delta.new);
                let is_gone = new.is_none_or(|new| {
                    is_shut_down(new) || old.is_some_and(|old| old.uid() != new.uid())
                });
                let Some(pod) = old.filter(|_| is_gone) else { return };
                let claims =
                    pod.claims.iter().map(|claim| Key::new(pod.namespace(), claim.name.as_str()));
                keys.extend(claims.filter(|key| cache.persistent_volume_claims.contains(key)));
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let concerned =
            cache.persistent_volume_claims.iter().filter(|claim| concerns(&***claim, CLAIM));
        keys.extend(concerned.map(|claim| Key::from_object(&**claim)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        plan::<PersistentVolumeClaim>(cache, key, CLAIM, &[Kind::Pod], claim_users)
    }
}

/// Protects PersistentVolumes that are bound.
pub(crate) struct VolumeProtection;

impl Controller for VolumeProtection {
    fn name(&self) -> &'static str {
        "persistentvolume-protection-controller"
    }

    fn queue_name(&self) -> &'static str {
        "pvprotection"
    }

    fn wake(&self, _: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        if let Change::PersistentVolume(delta) = change {
            keys.extend(delta.new.filter(|volume| concerns(*volume, VOLUME)).map(Key::from_object));
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let concerned =
            cache.persistent_volumes.iter().filter(|volume| concerns(&***volume, VOLUME));
        keys.extend(concerned.map(|volume| Key::from_object(&**volume)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        plan::<PersistentVolume>(cache, key, VOLUME, &[], |_, volume| {
            (volume.status()["phase"] == "Bound").then(|| "its claim".to_owned())
        })
    }
}

/// Protects VolumeAttributesClasses that claims or volumes use.
pub(crate) struct AttributesClassProtection;

impl Controller for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn queue_name(&self) -> &'static str {
        "vacprotection"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        let mut named = |names: Vec<&str>| {
            let keys_of = names.into_iter().map(|name| Key::new("", name));
            keys.extend(keys_of.filter(|key| cache.volume_attributes_classes.contains(key)));
        };
        match change {
            Change::PersistentVolumeClaim(delta) => {
                named(delta.old.map(classes_of_claim).unwrap_or_default());
            }
            Change::PersistentVolume(delta) => {
                named(delta.old.map(classes_of_volume).unwrap_or_default());
            }
            Change::VolumeAttributesClass(delta) => {
                keys.extend(
                    delta.new.filter(|class| concerns(*class, ATTRIBUTES)).map(Key::from_object),
                );
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let concerned =
            cache.volume_attributes_classes.iter().filter(|class| concerns(&***class, ATTRIBUTES));
        keys.extend(concerned.map(|class| Key::from_object(&**class)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, _: Context<'_>) -> Plan {
        let kinds = [Kind::PersistentVolumeClaim, Kind::PersistentVolume];
        plan::<VolumeAttributesClass>(cache, key, ATTRIBUTES, &kinds, |cache, class| {
            let mut claims = cache.persistent_volume_claims.iter();
            let claim = claims.find(|claim| classes_of_claim(claim).contains(&class.name()));
            let mut volumes = cache.persistent_volumes.iter();
            let volume = volumes.find(|one| classes_of_volume(one).contains(&class.name()));
            claim
                .map(|claim| format!("the claim {}", Key::from_object(&**claim)))
                .or_else(|| volume.map(|one| format!("the volume {}", one.name())))
        })
    }
}

/// Whether the finalizer is missing, or may have to be removed.
fn concerns<T: Object>(object: &T, finalizer: &str) -> bool {
    object.is_deleting() == has(object, finalizer)
}

fn has<T: Object>(object: &T, finalizer: &str) -> bool {
    object.metadata().finalizers.iter().flatten().any(|one| one == finalizer)
}

/// Adds the finalizer of an object, or removes it when no user is left. The cache must have seen
/// the kinds in `users` up to the deletion.
fn plan<T: Cached>(
    cache: &ClusterCache,
    key: &Key,
    finalizer: &str,
    users: &[Kind],
    user: fn(&ClusterCache, &T) -> Option<String>,
) -> Plan {
    let Some(object) = T::table(cache).get(key) else { return Plan::nothing("it does not exist") };
    if !concerns(&**object, finalizer) {
        return Plan::nothing("its finalizer is up to date");
    }
    let mut updated = (**object).clone();
    let finalizers = updated.metadata_mut().finalizers.get_or_insert_default();
    if object.is_deleting() {
        let version = object.metadata().resource_version.as_deref();
        let version = version.and_then(|text| text.parse().ok()).unwrap_or(0);
        let behind = users.iter().filter(|kind| cache.revision_seen(**kind) < version);
        let awaits: Vec<(Kind, u64)> = behind.map(|kind| (*kind, version)).collect();
        if !awaits.is_empty() {
            return Plan { awaits, ..Plan::nothing("the cache may not show all users yet") };
        }
        if let Some(user) = user(cache, object) {
            return Plan::nothing(format!("used by {user}"));
        }
        finalizers.retain(|one| one != finalizer);
    } else {
        finalizers.push(finalizer.to_owned());
    }
    let finalizers = json!(finalizers);
    let mut plan = Plan::default();
    plan.then([Action::patch_object(&**object, &json!({ "finalizers": finalizers }))]);
    plan
}

/// A pod that uses a claim. Pods without a node do not count, since no kubelet starts them any
/// more.
fn claim_users(cache: &ClusterCache, claim: &PersistentVolumeClaim) -> Option<String> {
    let pods = cache.pods.in_namespace(claim.namespace());
    let mut users = pods.filter(|pod| pod.bound_node().is_some() && uses(pod, claim));
    let mut unreadable = cache.unreadable.by_kind(Kind::Pod).map(|(key, _)| key);
    let maybe = unreadable.find(|key| key.namespace == claim.namespace());
    users.next().map(|pod| format!("the pod {}", pod.name())).or_else(|| {
        maybe.map(|key| format!("possibly the pod {}, which cannot be decoded", key.name))
    })
}

fn uses(pod: &CachedPod, claim: &PersistentVolumeClaim) -> bool {
    // A pod that is deleted in the foreground stays until its ephemeral claims are gone.
    let uses_own = !is_shut_down(pod) && pods::is_controlled_by(claim.metadata(), pod.uid());
    pod.claims.iter().any(|used| used.name == claim.name() && (!used.ephemeral || uses_own))
}

/// Whether only finalizers keep a pod, because its kubelet has finished it or its deletion was forced.
fn is_shut_down(pod: &CachedPod) -> bool {
    pod.is_deleting() && pod.metadata.deletion_grace_period_seconds == Some(0)
}

fn classes_of_claim(claim: &PersistentVolumeClaim) -> Vec<&str> {
    let named = [
        &claim.spec()["volumeAttributesClassName"],
        &claim.status()["currentVolumeAttributesClassName"],
        &claim.status()["modifyVolumeStatus"]["targetVolumeAttributesClassName"],
    ];
    named.into_iter().filter_map(Value::as_str).collect()
}

fn classes_of_volume(volume: &PersistentVolume) -> Vec<&str> {
    volume.spec()["volumeAttributesClassName"].as_str().into_iter().collect()
}

#[cfg(test)]
mod tests;
