//! StatefulSets.

use std::collections::BTreeSet;

use kontiki_api::{field::Errors, names};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    go_struct::{self, GoField, GoType},
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    persistent_volume_claim, pod_spec, pod_template_spec,
    validation::{Validate, to_value},
    value,
};

/// Fields of the spec that an update may change.
const MUTABLE_FIELDS: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

const ROLLING_UPDATE: &[GoField] = &[
    ("Partition", "partition", GoType::Number),
    ("MaxUnavailable", "maxUnavailable", GoType::Optional),
];
const UPDATE_STRATEGY: &[GoField] = &[
    ("Type", "type", GoType::Text),
    ("RollingUpdate", "rollingUpdate", GoType::Struct(ROLLING_UPDATE)),
];

/// The strategy of `statefulsets`.
pub(super) const STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| {
        prepare_for_create(object);
        drop_max_unavailable(object);
    },
    prepare_for_update: |object, old| {
        prepare_for_update(object, old);
        if old["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"].is_null() {
            drop_max_unavailable(object);
        }
    },
    ..WITH_MAX_UNAVAILABLE
};

/// The strategy with the feature gate `MaxUnavailableStatefulSet`.
pub(super) const WITH_MAX_UNAVAILABLE: StrategyHooks = StrategyHooks {
    validate_name: names::dns1123_label,
    set_defaults: |object| {
        set_defaults(object);
        if value::text(&object["spec"]["updateStrategy"], "type") == "RollingUpdate"
            && let Some(rolling) = rolling_update(object)
        {
            value::set_default_if_absent(rolling, "maxUnavailable", 1);
        }
    },
    prepare_for_create: |object, _| prepare_for_create(object),
    prepare_for_update,
    warnings,
    validate: |errors, set| {
        validate(errors, set, true);
    },
    // Immutable fields were validated on create.
    validate_existing: Some(|errors, set| validate(errors, set, false)),
    validate_update: |errors, new, old| {
        let immutable_fields = |set: &Field<'_>| {
            let mut spec = set.child("spec").value.clone();
            MUTABLE_FIELDS.iter().for_each(|field| value::remove(&mut spec, field));
            spec
        };
        if immutable_fields(new) != immutable_fields(old) {
            let detail = "updates to statefulset spec for fields other than 'replicas', \
                          'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', \
                          'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are \
                          forbidden";
            errors.forbidden(&new.child("spec").path, detail);
        }
    },
    validate_status_update: validate_status,
    ..SPEC_AND_STATUS
};

fn set_defaults(object: &mut Value) {
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "podManagementPolicy", "OrderedReady");
    let strategy = value::child_or_insert(spec, "updateStrategy");
    if value::is_unset(strategy, "type") {
        value::set(strategy, "type", "RollingUpdate");
        value::child_or_insert(strategy, "rollingUpdate");
    }
    if value::text(strategy, "type") == "RollingUpdate"
        && let Some(rolling) = value::child_mut(strategy, "rollingUpdate")
    {
        value::set_default(rolling, "partition", 0);
    }
    let retention = value::child_or_insert(spec, "persistentVolumeClaimRetentionPolicy");
    value::set_default(retention, "whenDeleted", "Retain");
    value::set_default(retention, "whenScaled", "Retain");
    value::set_default(spec, "replicas", 1);
    value::set_default(spec, "revisionHistoryLimit", 10);
    if spec.get("serviceName").is_none() {
        value::set(spec, "serviceName", "");
    }
    for claim in value::items_mut(spec, "volumeClaimTemplates") {
        value::set(claim, "apiVersion", "v1");
        value::set(claim, "kind", "PersistentVolumeClaim");
        persistent_volume_claim::set_defaults(claim);
    }
    pod_template_spec::set_defaults(spec);
}

fn prepare_for_create(object: &mut Value) {
    value::set(object, "status", json!({"replicas": 0, "availableReplicas": 0}));
    pod_template_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
}

fn prepare_for_update(object: &mut Value, old: &Value) {
    let spec = value::child_or_insert(object, "spec");
    pod_template_spec::drop_disabled_fields(spec, Some(&old["spec"]));
}

fn drop_max_unavailable(object: &mut Value) {
    if let Some(rolling) = rolling_update(object) {
        value::remove(rolling, "maxUnavailable");
    }
}

fn rolling_update(object: &mut Value) -> Option<&mut Value> {
    let strategy = value::child_mut(value::child_mut(object, "spec")?, "updateStrategy")?;
    value::child_mut(strategy, "rollingUpdate")
}

fn validate(errors: &mut Errors, set: &Field<'_>, is_new: bool) {
    let spec = set.child("spec");
    let policy = spec.child("podManagementPolicy");
    match policy.text() {
        "" => errors.required(&policy.path, ""),
        "OrderedReady" | "Parallel" => {}
        other => errors.invalid(&policy.path, other, "must be 'OrderedReady' or 'Parallel'"),
    }
    validate_update_strategy(errors, &spec.child("updateStrategy"));
    let retention = spec.child("persistentVolumeClaimRetentionPolicy");
    for field in ["whenDeleted", "whenScaled"] {
        errors.validate_enum_if_set(&retention.child(field), &["Retain", "Delete"]);
    }
    for claim in spec.child("volumeClaimTemplates").items().filter(|_| is_new) {
        persistent_volume_claim::validate_spec(errors, &claim.child("spec"));
    }
    errors.validate_nonnegative_fields(&spec, &["replicas", "minReadySeconds"]);
    errors.validate_nonnegative_fields(&spec.child("ordinals"), &["start"]);
    let service = spec.child("serviceName");
    let name = is_new.then_some(service.text());
    errors.validate_optional_text(&service.path, name, names::dns1123_label);
    pod_template_spec::validate_selector(errors, &spec, "statefulset");
    let selector = spec.child("selector");
    let template = spec.child("template");
    if let Some(selects_by) = pod_template_spec::parse_selector(&selector) {
        pod_template_spec::validate_selector_matches(errors, &selects_by, &template);
        let value = &template_with_claim_volumes(&spec);
        pod_template_spec::validate(errors, &Field { path: template.path.clone(), value });
        // Upstream validates the metadata twice and reports its errors twice.
        pod_spec::validate_template_metadata(errors, &template);
    } else {
        errors.invalid(&selector.path, pod_template_spec::selector_value(&selector), "");
    }
    pod_template_spec::validate_restart_policy_always(errors, &template, "StatefulSet");
}

/// The template as pods get it: with the claims as volumes, which replace volumes of the same name,
/// and without hostnames.
fn template_with_claim_volumes(spec: &Field<'_>) -> Value {
    let mut template = spec.child("template").value.clone();
    let Some(pod) = value::child_mut(&mut template, "spec") else { return template };
    value::remove(pod, "subdomain");
    value::remove(pod, "hostname");
    let names: BTreeSet<&str> = spec
        .child("volumeClaimTemplates")
        .items()
        .map(|claim| claim.child("metadata").child("name").text())
        .collect();
    if names.is_empty() {
        return template;
    }
    let mut volumes: Vec<Value> = names
        .iter()
        .map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}))
        .collect();
    let others = value::items_mut(pod, "volumes").map(|volume| volume.take());
    volumes.extend(others.filter(|volume| !names.contains(&value::text(volume, "name"))));
    value::set(pod, "volumes", volumes);
    template
}

fn validate_update_strategy(errors: &mut Errors, strategy: &Field<'_>) {
    let rolling = strategy.child("rollingUpdate");
    match strategy.child("type").text() {
        "" => errors.required(&strategy.path, ""),
        "OnDelete" if rolling.is_set() => {
            let detail = "only allowed for updateStrategy 'RollingUpdate'";
            errors.invalid(
                &rolling.path,
                go_struct::go_value(rolling.value, ROLLING_UPDATE),
                detail,
            );
        }
        "OnDelete" => {}
        "RollingUpdate" => {
            errors.validate_nonnegative_fields(&rolling, &["partition"]);
            let unavailable = rolling.child("maxUnavailable");
            errors.validate_int_or_percent(&unavailable);
            if unavailable.is_set() && pod_template_spec::int_or_percent_value(&unavailable) == 0 {
                errors.invalid(&unavailable.path, unavailable.value.clone(), "cannot be 0");
            }
            errors.validate_at_most_100_percent(&unavailable);
        }
        _ => {
            let shown = go_struct::go_value(strategy.value, UPDATE_STRATEGY);
            errors.invalid(&strategy.path, shown, "must be 'RollingUpdate' or 'OnDelete'");
        }
    }
}

fn warnings(set: &Field<'_>, old: Option<&Value>) -> Vec<String> {
    let spec = set.child("spec");
    let old_template = old.map(|old| &old["spec"]["template"]);
    let mut warnings = pod_template_spec::template_warnings(&spec.child("template"), old_template);
    for claim in spec.child("volumeClaimTemplates").items() {
        // Upstream's paths name the claim, not its spec.
        warnings.extend(persistent_volume_claim::spec_warnings(&Field {
            path: claim.path.clone(),
            ..claim.child("spec")
        }));
    }
    if spec.child("revisionHistoryLimit").number().is_some_and(|limit| limit < 0) {
        let what = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.push(format!("{}: {what}", spec.child("revisionHistoryLimit").path));
    }
    warnings
}

fn validate_status(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    super::replica_counts::validate_collisions(errors, new, old);
    let status = new.child("status");
    errors.validate_nonnegative_fields(
        &status,
        &[
            "replicas",
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "availableReplicas",
            "observedGeneration",
            "collisionCount",
        ],
    );
    let count = |field: &str| status.child(field).number().unwrap_or_default();
    let bounds = [
        ("readyReplicas", "replicas"),
        ("currentReplicas", "replicas"),
        ("updatedReplicas", "replicas"),
        ("availableReplicas", "replicas"),
        ("availableReplicas", "readyReplicas"),
    ];
    for (field, bound) in bounds {
        if count(field) > count(bound) {
            let detail = format!("cannot be greater than status.{bound}");
            errors.invalid(&status.child(field).path, to_value(&count(field)), &detail);
        }
    }
}
