//! LimitRanges.

use std::collections::BTreeSet;

use kontiki_api::{
    field::{Error, Errors},
    names,
    quantity::Quantity,
};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    resource_names,
    validation::{Validate, quantity_text},
    value,
};

/// The standard types of limits.
const LIMIT_TYPES: [&str; 3] = ["Container", "PersistentVolumeClaim", "Pod"];

/// The strategy of `limitranges`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    validate,
    generates_missing_name: true,
    allow_create_on_update: true,
    ..DEFAULT_HOOKS
};

/// For containers, `default` defaults to `max`, and `defaultRequest` to `default` or `min`.
fn set_defaults(object: &mut Value) {
    let spec = value::child_or_insert(object, "spec");
    for limit in value::items_mut(spec, "limits") {
        if value::text(limit, "type") != "Container" {
            continue;
        }
        for (from, to) in
            [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")]
        {
            let source = limit[from].clone();
            for (resource, quantity) in source.as_object().into_iter().flatten() {
                let target = value::child_or_insert(limit, to);
                value::set_default(target, resource, quantity.clone());
            }
        }
    }
}

fn validate(errors: &mut Errors, range: &Field<'_>) {
    let mut seen = Vec::new();
    for limit in range.child("spec").child("limits").items() {
        let kind = limit.child("type");
        let mut messages = names::qualified_name(kind.text());
        if messages.is_empty() && !kind.text().contains('/') && !LIMIT_TYPES.contains(&kind.text())
        {
            messages.push("must be a standard limit type or fully qualified".to_owned());
        }
        errors.invalid_each(&kind.path, kind.text(), messages);
        if seen.contains(&kind.text()) {
            errors.push(Error::duplicate(&kind.path, kind.text()));
        }
        seen.push(kind.text());
        for field in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            let of_containers = matches!(field, "default" | "defaultRequest");
            if kind.text() == "Pod" && of_containers {
                if !limit.child(field).is_empty() {
                    let detail = "may not be specified when `type` is 'Pod'";
                    errors.forbidden(&limit.child(field).path, detail);
                }
                continue;
            }
            for (resource, quantity) in limit.child(field).entries() {
                let messages = resource_names::limit_resource_name_errors(kind.text(), resource);
                errors.invalid_each(&quantity.path, resource, messages);
            }
        }
        if kind.text() == "PersistentVolumeClaim" {
            let given = |field: &str| limit.child(field).has("storage");
            if !given("min") && !given("max") {
                let detail = "either minimum or maximum storage value is required, but neither \
                              was provided";
                errors.required(&limit.path.child("limits"), detail);
            }
        }
        let fields = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];
        let resources: BTreeSet<&str> = fields
            .iter()
            .flat_map(|field| limit.child(field).entries().map(|(name, _)| name))
            .collect();
        for resource in resources {
            validate_bounds(errors, &limit, resource);
        }
    }
}

/// The bounds on one resource must not contradict each other.
fn validate_bounds(errors: &mut Errors, limit: &Field<'_>, resource: &str) {
    let quantity = |field: &str| {
        let found = limit.child(field).value.get(resource)?;
        Quantity::parse(&quantity_text(found)).ok()
    };
    // Each row is: the lower bound, the upper bound, the field in the error's path, and the field
    // whose value the error shows.
    let pairs = [
        ("min", "max", "min", "min"),
        ("min", "defaultRequest", "defaultRequest", "defaultRequest"),
        ("defaultRequest", "max", "defaultRequest", "defaultRequest"),
        ("defaultRequest", "default", "defaultRequest", "defaultRequest"),
        ("min", "default", "default", "min"),
        ("default", "max", "default", "max"),
    ];
    for (low, high, at, shown) in pairs {
        let (Some(small), Some(large)) = (quantity(low), quantity(high)) else { continue };
        if small > large {
            let high_words = if (low, high) == ("defaultRequest", "default") {
                "default limit"
            } else {
                display_name(high)
            };
            let detail = format!(
                "{} value {small} is greater than {high_words} value {large}",
                display_name(low)
            );
            let value = if shown == low { small } else { large };
            errors.invalid(&limit.path.child(at).key(resource), value.to_string(), &detail);
        }
    }
    validate_ratio(
        errors,
        limit,
        resource,
        quantity("maxLimitRequestRatio"),
        [quantity("min"), quantity("max")],
    );
    if let (Some(default), Some(request)) = (quantity("default"), quantity("defaultRequest"))
        && default != request
        && !resource_names::is_overcommit_allowed(resource)
    {
        let detail = format!(
            "default value {default} must equal to defaultRequest value {request} in {resource}"
        );
        let path = limit.path.child("defaultRequest").key(resource);
        errors.invalid(&path, request.to_string(), &detail);
    }
}

/// Validates `maxLimitRequestRatio`.
fn validate_ratio(
    errors: &mut Errors,
    limit: &Field<'_>,
    resource: &str,
    ratio: Option<Quantity>,
    bounds: [Option<Quantity>; 2],
) {
    let Some(ratio) = ratio else { return };
    let path = limit.path.child("maxLimitRequestRatio").key(resource);
    if ratio < Quantity::from_units(1) {
        errors.invalid(&path, ratio.to_string(), &format!("ratio {ratio} is less than 1"));
    }
    if let [Some(min), Some(max)] = bounds {
        #[expect(clippy::cast_precision_loss, reason = "as upstream compares and shows it")]
        let [ratio_millis, min, max] = [ratio, min, max].map(|quantity| quantity.millis() as f64);
        let most = max / min;
        if ratio_millis / 1000.0 > most {
            let detail = format!("ratio {ratio} is greater than max/min = {most:.6}");
            errors.invalid(&path, ratio.to_string(), &detail);
        }
    }
}

fn display_name(field: &str) -> &str {
    match field {
        "defaultRequest" => "default request",
        other => other,
    }
}
