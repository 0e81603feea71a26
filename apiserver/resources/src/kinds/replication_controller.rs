//! ReplicationControllers.

use kontiki_api::{field::Errors, names};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    pod_template_spec, replica_counts,
    validation::Validate,
    value,
};

/// The strategy of `replicationcontrollers`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    // Upstream checks only the generated name, not its prefix.
    validate_name_prefix: Some(names::path_segment),
    set_defaults,
    prepare_for_create: |object, _| {
        value::set(object, "status", json!({"replicas": 0}));
        pod_template_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
    },
    prepare_for_update: |object, old| {
        pod_template_spec::drop_disabled_fields(
            value::child_or_insert(object, "spec"),
            Some(&old["spec"]),
        );
    },
    warnings: pod_template_spec::warnings_with_name,
    validate,
    validate_status_update: |errors, new, _| {
        let counts = [
            "replicas",
            "fullyLabeledReplicas",
            "readyReplicas",
            "availableReplicas",
            "observedGeneration",
        ];
        replica_counts::validate(errors, &new.child("status"), &counts, "fullyLabeledReplicas");
    },
    dependents: crate::strategy::Dependents::Orphaned,
    ..SPEC_AND_STATUS
};

fn set_defaults(object: &mut Value) {
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "replicas", 1);
    if value::child_mut(spec, "template").is_some() {
        pod_template_spec::set_defaults(spec);
    }
    let labels = spec["template"]["metadata"]["labels"].clone();
    let Some(labels) = labels.as_object().filter(|labels| !labels.is_empty()) else { return };
    if spec["selector"].as_object().is_none_or(|selector| selector.is_empty()) {
        value::set(spec, "selector", labels.clone());
    }
    let metadata = value::child_or_insert(object, "metadata");
    if metadata["labels"].as_object().is_none_or(|own| own.is_empty()) {
        value::set(metadata, "labels", labels.clone());
    }
}

fn validate(errors: &mut Errors, controller: &Field<'_>) {
    let spec = controller.child("spec");
    errors.validate_nonnegative_fields(&spec, &["minReadySeconds"]);
    let selector = spec.child("selector");
    if selector.is_empty() {
        errors.required(&selector.path, "");
    }
    errors.validate_nonnegative_fields(&spec, &["replicas"]);
    let template = spec.child("template");
    if !template.is_set() {
        return errors.required(&template.path, "");
    }
    let labels = template.child("metadata").child("labels");
    let selects =
        selector.entries().all(|(key, expected)| labels.child(key).value == expected.value);
    if !selector.is_empty() && !selects {
        let detail = "`selector` does not match template `labels`";
        errors.invalid(&labels.path, labels.value.clone(), detail);
    }
    pod_template_spec::validate(errors, &template);
    pod_template_spec::validate_restart_policy_always(errors, &template, "ReplicationController");
}
