//! HorizontalPodAutoscalers, in `autoscaling/v1` and `autoscaling/v2`.
//!
//! They are stored as v2. A v1 object is validated as the v2 object that it becomes, so errors name
//! v2 fields.

mod metrics;

use std::borrow::Cow;

use kontiki_api::{field::Errors, names};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};
use crate::conversion;

const V1: &str = "autoscaling/v1";
const V2: &str = "autoscaling/v2";
const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const WINDOW_SECONDS_MAX: i64 = 3600;
const PERIOD_SECONDS_MAX: i64 = 1800;

/// The strategy of `horizontalpodautoscalers`, in both versions.
pub(super) const STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| {
        value::set(object, "status", json!({}));
    },
    validate: |errors, scaler| validate(errors, scaler, 1),
    validate_status_update: |errors, new, _| {
        errors.validate_nonnegative_fields(
            &new.child("status"),
            &["currentReplicas", "desiredReplicas"],
        );
    },
    has_status: true,
    ..DEFAULT_HOOKS
};

/// The strategy with the feature gate `HPAScaleToZero`.
pub(super) const WITH_SCALE_TO_ZERO: StrategyHooks =
    StrategyHooks { validate: |errors, scaler| validate(errors, scaler, 0), ..STRATEGY };

/// Converts an object to v2.
fn as_v2(object: &Value) -> Cow<'_, Value> {
    if value::text(object, "apiVersion") != V1 {
        return Cow::Borrowed(object);
    }
    let mut later = object.clone();
    conversion::convert(V1, V2, &mut later);
    set_defaults(&mut later);
    Cow::Owned(later)
}

fn set_defaults(object: &mut Value) {
    let earlier = value::text(object, "apiVersion") == V1;
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "minReplicas", 1);
    if earlier {
        // An annotation may hold the metrics that v1 has no fields for.
        if object["metadata"]["annotations"][METRICS].is_null() {
            let spec = value::child_or_insert(object, "spec");
            value::set_default_if_absent(spec, "targetCPUUtilizationPercentage", 80);
        }
        return;
    }
    if spec["metrics"].as_array().is_none_or(Vec::is_empty) {
        let target = json!({"type": "Utilization", "averageUtilization": 80});
        let metric = json!({"type": "Resource", "resource": {"name": "cpu", "target": target}});
        value::set(spec, "metrics", json!([metric]));
    }
    let Some(behavior) = value::child_mut(spec, "behavior") else { return };
    let all = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    let four = json!({"type": "Pods", "value": 4, "periodSeconds": 15});
    let up = value::child_or_insert(behavior, "scaleUp");
    value::set_default(up, "stabilizationWindowSeconds", 0);
    set_scaling_rules_defaults(up, &json!([four, all]));
    set_scaling_rules_defaults(value::child_or_insert(behavior, "scaleDown"), &json!([all]));
}

fn set_scaling_rules_defaults(rules: &mut Value, policies: &Value) {
    value::set_default_if_absent(rules, "selectPolicy", "Max");
    if rules["policies"].is_null() {
        value::set(rules, "policies", policies.clone());
    }
}

fn validate(errors: &mut Errors, scaler: &Field<'_>, least_replicas: i64) {
    let later = as_v2(scaler.value);
    let scaler = Field::root(&later);
    let spec = scaler.child("spec");
    let (min, max) = (spec.child("minReplicas"), spec.child("maxReplicas"));
    if min.number().is_some_and(|min| min < least_replicas) {
        let detail = format!("must be greater than or equal to {least_replicas}");
        errors.invalid(&min.path, min.value.clone(), &detail);
    }
    let maximum = max.number().unwrap_or_default();
    match maximum {
        0 => errors.required(&max.path, "must be set and greater than 0"),
        ..0 => errors.invalid(&max.path, maximum, "must be greater than or equal to 1"),
        _ => {}
    }
    if min.number().is_some_and(|min| maximum < min) {
        let detail = "must be greater than or equal to `minReplicas`";
        errors.invalid(&max.path, maximum, detail);
    }
    let target = spec.child("scaleTargetRef");
    validate_object_reference(errors, &target);
    // ReplicationController is the only scalable kind of the core group.
    let version = target.child("apiVersion");
    if !version.text().contains('/') && target.child("kind").text() != "ReplicationController" {
        errors.invalid(&version.path, version.text(), "apiVersion must specify API group");
    }
    metrics::validate(errors, &spec.child("metrics"), min.number());
    let behavior = spec.child("behavior");
    for direction in ["scaleUp", "scaleDown"] {
        let rules = behavior.child(direction);
        if rules.is_set() {
            validate_scaling_rules(errors, &rules);
        }
    }
}

/// A `CrossVersionObjectReference`.
pub(super) fn validate_object_reference(errors: &mut Errors, target: &Field<'_>) {
    for field in ["kind", "name"] {
        let word = target.child(field);
        if word.is_empty() {
            errors.required(&word.path, "");
        } else {
            errors.validate_format(&word, names::path_segment);
        }
    }
    let version = target.child("apiVersion");
    if version.text().matches('/').count() > 1 {
        let detail = format!("unexpected GroupVersion string: {}", version.text());
        errors.invalid(&version.path, version.text(), &detail);
    }
}

fn validate_scaling_rules(errors: &mut Errors, rules: &Field<'_>) {
    let window = rules.child("stabilizationWindowSeconds");
    if window.number().is_some_and(|seconds| seconds < 0) {
        let detail = "must be greater than or equal to zero";
        errors.invalid(&window.path, window.value.clone(), detail);
    }
    if window.number().is_some_and(|seconds| seconds > WINDOW_SECONDS_MAX) {
        let detail = format!("must be less than or equal to {WINDOW_SECONDS_MAX}");
        errors.invalid(&window.path, window.value.clone(), &detail);
    }
    errors.validate_enum_if_set(&rules.child("selectPolicy"), &["Disabled", "Max", "Min"]);
    let policies = rules.child("policies");
    if policies.is_empty() {
        errors.required(&policies.path, "must specify at least one Policy");
    }
    for policy in policies.items() {
        errors.validate_enum(&policy.child("type"), &["Percent", "Pods"]);
        for field in ["value", "periodSeconds"] {
            let number = policy.child(field);
            if number.number().unwrap_or_default() <= 0 {
                errors.invalid(&number.path, number.value.clone(), "must be greater than zero");
            }
        }
        let period = policy.child("periodSeconds");
        if period.number().is_some_and(|seconds| seconds > PERIOD_SECONDS_MAX) {
            let detail = format!("must be less than or equal to {PERIOD_SECONDS_MAX}");
            errors.invalid(&period.path, period.value.clone(), &detail);
        }
    }
    let tolerance = rules.child("tolerance");
    if tolerance.is_set() {
        errors
            .validate_quantity(&tolerance.path, &super::validation::quantity_text(tolerance.value));
    }
}
