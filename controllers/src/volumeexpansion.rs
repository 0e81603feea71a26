//! Expands volumes whose claims ask for more.
//!
//! Local and replicated volumes get their new size here, and their node's kubelet grows the file system, as Kubernetes
//! does for volumes that a node expands. All others are expanded by their CSI driver's resizer.

use kontiki_api::{
    Object,
    local_volumes::{PROVISIONED_BY, PROVISIONER},
    meta, replicated_volumes,
};
use kontiki_json::{Value, json};

use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, PersistentVolume, PersistentVolumeClaim},
    controller::{Controller, Keys},
};

const RESIZER: &str = "volume.kubernetes.io/storage-resizer";
/// The volume annotation that holds the claim's previous size until the node finishes the
/// expansion.
pub(crate) const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";
const NODE_PENDING: &str = "NodeResizePending";

pub(crate) struct VolumeExpander;

impl Controller for VolumeExpander {
    fn name(&self) -> &'static str {
        "persistentvolume-expander-controller"
    }

    fn queue_name(&self) -> &'static str {
        "volume_expand"
    }

    fn event_source(&self) -> &'static str {
        "volume_expand"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::PersistentVolumeClaim(delta) => {
                // Only a change of a size needs work.
                let sizes = |claim: &PersistentVolumeClaim| (claim.request(), claim.capacity());
                let claim = delta.new.filter(|claim| claim.phase() == "Bound");
                let changed = claim.filter(|claim| delta.old.map(sizes) != Some(sizes(claim)));
                keys.extend(changed.map(Key::from_object));
            }
            Change::PersistentVolume(delta) => {
                // A resizer that expands other volumes writes their annotation too.
                let volume = delta.new.filter(|volume| is_local(volume) && is_unfinished(volume));
                let Some(volume) = volume else { return };
                keys.extend(cache.volume_index.claims_of_volume(volume.name()).cloned());
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let claims = cache.persistent_volume_claims.iter();
        let bound = claims.filter(|claim| claim.phase() == "Bound");
        keys.extend(bound.map(|claim| Key::from_object(&**claim)));
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(claim) = cache.persistent_volume_claims.get(key) else {
            return Plan::nothing("it does not exist");
        };
        let volume = cache.persistent_volumes.get(&Key::new("", claim.volume_name()));
        let is_its_own = |volume: &&std::sync::Arc<PersistentVolume>| {
            volume.claim_ref().is_some_and(|owner| owner.uid == claim.uid())
        };
        let Some(volume) = volume.filter(is_its_own).filter(|_| claim.phase() == "Bound") else {
            return Plan::nothing("it is not bound");
        };
        plan(claim, volume, context)
    }
}

fn is_local(volume: &PersistentVolume) -> bool {
    matches!(volume.annotation(PROVISIONED_BY), Some(PROVISIONER | replicated_volumes::PROVISIONER))
}

fn is_unfinished(volume: &PersistentVolume) -> bool {
    volume.annotation(PRE_RESIZE_CAPACITY).is_some()
}

fn plan(claim: &PersistentVolumeClaim, volume: &PersistentVolume, context: Context<'_>) -> Plan {
    if claim.request() <= claim.capacity() && !is_unfinished(volume) {
        return Plan::nothing("it has the requested size");
    }
    if !is_local(volume) {
        let message = "waiting for an external controller to expand this PVC";
        let mut plan = Plan::nothing(message);
        plan.notes.push(EventNote::normal(claim, "ExternalExpanding", message));
        return plan;
    }
    let mut plan = Plan::default();
    if claim.capacity() >= claim.request().max(volume.capacity()) {
        let mut updated = volume.clone();
        if let Some(annotations) = &mut updated.metadata_mut().annotations {
            annotations.remove(PRE_RESIZE_CAPACITY);
        }
        plan.then(Action::update(volume, &updated));
        return plan;
    }
    if claim.request() > volume.capacity() {
        // Update the claim first. If the volume update then fails, the next plan retries it.
        plan.then(announce(claim, context));
        plan.then(enlarge(volume, claim));
    }
    plan.because(format!("the kubelet expands the file system of {}", volume.name()));
    plan
}

/// Marks the claim as waiting for expansion on its node.
fn announce(claim: &PersistentVolumeClaim, context: Context<'_>) -> Option<Action> {
    let mut updated = claim.clone();
    updated.annotate(RESIZER, PROVISIONER);
    let requested = claim.spec()["resources"]["requests"]["storage"].clone();
    let status = updated.field_mut("status");
    status["allocatedResources"]["storage"] = requested;
    status["allocatedResourceStatuses"]["storage"] = json!(NODE_PENDING);
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    // Remove the error conditions of earlier attempts.
    conditions.retain(|known| {
        let type_ = known["type"].as_str().unwrap_or_default();
        !matches!(type_, "ControllerResizeError" | "NodeResizeError")
    });
    let message = "Waiting for user to (re-)start a pod to finish file system resize of volume on \
                   node.";
    for (type_, message) in [("Resizing", ""), ("FileSystemResizePending", message)] {
        set_condition(&mut conditions, type_, message, context);
    }
    status["conditions"] = json!(conditions);
    Action::update_status_and_annotations(claim, &updated)
}

fn set_condition(conditions: &mut Vec<Value>, type_: &str, message: &str, context: Context<'_>) {
    if conditions.iter().any(|known| known["type"] == type_ && known["status"] == "True") {
        return;
    }
    conditions.retain(|known| known["type"] != type_);
    let mut condition = json!({
        "type": type_, "status": "True", "lastProbeTime": null,
        "lastTransitionTime": meta::time(context.now),
    });
    if !message.is_empty() {
        condition["message"] = json!(message);
    }
    conditions.push(condition);
}

/// Raises the volume's capacity to the claim's request, which makes the kubelet expand it.
fn enlarge(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Action> {
    let mut updated = volume.clone();
    if !is_unfinished(volume) {
        let before = claim.status()["capacity"]["storage"].as_str().unwrap_or_default();
        updated.annotate(PRE_RESIZE_CAPACITY, before);
    }
    updated.field_mut("spec")["capacity"]["storage"] =
        claim.spec()["resources"]["requests"]["storage"].clone();
    Action::update(volume, &updated)
}

#[cfg(test)]
mod tests;
