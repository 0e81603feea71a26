//! CSI and volume kinds: CSIDriver, CSINode, CSIStorageCapacity, VolumeAttachment and
//! VolumeAttributesClass.

use kontiki_api::{
    field::{Error, Errors},
    meta, names,
};
use kontiki_json::{Value, json};

use super::{
    common_warnings,
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    persistent_volume,
    storage_class::{validate_parameters, validate_provisioner},
    validation::{Validate, quantity_text},
    value,
    volume_source::validate_csi_driver_name,
};

const NODE_ID_BYTES_MAX: usize = 256;
const TOKEN_SECONDS_MIN: i64 = 10 * 60;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;

/// The strategy of `csidrivers`.
pub(super) static CSI_DRIVERS: StrategyHooks = StrategyHooks {
    set_defaults: |object: &mut Value| {
        let spec = value::child_or_insert(object, "spec");
        for (flag, to) in [
            ("attachRequired", true),
            ("podInfoOnMount", false),
            ("storageCapacity", false),
            ("requiresRepublish", false),
            ("seLinuxMount", false),
        ] {
            value::set_default(spec, flag, to);
        }
        value::set_default_if_absent(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        if spec["volumeLifecycleModes"].as_array().is_none_or(Vec::is_empty) {
            value::set(spec, "volumeLifecycleModes", json!(["Persistent"]));
        }
    },
    validate: |errors, driver| {
        let spec = driver.child("spec");
        let policies = ["File", "None", "ReadWriteOnceWithFSType"];
        errors.validate_enum_if_set(&spec.child("fsGroupPolicy"), &policies);
        validate_token_requests(errors, &spec);
        let modes = spec.child("volumeLifecycleModes");
        for mode in modes.items() {
            errors.validate_enum_text(&modes.path, mode.text(), &["Persistent", "Ephemeral"]);
        }
        let period = spec.child("nodeAllocatableUpdatePeriodSeconds");
        if let Some(seconds) = period.number().filter(|seconds| *seconds < 10) {
            errors.invalid(&period.path, seconds, "must be greater than or equal to 10 seconds");
        }
        let in_secrets = spec.child("serviceAccountTokenInSecrets");
        if in_secrets.is_set() && spec.child("tokenRequests").is_empty() {
            let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            errors.invalid(&in_secrets.path, in_secrets.value.clone(), detail);
        }
    },
    prepare_for_create: |object, _| drop_disabled_fields(object, &Value::Null),
    prepare_for_update: |driver, old| {
        drop_disabled_fields(driver, old);
        // A CSIDriver has no generation until its spec first changes.
        if driver["spec"] != old["spec"] {
            driver["metadata"]["generation"] = meta::generation(old).saturating_add(1).into();
        }
    },
    validate_update: |errors, new, old| {
        for field in ["attachRequired", "volumeLifecycleModes"] {
            errors.validate_immutable(
                &new.child("spec").child(field),
                &old.child("spec").child(field),
            );
        }
    },
    warnings: |driver, old| {
        let (spec, tokens) = (driver.child("spec"), driver.child("spec").child("tokenRequests"));
        let same = old.is_some_and(|old| old["spec"]["tokenRequests"] == *tokens.value);
        if tokens.is_empty() || same || spec.has("serviceAccountTokenInSecrets") {
            return Vec::new();
        }
        vec![
            "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true \
             to prevent possible logging of tokens in volume attributes"
                .to_owned(),
        ]
    },
    returns_deleted_object: true,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

/// Drops the field of the feature gate `VolumeLimitScaling`, which is off, unless the old object
/// has it.
fn drop_disabled_fields(driver: &mut Value, old: &Value) {
    const FIELD: &str = "preventPodSchedulingIfMissing";
    if old["spec"][FIELD].is_null() {
        value::remove(value::child_or_insert(driver, "spec"), FIELD);
    }
}

/// Audiences must be unique and expirations in range.
fn validate_token_requests(errors: &mut Errors, spec: &Field<'_>) {
    let mut audiences = Vec::new();
    for token in spec.child("tokenRequests").items() {
        let (audience, lasts) = (token.child("audience"), token.child("expirationSeconds"));
        if audiences.contains(&audience.text()) {
            errors.push(Error::duplicate(&audience.path, audience.text()));
            continue;
        }
        audiences.push(audience.text());
        let detail = match lasts.number() {
            Some(..TOKEN_SECONDS_MIN) => "may not specify a duration less than 10 minutes",
            Some(seconds) if seconds > TOKEN_SECONDS_MAX => {
                "may not specify a duration larger than 2^32 seconds"
            }
            _ => continue,
        };
        errors.invalid(&lasts.path, lasts.value.clone(), detail);
    }
}

/// The strategy of `csinodes`.
pub(super) static CSI_NODES: StrategyHooks = StrategyHooks {
    validate: |errors, node| {
        let mut seen = Vec::new();
        for item in node.child("spec").child("drivers").items() {
            let (name, id) = (item.child("name"), item.child("nodeID"));
            validate_csi_driver_name(errors, &name);
            errors.require_fields(&item, &["nodeID"]);
            if id.text().len() > NODE_ID_BYTES_MAX {
                let detail = format!("must be {NODE_ID_BYTES_MAX} characters or less");
                errors.invalid(&id.path, id.text(), &detail);
            }
            errors.validate_nonnegative_fields(&item.child("allocatable"), &["count"]);
            if seen.contains(&name.text()) {
                errors.push(Error::duplicate(&name.path, name.text()));
            }
            seen.push(name.text());
            let mut keys = Vec::new();
            for key in item.child("topologyKeys").items().map(|key| key.text()) {
                if key.is_empty() {
                    errors.required(&item.path, "");
                }
                if keys.contains(&key) {
                    errors.push(Error::duplicate(&item.path, key));
                }
                keys.push(key);
                errors.invalid_each(&item.path, key, names::qualified_name(key));
            }
        }
    },
    returns_deleted_object: true,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

/// The strategy of `csistoragecapacities`.
pub(super) static CSI_STORAGE_CAPACITIES: StrategyHooks = StrategyHooks {
    validate: |errors, capacity| {
        errors.validate_label_selector_if_set(&capacity.child("nodeTopology"));
        errors.validate_format(&capacity.child("storageClassName"), names::dns1123_subdomain);
        let quantity = capacity.child("capacity");
        if quantity.is_set() {
            errors.validate_quantity(&quantity.path, &quantity_text(quantity.value));
        }
    },
    validate_update: |errors, new, old| {
        for field in ["nodeTopology", "storageClassName"] {
            errors.validate_same(&new.child(field), &old.child(field));
        }
    },
    warnings: |capacity, _| {
        common_warnings::node_selector_warnings(&capacity.child("nodeTopology"))
    },
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

/// The strategy of `volumeattachments`.
pub(super) static VOLUME_ATTACHMENTS: StrategyHooks = StrategyHooks {
    validate: |errors, attachment| {
        let spec = attachment.child("spec");
        validate_csi_driver_name(errors, &spec.child("attacher"));
        let source = spec.child("source");
        let (inline, name) =
            (source.child("inlineVolumeSpec"), source.child("persistentVolumeName"));
        let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
        match (inline.is_set(), name.is_set()) {
            (false, false) => errors.required(&source.path, detail),
            (true, true) => errors.forbidden(&source.path, detail),
            (false, true) if name.is_empty() => {
                errors.required(&name.path, "must specify non empty persistentVolumeName");
            }
            _ => {}
        }
        if inline.is_set() && !name.is_set() {
            persistent_volume::validate_inline(errors, &inline);
        }
        errors.validate_format(&spec.child("nodeName"), names::dns1123_subdomain);
        errors.validate_format_if_set(&name, names::dns1123_subdomain);
    },
    validate_update: |errors, new, old| {
        errors.validate_immutable(&new.child("spec"), &old.child("spec"))
    },
    prepare_for_create: |object, _| value::set(object, "status", json!({"attached": false})),
    has_status: true,
    status_metadata: &[],
    allow_unconditional_update: false,
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

/// The strategy of `volumeattributesclasses`.
pub(super) static VOLUME_ATTRIBUTES_CLASSES: StrategyHooks = StrategyHooks {
    validate: |errors, class| {
        validate_provisioner(errors, &class.child("driverName"));
        if class.child("parameters").is_empty() {
            let detail = "must contain at least one key/value pair";
            errors.required(&class.child("parameters").path, detail);
        }
        validate_parameters(errors, &class.child("parameters"));
    },
    validate_update: |errors, new, old| {
        for field in ["driverName", "parameters"] {
            if new.child(field).value != old.child(field).value {
                let detail = format!("updates to {field} are forbidden.");
                errors.forbidden(&new.child(field).path, &detail);
            }
        }
    },
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};
