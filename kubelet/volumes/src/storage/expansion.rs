//! The node's part of the expansion of a volume: the file system grows after the storage, then the
//! claim's status shows the new capacity. Events and conditions are those of Kubernetes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::StreamExt;
use jiff::Timestamp;
use k8s_openapi::{
    api::core::v1::{PersistentVolume, PersistentVolumeClaim},
    apimachinery::pkg::api::resource::Quantity,
};
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_client::{EventType, ObjectKey, Patch, Regarding};
use kontiki_json::{Value, json};
use kontiki_kubelet_core::resources::quantity;
use tokio::time::{MissedTickBehavior, interval};

use super::{ExpandError, ExpandFailure, Ready, StoragePlugin, StorageVolume, in_use::Use};
use crate::{Error, VolumeManager};

/// How often the kubelet looks for volumes that have grown.
const INTERVAL: Duration = Duration::from_secs(60);
/// How many volumes are looked at at a time.
const CONCURRENT_MAX: usize = 8;
/// Conditions of a claim that are about its size.
const RESIZE_CONDITIONS: [&str; 4] =
    ["ControllerResizeError", "FileSystemResizePending", "NodeResizeError", "Resizing"];
/// States of a claim in which the node has to act.
const PENDING_ON_NODE: [&str; 2] = ["NodeResizeInProgress", "NodeResizePending"];

fn storage(resources: Option<&BTreeMap<String, Quantity>>) -> Option<i64> {
    quantity::value(&resources?.get("storage")?.0)
}

fn capacity(volume: &PersistentVolume) -> Option<&Quantity> {
    volume.spec.as_ref()?.capacity.as_ref()?.get("storage")
}

/// Whether a bound claim shows a smaller capacity than its volume has.
pub(crate) fn is_behind(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    let Some(status) = &claim.status else { return false };
    let size = capacity(volume).and_then(|size| quantity::value(&size.0));
    status.phase.as_deref() == Some("Bound") && storage(status.capacity.as_ref()) < size
}

/// The size to which the node has to grow a claim's volume, if it has to.
fn pending(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Option<Quantity> {
    let status = claim.status.as_ref()?;
    let state = status.allocated_resource_statuses.as_ref()?.get("storage")?;
    if !PENDING_ON_NODE.contains(&state.as_str()) {
        return None;
    }
    let allocated = status.allocated_resources.as_ref().and_then(|all| all.get("storage"));
    allocated.or_else(|| capacity(volume)).cloned()
}

/// Whether the user has asked for another size since the growth to `bytes` failed. The resizer
/// takes that up only when the old size is marked as infeasible.
fn is_size_withdrawn(claim: &PersistentVolumeClaim, bytes: i64) -> bool {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    let requested = storage(resources.and_then(|resources| resources.requests.as_ref()));
    let mut conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let has_failed = conditions.any(|condition| condition.type_ == "NodeResizeError");
    has_failed && requested != Some(bytes)
}

/// The status patch of a claim whose volume has grown.
fn finished(claim: &PersistentVolumeClaim, size: &Quantity) -> Value {
    json!({
        "capacity": {"storage": size},
        "allocatedResourceStatuses": {"storage": null},
        "conditions": conditions(claim, None),
    })
}

/// The status patch of a claim whose volume could not grow.
fn failed(claim: &PersistentVolumeClaim, error: &ExpandError, now: Timestamp) -> Value {
    let condition = json!({
        "type": "NodeResizeError",
        "status": "True",
        "lastTransitionTime": now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        "message": format!("failed to expand pvc with {}", error_chain(&error.cause)),
    });
    let mut patch = json!({"conditions": conditions(claim, Some(condition))});
    if error.kind == ExpandFailure::Infeasible {
        patch["allocatedResourceStatuses"] = json!({"storage": "NodeResizeInfeasible"});
    }
    patch
}

/// Returns a claim's conditions with `added` set or, if it is `None`, with the resize conditions
/// removed.
fn conditions(claim: &PersistentVolumeClaim, added: Option<Value>) -> Vec<Value> {
    let mut all = claim.to_value()["status"]["conditions"].as_array().cloned().unwrap_or_default();
    all.retain(|condition| match &added {
        Some(added) => condition["type"] != added["type"],
        None => !RESIZE_CONDITIONS.iter().any(|kind| condition["type"] == **kind),
    });
    all.extend(added);
    all
}

async fn patch_status(
    manager: &VolumeManager,
    claim: &PersistentVolumeClaim,
    status: Value,
) -> Result<PersistentVolumeClaim, Error> {
    // The patch replaces all conditions, so it needs a resourceVersion precondition.
    let metadata = json!({"resourceVersion": claim.metadata.resource_version});
    let patch = Patch::Merge(json!({"metadata": metadata, "status": status}));
    let key = ObjectKey::from_object(claim);
    let written = manager.node.client.patch_status::<PersistentVolumeClaim>(&key, patch).await;
    written.map(|written| written.object).map_err(|error| Error::ClaimStatus {
        namespace: key.namespace.to_owned(),
        name: key.name.to_owned(),
        source: Box::new(error),
    })
}

/// Records that a volume has the capacity of its PersistentVolume.
pub(crate) async fn finish(
    manager: &VolumeManager,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
) -> Result<(), Error> {
    let Some(size) = capacity(volume) else { return Ok(()) };
    finish_with(manager, claim, volume.name(), size).await
}

async fn finish_with(
    manager: &VolumeManager,
    claim: &PersistentVolumeClaim,
    volume: &str,
    size: &Quantity,
) -> Result<(), Error> {
    patch_status(manager, claim, finished(claim, size)).await?;
    let node = &manager.node.name;
    let message = format!("MountVolume.NodeExpandVolume succeeded for volume {volume:?} {node}");
    record(manager, claim, volume, EventType::Normal, "FileSystemResizeSuccessful", &message);
    Ok(())
}

/// Records that a volume could not grow.
pub(crate) fn record_failure(
    manager: &VolumeManager,
    claim: &PersistentVolumeClaim,
    volume: &str,
    error: &Error,
) {
    let reason = error_chain(error);
    let message =
        format!("NodeExpandVolume.NodeExpandVolume failed for volume {volume:?} : {reason}");
    record(manager, claim, volume, EventType::Warning, "VolumeResizeFailed", &message);
}

/// Records an event about a claim and the pods that use its volume.
fn record(
    manager: &VolumeManager,
    claim: &PersistentVolumeClaim,
    volume: &str,
    kind: EventType,
    reason: &str,
    message: &str,
) {
    manager.node.recorder.record(Regarding::object(claim), kind, reason, message);
    for volume_use in manager.storage.list() {
        let used = &volume_use.record.volume;
        let is_same = used.persistent_volume().is_some_and(|found| found.name() == volume);
        if let Some(pod) = manager.node.workers.latest(&used.pod_uid).filter(|_| is_same) {
            manager.node.recorder.record(Regarding::object(&*pod), kind, reason, message);
        }
    }
}

/// Grows a volume that is set up, if its claim waits for the node.
pub(super) async fn expand_if_pending(
    manager: &VolumeManager,
    plugin: &dyn StoragePlugin,
    volume: &StorageVolume,
    ready: &Ready,
) -> Result<(), Error> {
    let Some(found) = volume.persistent_volume().filter(|_| plugin.expands_on_node()) else {
        return Ok(());
    };
    let bound = found.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
    let (namespace, name) = (bound.namespace.unwrap_or_default(), bound.name.unwrap_or_default());
    let claim = match manager.node.client.find::<PersistentVolumeClaim>(&namespace, &name).await {
        Ok(Some(claim)) => claim,
        Ok(None) => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let Some(size) = pending(&claim, found) else { return Ok(()) };
    let name = found.name();
    if volume.read_only {
        let message = format!(
            "MountVolume.NodeExpandVolume failed for volume {name:?} requested read-only file system"
        );
        record(manager, &claim, name, EventType::Warning, "FileSystemResizeFailed", &message);
        return Ok(());
    }
    let started = json!({"allocatedResourceStatuses": {"storage": "NodeResizeInProgress"}});
    let claim = patch_status(manager, &claim, started).await?;
    let bytes = quantity::value(&size.0).unwrap_or_default();
    match plugin.expand(manager, volume, ready, bytes).await {
        Ok(()) => finish_with(manager, &claim, name, &size).await,
        Err(mut error) => {
            if error.kind == ExpandFailure::Failed && is_size_withdrawn(&claim, bytes) {
                error.kind = ExpandFailure::Infeasible;
            }
            record_failure(manager, &claim, name, &error.cause);
            if error.kind != ExpandFailure::Undecided {
                patch_status(manager, &claim, failed(&claim, &error, Timestamp::now())).await?;
            }
            match error.kind {
                ExpandFailure::InUse | ExpandFailure::Infeasible => Ok(()),
                ExpandFailure::Undecided | ExpandFailure::Failed => Err(error.cause),
            }
        }
    }
}

impl VolumeManager {
    /// Grows volumes while pods use them.
    pub async fn expand_periodically(self: Arc<Self>) {
        let mut ticks = interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let all = futures::stream::iter(self.storage.list());
            all.for_each_concurrent(CONCURRENT_MAX, |volume_use| {
                let manager = self.clone();
                async move { expand(&manager, &volume_use).await }
            })
            .await;
        }
    }
}

async fn expand(manager: &VolumeManager, volume_use: &Use) {
    let _lock = volume_use.call.lock().await;
    let volume = &volume_use.record.volume;
    let (Some(plugin), Some(ready)) = (volume.plugin(), &volume_use.record.ready) else { return };
    if let Err(error) = expand_if_pending(manager, plugin, volume, ready).await {
        tracing::debug!(
            volume = volume.spec_name(),
            "cannot expand a volume: {}",
            error_chain(&error)
        );
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::PersistentVolumeClaimStatus;

    use super::*;

    #[expect(clippy::needless_pass_by_value, reason = "json! makes a value where it stands")]
    fn claim(status: Value) -> PersistentVolumeClaim {
        PersistentVolumeClaim::from_value(json!({"status": status})).unwrap()
    }

    fn volume(size: &str) -> PersistentVolume {
        let value = json!({"spec": {"capacity": {"storage": size}}});
        PersistentVolume::from_value(value).unwrap()
    }

    #[test]
    fn claim_is_behind_until_it_shows_the_capacity_of_its_volume() {
        for (phase, size, expected) in [
            ("Bound", "1Gi", true),
            ("Bound", "2Gi", false),
            ("Bound", "2048Mi", false),
            ("Bound", "3Gi", false),
            ("Pending", "1Gi", false),
        ] {
            let claim = claim(json!({"phase": phase, "capacity": {"storage": size}}));
            assert_eq!(is_behind(&claim, &volume("2Gi")), expected, "{phase} {size}");
        }
    }

    #[test]
    fn node_grows_only_what_waits_for_it() {
        for (state, allocated, expected) in [
            (None, Some("3Gi"), None),
            (Some("ControllerResizeInProgress"), Some("3Gi"), None),
            (Some("NodeResizeInfeasible"), Some("3Gi"), None),
            (Some("NodeResizePending"), Some("3Gi"), Some("3Gi")),
            (Some("NodeResizeInProgress"), None, Some("2Gi")),
        ] {
            let mut status = PersistentVolumeClaimStatus::default();
            let storage_entry = |text: &str| ("storage".to_owned(), text.to_owned());
            status.allocated_resource_statuses = state.map(|state| [storage_entry(state)].into());
            status.allocated_resources =
                allocated.map(|size| [("storage".to_owned(), Quantity(size.to_owned()))].into());
            let claim = PersistentVolumeClaim { status: Some(status), ..Default::default() };
            let size = pending(&claim, &volume("2Gi")).map(|size| size.0);
            assert_eq!(size.as_deref(), expected, "{state:?} {allocated:?}");
        }
    }

    #[test]
    fn size_is_withdrawn_by_another_request_after_a_failure() {
        for (requested, condition, expected) in [
            ("2Ki", "NodeResizeError", true),
            ("3Ki", "NodeResizeError", false),
            ("2Ki", "FileSystemResizePending", false),
        ] {
            let claim = PersistentVolumeClaim::from_value(json!({
                "spec": {"resources": {"requests": {"storage": requested}}},
                "status": {"conditions": [{"type": condition, "status": "True"}]},
            }));
            assert_eq!(is_size_withdrawn(&claim.unwrap(), 3072), expected, "{requested}");
        }
    }

    #[test]
    fn expansion_replaces_only_conditions_about_the_size() {
        let condition = |kind: &str| json!({"type": kind, "status": "True"});
        let claim = claim(json!({
            "conditions": [condition("FileSystemResizePending"), condition("Other")],
        }));
        let done = finished(&claim, &Quantity("2Gi".to_owned()));
        assert_eq!(done["conditions"], json!([condition("Other")]));
        assert_eq!(done["capacity"], json!({"storage": "2Gi"}));
        let error = ExpandError {
            cause: Error::Invalid("too large".to_owned()),
            kind: ExpandFailure::Infeasible,
        };
        let patch = failed(&claim, &error, Timestamp::UNIX_EPOCH);
        assert_eq!(patch["conditions"].as_array().unwrap().len(), 3);
        assert_eq!(patch["conditions"][2]["message"], "failed to expand pvc with too large");
        assert_eq!(patch["allocatedResourceStatuses"]["storage"], "NodeResizeInfeasible");
    }
}
