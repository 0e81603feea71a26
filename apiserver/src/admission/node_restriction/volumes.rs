//! What a kubelet may change of claims and PersistentVolumes.

use kontiki_api::{
    Status,
    local_volumes::{FINALIZER, NODE_LABEL, READY_ANNOTATION},
    replicated_volumes::{FORMER, RECORD, copy_key},
};
use kontiki_json::Value;

use super::{Attributes, Operation};

/// Fields of a claim's status that the kubelet writes when a volume grows.
const CLAIM_FIELDS: [&str; 4] =
    ["allocatedResourceStatuses", "allocatedResources", "capacity", "conditions"];

pub(super) fn check_claim(attributes: &Attributes<'_>, node: &str) -> Result<(), Status> {
    if attributes.subresource != "status" {
        return Err(attributes.forbidden("may only update PVC status"));
    }
    let old = attributes.old.filter(|_| attributes.operation == Operation::Update);
    if old.is_some_and(|old| rest_of_claim(old) == rest_of_claim(attributes.object)) {
        return Ok(());
    }
    Err(attributes.forbidden(&format!(
        "node {node:?} is not allowed to update fields other than status.quantity and status.conditions"
    )))
}

fn rest_of_claim(claim: &Value) -> Value {
    let mut claim = without_bookkeeping(claim);
    if let Some(status) = claim["status"].as_object_mut() {
        status.retain(|field, _| !CLAIM_FIELDS.contains(&field.as_str()));
    }
    claim
}

/// Restricts what a node may change in a local or replicated volume. Other volumes are not checked,
/// because nodes can write them only if an administrator has granted that.
pub(super) fn check_volume(attributes: &Attributes<'_>, node: &str) -> Result<(), Status> {
    let Some(old) = attributes.old.filter(|_| attributes.operation == Operation::Update) else {
        return Ok(());
    };
    let own_copy = copy_key(node);
    if let Some(side) = old["metadata"]["labels"][own_copy.as_str()].as_str() {
        let record = |volume: &Value| volume["metadata"]["annotations"][RECORD].clone();
        if side == FORMER && record(old) != record(attributes.object) {
            let reason = format!("the copy on node {node:?} has been replaced");
            return Err(attributes.forbidden(&reason));
        }
        let rest = |volume| rest_of_volume(volume, RECORD, &own_copy);
        if rest(old) == rest(attributes.object) {
            return Ok(());
        }
        return Err(attributes.forbidden(&format!(
            "node {node:?} may only change the annotation {RECORD} and the finalizer {own_copy} of a replicated volume"
        )));
    }
    let owner = &old["metadata"]["labels"][NODE_LABEL];
    if owner.is_null() {
        return Ok(());
    }
    let rest = |volume| rest_of_volume(volume, READY_ANNOTATION, FINALIZER);
    if owner == node && rest(old) == rest(attributes.object) {
        return Ok(());
    }
    Err(attributes.forbidden(&format!(
        "node {node:?} may only change the annotation {READY_ANNOTATION} and the finalizer {FINALIZER} of its own local volumes"
    )))
}

fn rest_of_volume(volume: &Value, own_annotation: &str, own_finalizer: &str) -> Value {
    let mut volume = without_bookkeeping(volume);
    if let Some(annotations) = volume["metadata"]["annotations"].as_object_mut() {
        annotations.retain(|key, _| key != own_annotation);
    }
    if let Some(finalizers) = volume["metadata"]["finalizers"].as_array_mut() {
        finalizers.retain(|finalizer| finalizer != own_finalizer);
    }
    for list in ["annotations", "finalizers"] {
        let list = &mut volume["metadata"][list];
        if list.as_array().is_some_and(Vec::is_empty)
            || list.as_object().is_some_and(kontiki_json::Map::is_empty)
        {
            *list = Value::Null;
        }
    }
    volume
}

/// An object without fields that change with every write.
fn without_bookkeeping(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|field, _| field != "managedFields" && field != "resourceVersion");
    }
    object
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn kubelet_changes_only_sizes_and_conditions_of_claims() {
        let old = json!({
            "metadata": {"name": "data", "resourceVersion": "1"},
            "spec": {"volumeName": "pv1"},
            "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}},
        });
        for (pointer, value, is_allowed) in [
            ("/status/capacity", json!({"storage": "2Gi"}), true),
            ("/status/conditions", json!([{"type": "Resizing"}]), true),
            ("/metadata/resourceVersion", json!("2"), true),
            ("/status/phase", json!("Lost"), false),
            ("/spec/volumeName", json!("pv2"), false),
            ("/metadata/labels", json!({"a": "b"}), false),
        ] {
            let mut new = old.clone();
            let (parent, field) = pointer.rsplit_once('/').unwrap();
            new.pointer_mut(parent).unwrap()[field] = value;
            assert_eq!(rest_of_claim(&old) == rest_of_claim(&new), is_allowed, "{pointer}");
        }
    }

    #[test]
    fn kubelet_changes_only_annotation_and_finalizer_of_volumes() {
        let old = json!({
            "metadata": {"name": "pvc-1", "finalizers": [FINALIZER]},
            "spec": {"local": {"path": "/data/pvc-1"}},
        });
        for (pointer, value, is_allowed) in [
            ("/metadata/annotations", json!({READY_ANNOTATION: "true"}), true),
            ("/metadata/finalizers", json!([]), true),
            ("/metadata/annotations", json!({"other": "true"}), false),
            ("/metadata/finalizers", json!([FINALIZER, "other"]), false),
            ("/metadata/labels", json!({NODE_LABEL: "n2"}), false),
            ("/spec/local", json!({"path": "/etc"}), false),
        ] {
            let mut new = old.clone();
            let (parent, field) = pointer.rsplit_once('/').unwrap();
            new.pointer_mut(parent).unwrap()[field] = value.clone();
            let rest = |volume| rest_of_volume(volume, READY_ANNOTATION, FINALIZER);
            assert_eq!(rest(&old) == rest(&new), is_allowed, "{value}");
        }
    }
}
