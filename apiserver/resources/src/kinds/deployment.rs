//! Deployments.

use kontiki_api::{
    field::{Error, Errors},
    managed_fields::FieldFilter,
    names,
};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    go_struct, pod_template_spec, replica_counts,
    validation::{self, Validate},
    value,
};
use crate::strategy::{Context, Strategy, restore};

/// The strategy of `deployments`.
pub(super) struct DeploymentStrategy;

impl Strategy for DeploymentStrategy {
    fn set_defaults(&self, object: &mut Value) {
        let spec = value::child_or_insert(object, "spec");
        value::set_default(spec, "replicas", 1);
        value::set_default(spec, "revisionHistoryLimit", 10);
        value::set_default(spec, "progressDeadlineSeconds", 600);
        let strategy = value::child_or_insert(spec, "strategy");
        value::set_default(strategy, "type", "RollingUpdate");
        if value::text(strategy, "type") == "RollingUpdate" {
            let rolling = value::child_or_insert(strategy, "rollingUpdate");
            value::set_default(rolling, "maxUnavailable", "25%");
            value::set_default(rolling, "maxSurge", "25%");
        }
        pod_template_spec::set_defaults(spec);
    }

    fn prepare_for_create(&self, object: &mut Value, _: &Context<'_>) {
        value::set(object, "status", json!({}));
        pod_template_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        restore(object, old, "status");
        pod_template_spec::drop_disabled_fields(
            value::child_or_insert(object, "spec"),
            Some(&old["spec"]),
        );
    }

    fn reset_fields_filter(&self, subresource: &str) -> FieldFilter<'static> {
        match subresource {
            "status" => FieldFilter::Exclude(&[&["spec"], &["metadata", "labels"]]),
            other => crate::strategy::default_reset_fields_filter(other),
        }
    }

    fn status_metadata(&self) -> &'static [&'static str] {
        // As upstream, an update of `/status` must not change labels.
        &["annotations", "finalizers", "ownerReferences"]
    }

    fn validate(&self, object: &Value) -> Errors {
        let mut errors = Errors::new();
        validate(&mut errors, &Field::root(object).child("spec"));
        errors
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        let mut errors = validation::new_errors(self.validate(object), || self.validate(old));
        pod_template_spec::validate_selector_immutable(
            &mut errors,
            &Field::root(object),
            &Field::root(old),
        );
        errors
    }

    fn validate_status_update(&self, object: &Value, old: &Value) -> Errors {
        let mut errors = Errors::new();
        let counts = [
            "observedGeneration",
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
            "terminatingReplicas",
            "collisionCount",
        ];
        let status = Field::root(object).child("status");
        replica_counts::validate(&mut errors, &status, &counts, "updatedReplicas");
        replica_counts::validate_collisions(&mut errors, &Field::root(object), &Field::root(old));
        errors
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn warnings(&self, object: &Value, old: Option<&Value>) -> Vec<String> {
        pod_template_spec::warnings_with_name(&Field::root(object), old)
    }

    fn generation_changes(&self, object: &Value, old: &Value) -> bool {
        // The revision is an annotation, and controllers must observe its changes.
        object.get("spec") != old.get("spec")
            || object["metadata"]["annotations"] != old["metadata"]["annotations"]
    }
}

fn validate(errors: &mut Errors, spec: &Field<'_>) {
    errors.validate_nonnegative_fields(spec, &["replicas"]);
    pod_template_spec::validate_selector_and_template(errors, spec);
    validate_strategy(errors, &spec.child("strategy"));
    errors.validate_nonnegative_fields(
        spec,
        &["minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"],
    );
    let deadline = spec.child("progressDeadlineSeconds");
    let ready_after = spec.child("minReadySeconds").number().unwrap_or_default();
    if let Some(seconds) = deadline.number().filter(|seconds| *seconds <= ready_after) {
        errors.invalid(&deadline.path, seconds, "must be greater than minReadySeconds");
    }
}

fn validate_strategy(errors: &mut Errors, strategy: &Field<'_>) {
    let rolling = strategy.child("rollingUpdate");
    match strategy.child("type").text() {
        "Recreate" if rolling.is_set() => {
            let detail = "may not be specified when strategy `type` is 'Recreate'";
            errors.forbidden(&rolling.path, detail);
        }
        "Recreate" => {}
        "RollingUpdate" if rolling.is_set() => validate_rolling_update(errors, &rolling),
        "RollingUpdate" => {
            errors.required(&rolling.path, "this should be defaulted and never be nil");
        }
        _ => errors.push(Error::not_supported(
            &strategy.path,
            go_struct::go_value(strategy.value, pod_template_spec::ROLLING_UPDATE_STRATEGY),
            &["Recreate", "RollingUpdate"],
        )),
    }
}

fn validate_rolling_update(errors: &mut Errors, rolling: &Field<'_>) {
    let (unavailable, surge) = (rolling.child("maxUnavailable"), rolling.child("maxSurge"));
    errors.validate_int_or_percent(&unavailable);
    errors.validate_int_or_percent(&surge);
    if [&unavailable, &surge]
        .iter()
        .all(|field| pod_template_spec::int_or_percent_value(field) == 0)
    {
        let detail = "may not be 0 when `maxSurge` is 0";
        errors.invalid(&unavailable.path, unavailable.value.clone(), detail);
    }
    errors.validate_at_most_100_percent(&unavailable);
}
