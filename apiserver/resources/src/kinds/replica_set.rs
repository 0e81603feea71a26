//! ReplicaSets.

use kontiki_api::field::Errors;
use kontiki_json::json;

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    pod_template_spec, replica_counts,
    validation::Validate,
    value,
};

/// The strategy of `replicasets`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults: |object| {
        let spec = value::child_or_insert(object, "spec");
        value::set_default(spec, "replicas", 1);
        pod_template_spec::set_defaults(spec);
    },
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
    validate,
    validate_update: pod_template_spec::validate_selector_immutable,
    validate_status_update: |errors, new, _| {
        let counts = [
            "replicas",
            "fullyLabeledReplicas",
            "readyReplicas",
            "availableReplicas",
            "observedGeneration",
            "terminatingReplicas",
        ];
        replica_counts::validate(errors, &new.child("status"), &counts, "fullyLabeledReplicas");
    },
    warnings: pod_template_spec::warnings_with_name,
    ..SPEC_AND_STATUS
};

fn validate(errors: &mut Errors, set: &Field<'_>) {
    let spec = set.child("spec");
    errors.validate_nonnegative_fields(&spec, &["replicas", "minReadySeconds"]);
    pod_template_spec::validate_selector_and_template(errors, &spec);
}
