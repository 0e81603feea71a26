//! Metrics of HorizontalPodAutoscalers.

use kontiki_api::{field::Errors, names};
use kontiki_json::Value;

use super::validate_object_reference;
use crate::kinds::{
    field::Field,
    resource_names,
    validation::{Validate, quantity_text},
};

/// Metric source types and their fields, in the order in which upstream validates them.
const SOURCES: [(&str, &str); 5] = [
    ("Object", "object"),
    ("External", "external"),
    ("Pods", "pods"),
    ("Resource", "resource"),
    ("ContainerResource", "containerResource"),
];
const SOURCE_TYPES: [&str; 5] = ["ContainerResource", "External", "Object", "Pods", "Resource"];

/// Validates the metrics. `min_replicas` may be 0 only with an Object or External metric.
pub(super) fn validate(errors: &mut Errors, metrics: &Field<'_>, least: Option<i64>) {
    validate_metrics(errors, metrics);
    let outside = |metric: &Field<'_>| matches!(metric.child("type").text(), "External" | "Object");
    if least == Some(0) && !metrics.items().any(|metric| outside(&metric)) {
        let detail = "must specify at least one Object or External metric to support scaling to \
                      zero replicas";
        errors.forbidden(&metrics.path, detail);
    }
}

fn validate_metrics(errors: &mut Errors, metrics: &Field<'_>) {
    for metric in metrics.items() {
        let kind = metric.child("type");
        if kind.is_empty() {
            errors.required(&kind.path, "must specify a metric source type");
        }
        errors.validate_enum(&kind, &SOURCE_TYPES);
        let given = || SOURCES.into_iter().filter(|(_, field)| metric.has(field));
        // Upstream validates only the first source that is set.
        if let Some((name, field)) = given().next() {
            validate_source(errors, name, &metric.child(field));
        }
        let named_source = SOURCES.into_iter().find(|(name, _)| *name == kind.text());
        match named_source {
            Some((_, field)) if !metric.has(field) => {
                let detail = "must populate information for the given metric source";
                errors.required(&metric.child(field).path, detail);
            }
            Some(_) => {}
            // Upstream reports this twice.
            None => errors.validate_enum(&kind, &SOURCE_TYPES),
        }
        if given().count() > 1 {
            for (_, field) in given().filter(|source| Some(*source) != named_source) {
                let detail = "must populate the given metric source only";
                errors.forbidden(&metric.child(field).path, detail);
            }
        }
    }
}

fn validate_source(errors: &mut Errors, kind: &str, source: &Field<'_>) {
    if matches!(kind, "Resource" | "ContainerResource") {
        validate_resource_metric(errors, kind, source);
        validate_target(errors, &source.child("target"));
        return validate_resource_target(errors, source);
    }
    if kind == "Object" {
        validate_object_reference(errors, &source.child("describedObject"));
    }
    let name = source.child("metric").child("name");
    if name.is_empty() {
        errors.required(&name.path, "must specify a metric name");
    } else {
        errors.validate_format(&name, names::path_segment);
    }
    validate_target(errors, &source.child("target"));
    validate_metric_target(errors, kind, source);
}

fn validate_resource_metric(errors: &mut Errors, kind: &str, source: &Field<'_>) {
    let (name, container) = (source.child("name"), source.child("container"));
    if name.is_empty() {
        errors.required(&name.path, "must specify a resource name");
    } else if kind == "ContainerResource" {
        errors.validate_format(&name, |name| {
            resource_names::limit_resource_name_errors("Container", name)
        });
    }
    if kind != "ContainerResource" {
        return;
    }
    if container.is_empty() {
        errors.required(&container.path, "must specify a container");
    } else {
        errors.validate_format(&container, names::dns1123_label);
    }
}

fn validate_resource_target(errors: &mut Errors, source: &Field<'_>) {
    let target = source.child("target");
    let (utilization, quantity) =
        (target.child("averageUtilization"), target.child("averageValue"));
    match (utilization.is_set(), quantity.is_set()) {
        (false, false) => {
            let detail = "must set either a target raw value or a target utilization";
            errors.required(&utilization.path, detail);
        }
        (true, true) => {
            let detail = "may not set both a target raw value and a target utilization";
            errors.forbidden(&quantity.path, detail);
        }
        _ => {}
    }
}

fn validate_metric_target(errors: &mut Errors, kind: &str, source: &Field<'_>) {
    let target = source.child("target");
    let (quantity, average) = (target.child("value"), target.child("averageValue"));
    let missing = match (kind, quantity.is_set(), average.is_set()) {
        ("Pods", _, false) => "must specify a positive target averageValue",
        ("Object", false, false) => "must set either a target value or averageValue",
        ("External", false, false) => {
            "must set either a target value for metric or a per-pod target"
        }
        ("External", true, true) => {
            let detail = "may not set both a target value for metric and a per-pod target";
            return errors.forbidden(&quantity.path, detail);
        }
        _ => return,
    };
    errors.required(&average.path, missing);
}

fn validate_target(errors: &mut Errors, target: &Field<'_>) {
    let kind = target.child("type");
    if kind.is_empty() {
        errors.required(&kind.path, "must specify a metric target type");
    }
    if !["AverageValue", "Utilization", "Value"].contains(&kind.text()) {
        let detail = "must be either Utilization, Value, or AverageValue";
        errors.invalid(&kind.path, kind.text(), detail);
    }
    for amount in [target.child("value"), target.child("averageValue")] {
        let positive = |value: &Value| {
            kontiki_api::quantity::Quantity::parse(&quantity_text(value))
                .is_ok_and(|amount| !amount.is_negative() && !amount.is_zero())
        };
        if amount.is_set() && !positive(amount.value) {
            errors.invalid(&amount.path, amount.value.clone(), "must be positive");
        }
    }
    let utilization = target.child("averageUtilization");
    if utilization.number().is_some_and(|utilization| utilization < 1) {
        errors.invalid(&utilization.path, utilization.value.clone(), "must be greater than 0");
    }
}
