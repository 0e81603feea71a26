//! PersistentVolumes.

mod sources;

use kontiki_api::{
    field::{Error, Errors, Path},
    local_volumes::{ADOPTED_FROM, NODE_LABEL, PROVISIONED_BY, PROVISIONER, SOURCE},
    meta::annotation,
    names, replicated_volumes,
};
use kontiki_json::{Value, json};

use super::{
    common_warnings,
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    node_selector, persistent_volume_claim,
    validation::Validate,
    value, volume_source,
};

pub(super) const ACCESS_MODES: &[&str] =
    &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];
pub(super) const VOLUME_MODES: &[&str] = &["Block", "Filesystem"];
const SINCE: &str = "lastPhaseTransitionTime";
const RECLAIM_POLICIES: &[&str] = &["Delete", "Recycle", "Retain"];
/// The strategy of `persistentvolumes`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| value::set(object, "status", json!({"phase": "Pending"})),
    prepare_for_status_update: |volume, old| {
        let status = value::child_or_insert(volume, "status");
        let old = &old["status"];
        if status["phase"] == old["phase"] && status[SINCE].is_null() {
            value::copy_field(status, old, SINCE);
        } else if status["phase"] != old["phase"] && status[SINCE] == old[SINCE] {
            value::remove(status, SINCE);
        }
    },
    set_default_times: |volume, now| {
        let status = value::child_or_insert(volume, "status");
        value::set_default(status, SINCE, kontiki_api::meta::time(now));
    },
    validate,
    validate_update: |errors, new, old| {
        let (spec, before) = (new.child("spec"), old.child("spec"));
        let sources = |spec: &Field<'_>| -> Vec<(Path, Value)> {
            sources::set_sources(spec).map(|source| (source.path, source.value.clone())).collect()
        };
        // `controllerExpandSecretRef` may be added to a volume that was created without it.
        let mut compared = spec.value.clone();
        if before.value["csi"]["controllerExpandSecretRef"].is_null()
            && let Some(csi) = value::child_mut(&mut compared, "csi")
        {
            value::remove(csi, "controllerExpandSecretRef");
        }
        let is_relocated = is_relocated(new.value, old.value)
            || is_converted(new.value, old.value)
            || is_recovered(new.value, old.value);
        if is_relocated && let Some(local) = value::child_mut(&mut compared, "local") {
            value::copy_field(local, &before.value["local"], "path");
        }
        let attributes = spec.child("volumeAttributesClassName");
        if !attributes.is_set() && before.has("volumeAttributesClassName") {
            errors.forbidden(&attributes.path, "update from non-nil value to nil is forbidden");
        }
        let changes_owner = is_adopted(new.value, old.value) || is_adopted(old.value, new.value);
        let compared = Field { path: spec.path.clone(), value: &compared };
        if !changes_owner && sources(&compared) != sources(&before) {
            let path = spec.path.child("persistentvolumesource");
            let detail = "spec.persistentvolumesource is immutable after creation";
            errors.forbidden(&path, detail);
        }
        errors.validate_immutable(&spec.child("volumeMode"), &before.child("volumeMode"));
        let changes_nodes = is_relocated || changes_owner || has_new_copy(new.value, old.value);
        if before.has("nodeAffinity") && !changes_nodes {
            errors.validate_immutable(&spec.child("nodeAffinity"), &before.child("nodeAffinity"));
        }
    },
    has_status: true,
    warnings: |volume, _| warnings(volume),
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

/// Returns whether an update changes the node or the restore source of a Kontiki local volume.
fn is_relocated(new: &Value, old: &Value) -> bool {
    let [to, from] = [new, old].map(|volume| volume["metadata"]["labels"][NODE_LABEL].as_str());
    let source = annotation(new, SOURCE);
    [new, old].into_iter().all(|volume| annotation(volume, PROVISIONED_BY) == Some(PROVISIONER))
        && to.is_some()
        && (to != from || (source.is_some() && source != annotation(old, SOURCE)))
}

/// Returns whether `foreign` is a folder of a node, and `own` a local volume that waits for the data
/// of that folder. An adoption leads from one to the other, and back if it is given up.
fn is_adopted(own: &Value, foreign: &Value) -> bool {
    let spec = &foreign["spec"];
    let is_folder = spec["local"].is_object() || spec["hostPath"].is_object();
    let provisioner = annotation(foreign, PROVISIONED_BY);
    is_folder
        && !matches!(provisioner, Some(PROVISIONER | replicated_volumes::PROVISIONER))
        && annotation(own, PROVISIONED_BY) == Some(PROVISIONER)
        && own["spec"]["local"].is_object()
        && [ADOPTED_FROM, SOURCE].into_iter().all(|key| annotation(own, key).is_some())
}

/// Returns whether an update turns a local volume into a replicated one, as it has asked.
fn is_converted(new: &Value, old: &Value) -> bool {
    annotation(old, PROVISIONED_BY) == Some(PROVISIONER)
        && annotation(old, replicated_volumes::REPLICATE).is_some()
        && annotation(new, PROVISIONED_BY) == Some(replicated_volumes::PROVISIONER)
}

/// Returns whether an update turns a replicated volume into a local one that waits for a backup.
fn is_recovered(new: &Value, old: &Value) -> bool {
    annotation(old, PROVISIONED_BY) == Some(replicated_volumes::PROVISIONER)
        && annotation(new, PROVISIONED_BY) == Some(PROVISIONER)
        && annotation(new, SOURCE).is_some()
}

/// Returns whether an update puts a copy of a replicated volume on another node.
fn has_new_copy(new: &Value, old: &Value) -> bool {
    let is_replicated =
        |volume| annotation(volume, PROVISIONED_BY) == Some(replicated_volumes::PROVISIONER);
    let mut labels = new["metadata"]["labels"].as_object().into_iter().flatten();
    is_replicated(new)
        && is_replicated(old)
        && labels.any(|(key, side)| {
            key.starts_with(replicated_volumes::COPY_PREFIX)
                && old["metadata"]["labels"][key.as_str()] != *side
        })
}

const DEPRECATED_ANNOTATIONS: [(&str, &str); 2] = [
    (
        "volume.beta.kubernetes.io/storage-class",
        "deprecated since v1.8; use \"storageClassName\" attribute instead",
    ),
    (
        "volume.beta.kubernetes.io/mount-options",
        "deprecated since v1.31; use \"mountOptions\" attribute instead",
    ),
];
const DEPRECATED_SOURCES: [(&str, &str); 6] = [
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("storageos", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

fn warnings(volume: &Field<'_>) -> Vec<String> {
    let (spec, annotations) = (volume.child("spec"), volume.child("metadata").child("annotations"));
    let mut warnings = Vec::new();
    for (annotation, advice) in DEPRECATED_ANNOTATIONS {
        if annotations.has(annotation) {
            warnings.push(format!("{}: {advice}", annotations.path.key(annotation)));
        }
    }
    if spec.child("persistentVolumeReclaimPolicy").text() == "Recycle" {
        warnings.push(
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, \
             the recommended approach is to use dynamic provisioning."
                .to_owned(),
        );
    }
    let terms = spec.child("nodeAffinity").child("required").child("nodeSelectorTerms");
    warnings.extend(terms.items().flat_map(|term| common_warnings::node_selector_warnings(&term)));
    for (source, advice) in DEPRECATED_SOURCES {
        if spec.has(source) {
            // The name in upstream's message.
            let name = if source == "storageos" { "storageOS" } else { source };
            warnings.push(format!("spec.{name}: {advice}"));
        }
    }
    warnings
}

fn set_defaults(object: &mut Value) {
    value::set_default(value::child_or_insert(object, "status"), "phase", "Pending");
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "persistentVolumeReclaimPolicy", "Retain");
    value::set_default_if_absent(spec, "volumeMode", "Filesystem");
    volume_source::set_defaults(spec);
}

/// Validates the spec of a volume that exists only within a VolumeAttachment.
pub(super) fn validate_inline(errors: &mut Errors, spec: &Field<'_>) {
    const CONTEXT: &str = "in the context of inline volumes";
    for field in ["claimRef", "capacity", "nodeAffinity", "storageClassName"] {
        if !spec.child(field).is_empty() {
            errors.forbidden(&spec.child(field).path, &format!("may not be specified {CONTEXT}"));
        }
    }
    if !spec.has("csi") {
        errors.required(&spec.child("csi").path, &format!("has to be specified {CONTEXT}"));
    }
    errors.require_fields(spec, &["accessModes"]);
    persistent_volume_claim::validate_access_modes(errors, &spec.child("accessModes"));
    for (field, only) in [("persistentVolumeReclaimPolicy", "Retain"), ("volumeMode", "Filesystem")]
    {
        if !["", only].contains(&spec.child(field).text()) {
            errors.forbidden(&spec.child(field).path, &format!("may only be {only} {CONTEXT}"));
        }
    }
    sources::validate(errors, spec);
}

fn validate(errors: &mut Errors, volume: &Field<'_>) {
    let spec = volume.child("spec");
    let modes = spec.child("accessModes");
    if modes.is_empty() {
        errors.required(&modes.path, "");
    }
    persistent_volume_claim::validate_access_modes(errors, &modes);
    let capacity = spec.child("capacity");
    if capacity.is_empty() {
        errors.required(&capacity.path, "");
    }
    if !capacity.has("storage") || capacity.len() > 1 {
        errors.push(Error::not_supported(&capacity.path, capacity.value.clone(), &["storage"]));
    }
    for (_, quantity) in capacity.entries() {
        persistent_volume_claim::validate_positive_quantity(errors, &quantity.path, quantity.value);
    }
    let policy = spec.child("persistentVolumeReclaimPolicy");
    if !policy.is_empty() {
        errors.validate_enum(&policy, RECLAIM_POLICIES);
    }
    let affinity = spec.child("nodeAffinity");
    let required = affinity.child("required");
    if required.is_set() {
        node_selector::validate(errors, &required);
    } else if affinity.is_set() {
        errors.required(&required.path, "must specify required node constraints");
    }
    sources::validate_iscsi_portal(errors, volume.child("metadata").child("name").text(), &spec);
    sources::validate(errors, &spec);
    let path = spec.child("hostPath").child("path").text();
    if !path.is_empty() && path.trim_matches('/').is_empty() && policy.text() == "Recycle" {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        errors.forbidden(&policy.path, detail);
    }
    let class = spec.child("storageClassName");
    errors.validate_optional_format(&class, names::dns1123_subdomain);
    errors.validate_enum_if_set(&spec.child("volumeMode"), VOLUME_MODES);
    let attributes = spec.child("volumeAttributesClassName");
    if attributes.is_set() {
        if attributes.is_empty() {
            errors.required(&attributes.path, "an empty string is disallowed");
        } else {
            errors.validate_format(&attributes, names::dns1123_subdomain);
        }
        if !spec.has("csi") {
            let detail = "has to be specified when using volumeAttributesClassName";
            errors.required(&spec.child("csi").path, detail);
        }
    }
}
