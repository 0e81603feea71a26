//! PersistentVolumeClaims, and the claim templates of pods and StatefulSets.

use kontiki_api::{
    field::{Error, Errors, Path},
    names,
    quantity::Quantity,
};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    persistent_volume::{ACCESS_MODES, VOLUME_MODES},
    validation::{Format, Validate, quantity_text},
    value,
};

/// The strategy of `persistentvolumeclaims`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| {
        value::set(object, "status", json!({"phase": "Pending"}));
        normalize_data_sources(value::child_or_insert(object, "spec"), &Value::Null);
    },
    prepare_for_update: |object, old| {
        normalize_data_sources(value::child_or_insert(object, "spec"), &old["spec"])
    },
    validate: |errors, claim| validate_spec(errors, &claim.child("spec")),
    validate_update,
    validate_status_update: |errors, new, _| validate_status(errors, &new.child("status")),
    has_status: true,
    warnings: |claim, _| warnings(claim),
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

fn warnings(claim: &Field<'_>) -> Vec<String> {
    let mut warnings = Vec::new();
    let annotations = claim.child("metadata").child("annotations");
    if annotations.has(CLASS_ANNOTATION) {
        warnings.push(format!(
            "{}: deprecated since v1.8; use \"storageClassName\" attribute instead",
            annotations.path.key(CLASS_ANNOTATION)
        ));
    }
    warnings.extend(spec_warnings(&claim.child("spec")));
    warnings
}

/// Warnings about the spec of a claim or claim template.
pub(super) fn spec_warnings(spec: &Field<'_>) -> impl Iterator<Item = String> {
    let resources = spec.child("resources");
    ["requests", "limits"].into_iter().filter_map(move |field| {
        let quantities = resources.child(field);
        let quantity = Quantity::parse(&quantity_text(quantities.value.get("storage")?)).ok()?;
        (!quantity.is_whole()).then(|| {
            format!(
                "{}: fractional byte value {:?} is invalid, must be an integer",
                quantities.path.key("storage"),
                quantity.to_string()
            )
        })
    })
}

/// Sets the defaults of a claim.
pub(super) fn set_defaults(object: &mut Value) {
    value::set_default(value::child_or_insert(object, "status"), "phase", "Pending");
    let spec = value::child_or_insert(object, "spec");
    value::set_default_if_absent(spec, "volumeMode", "Filesystem");
}

/// Keeps `dataSource` and `dataSourceRef` equal. `dataSource` cannot name other namespaces.
fn normalize_data_sources(spec: &mut Value, old: &Value) {
    // The feature gate `CrossNamespaceVolumeDataSource` is off.
    if !value::text(&spec["dataSourceRef"], "namespace").is_empty()
        && old["dataSourceRef"].is_null()
    {
        value::remove(spec, "dataSourceRef");
    }
    // Kinds that `dataSource` does not support are ignored, not rejected.
    let source = &spec["dataSource"];
    let named = matches!(
        (value::text(source, "apiGroup"), value::text(source, "kind")),
        ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot")
    );
    if !named && spec["dataSourceRef"].is_null() && old["dataSource"].is_null() {
        value::remove(spec, "dataSource");
    }
    for (field, other) in [("dataSource", "dataSourceRef"), ("dataSourceRef", "dataSource")] {
        let crosses = !value::is_unset(&spec[field], "namespace");
        if spec[field].is_object() && !spec[other].is_object() && !crosses {
            let mut source = spec[field].clone();
            value::remove(&mut source, "namespace");
            value::set(spec, other, source);
        }
    }
}

/// Validates the spec of a claim or claim template.
pub(super) fn validate_spec(errors: &mut Errors, spec: &Field<'_>) {
    let modes = spec.child("accessModes");
    if modes.is_empty() {
        errors.required(&modes.path, "at least 1 access mode is required");
    }
    if spec.has("selector") {
        errors.validate_label_selector(&spec.child("selector"));
    }
    validate_access_modes(errors, &modes);
    let storage = spec.child("resources").child("requests").child("storage");
    // Upstream's errors name `resources`, not `requests`.
    let storage_path = spec.child("resources").path.key("storage");
    if storage.is_set() {
        validate_positive_quantity(errors, &storage_path, storage.value);
    } else {
        errors.required(&storage_path, "");
    }
    let class = spec.child("storageClassName");
    errors.validate_optional_format(&class, names::dns1123_subdomain);
    errors.validate_enum_if_set(&spec.child("volumeMode"), VOLUME_MODES);
    let attributes = spec.child("volumeAttributesClassName");
    errors.validate_optional_format(&attributes, names::dns1123_subdomain);
    for source in ["dataSource", "dataSourceRef"].map(|field| spec.child(field)) {
        validate_data_source(errors, &source);
    }
}

/// The quantity must be greater than zero.
pub(super) fn validate_positive_quantity(errors: &mut Errors, at: &Path, amount: &Value) {
    let text = quantity_text(amount);
    match Quantity::parse(&text) {
        Ok(amount) if amount.is_negative() || amount.is_zero() => {
            errors.invalid(at, &*text, "must be greater than zero");
        }
        Ok(_) => {}
        Err(error) => errors.invalid(at, &*text, &error.to_string()),
    }
}

fn validate_data_source(errors: &mut Errors, source: &Field<'_>) {
    if !source.is_set() {
        return;
    }
    for field in ["name", "kind"] {
        if source.child(field).is_empty() {
            errors.required(&source.child(field).path, "");
        }
    }
    if source.child("apiGroup").is_empty() && source.child("kind").text() != "PersistentVolumeClaim"
    {
        let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.invalid(&source.path, source.child("kind").text(), detail);
    }
    for (field, format) in [
        ("apiGroup", names::dns1123_subdomain as Format),
        ("namespace", names::dns1123_label as Format),
    ] {
        errors.validate_optional_format(&source.child(field), format);
    }
}

pub(super) fn validate_access_modes(errors: &mut Errors, modes: &Field<'_>) {
    let (mut alone, mut others) = (false, false);
    for mode in modes.items() {
        if ACCESS_MODES.contains(&mode.text()) {
            let single = mode.text() == "ReadWriteOncePod";
            alone |= single;
            others |= !single;
        } else {
            errors.push(Error::not_supported(&modes.path, mode.text(), ACCESS_MODES));
        }
    }
    if alone && others {
        let detail = "may not use ReadWriteOncePod with other access modes";
        errors.forbidden(&modes.path, detail);
    }
}

fn validate_status(errors: &mut Errors, status: &Field<'_>) {
    const STATES: &[&str] = &[
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    errors.validate_resource_list(&status.child("capacity"));
    let amounts = status.child("allocatedResources");
    let states = status.child("allocatedResourceStatuses");
    errors.validate_resource_list(&amounts);
    for (_, state) in states.entries() {
        errors.validate_enum_text(&states.path, state.text(), STATES);
    }
    for list in [&amounts, &states] {
        for (name, _) in list.entries().filter(|(name, _)| !name.contains('/')) {
            errors.validate_enum_text(&list.path, name, &["storage"]);
        }
    }
}

fn validate_update(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let (spec, before) = (new.child("spec"), old.child("spec"));
    let mut allowed = before.value.clone();
    let bound = old.child("status").child("phase").text() == "Bound";
    // The volume name may be set once, by the binder.
    if before.child("volumeName").is_empty() {
        value::copy_field(&mut allowed, spec.value, "volumeName");
    }
    // A claim without a class may get the default class later.
    if !before.has("storageClassName") {
        value::copy_field(&mut allowed, spec.value, "storageClassName");
    }
    if bound {
        let requested = spec.child("resources").child("requests").child("storage").value.clone();
        let resources = value::child_or_insert(&mut allowed, "resources");
        value::set(value::child_or_insert(resources, "requests"), "storage", requested);
        value::copy_field(&mut allowed, spec.value, "volumeAttributesClassName");
    }
    let attributes = spec.child("volumeAttributesClassName");
    if attributes.is_empty()
        && attributes.value != before.child("volumeAttributesClassName").value
        && old.child("status").has("currentVolumeAttributesClassName")
    {
        let to = if attributes.is_set() { "empty string" } else { "nil" };
        let detail = format!(
            "update to {to} is forbidden when status.currentVolumeAttributesClassName is not nil"
        );
        errors.forbidden(&attributes.path, &detail);
    }
    if allowed != *spec.value {
        let detail = "spec is immutable after creation except resources.requests and \
                      volumeAttributesClassName for bound claims";
        errors.forbidden(&spec.path, detail);
    }
    let amount =
        |field: &Field<'_>| Quantity::parse(&quantity_text(field.child("storage").value)).ok();
    let request = |spec: &Field<'_>| amount(&spec.child("resources").child("requests"));
    let capacity = amount(&old.child("status").child("capacity")).unwrap_or_default();
    if let (Some(now), Some(was)) = (request(&spec), request(&before))
        && now < was
        && now <= capacity
    {
        let path = spec.child("resources").child("requests").path.key("storage");
        errors.forbidden(&path, "field can not be less than status.capacity");
    }
}
