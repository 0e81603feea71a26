//! ResourceQuotas.

use kontiki_api::{field::Errors, quantity::Quantity};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    resource_names,
    validation::{Validate, quantity_text},
};

const SCOPES: &[&str] = &[
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
];

/// The strategy of `resourcequotas`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate,
    validate_update: |errors, new, old| {
        for field in ["scopes", "scopeSelector"] {
            errors.validate_immutable(
                &new.child("spec").child(field),
                &old.child("spec").child(field),
            );
        }
    },
    validate_status_update: |errors, new, _| {
        for field in ["hard", "used"] {
            resource_names::validate_quota_list(errors, &new.child("status").child(field));
        }
    },
    has_status: true,
    warnings: |quota, old| if old.is_none() { warnings(quota) } else { Vec::new() },
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};

/// Warns if more can be requested than the limit allows.
fn warnings(quota: &Field<'_>) -> Vec<String> {
    let hard = quota.child("spec").child("hard");
    let quantity = |name: &str| Quantity::parse(&quantity_text(hard.value.get(name)?)).ok();
    let resources = ["cpu", "memory", "storage", "ephemeral-storage"];
    let warning = |resource: &&str| {
        let (mut asked, limits) = (format!("requests.{resource}"), format!("limits.{resource}"));
        if quantity(&asked).is_none() && matches!(*resource, "cpu" | "memory") {
            (*resource).clone_into(&mut asked);
        }
        let (request, limit) = (quantity(&asked)?, quantity(&limits)?);
        (request > limit).then(|| {
            format!("ResourceQuota {asked} ({request}) should be less than {limits} ({limit})")
        })
    };
    resources.iter().filter_map(warning).collect()
}

fn validate(errors: &mut Errors, quota: &Field<'_>) {
    let spec = quota.child("spec");
    resource_names::validate_quota_list(errors, &spec.child("hard"));
    let scopes = spec.child("scopes");
    let all: Vec<&str> = scopes.items().map(|scope| scope.text()).collect();
    for scope in &all {
        validate_scope(errors, scope, &scopes, &scopes, &spec);
    }
    validate_scope_conflicts(errors, &all, &scopes);
    let selector = spec.child("scopeSelector");
    let expressions = selector.child("matchExpressions");
    let mut selected = Vec::new();
    for expression in expressions.items() {
        // Upstream's errors name the list, not the item.
        let child = |field: &str| Field {
            path: expressions.path.child(field),
            value: expression.child(field).value,
        };
        let scope = child("scopeName");
        let applied = Field { path: expressions.path.clone(), value: selector.value };
        validate_scope(errors, scope.text(), &scope, &applied, &spec);
        selected.push(scope.text());
        validate_operator(errors, scope.text(), &child("operator"), &child("values"));
    }
    validate_scope_conflicts(
        errors,
        &selected,
        &Field { path: expressions.path.clone(), value: scopes.value },
    );
}

/// The scope must be known and apply to all resources of the quota.
fn validate_scope(
    errors: &mut Errors,
    scope: &str,
    at: &Field<'_>,
    applied: &Field<'_>,
    spec: &Field<'_>,
) {
    if !SCOPES.contains(&scope) {
        errors.invalid(&at.path, at.value.clone(), "unsupported scope");
    }
    for (resource, _) in spec.child("hard").entries() {
        if resource_names::is_quota_resource(resource) && !is_scope_supported(resource, scope) {
            let detail = "unsupported scope applied to resource";
            errors.invalid(&applied.path, scope_value(applied), detail);
        }
    }
}

/// A list of scopes, or a scope selector as a Go struct.
fn scope_value(applied: &Field<'_>) -> Value {
    let expressions = applied.child("matchExpressions");
    if !expressions.is_set() {
        return applied.value.clone();
    }
    let one = |expression: Field<'_>| {
        json!({
            "ScopeName": expression.child("scopeName").text(),
            "Operator": expression.child("operator").text(),
            "Values": expression.child("values").value,
        })
    };
    json!({"MatchExpressions": expressions.items().map(one).collect::<Vec<_>>()})
}

/// Whether a scope applies to a resource.
fn is_scope_supported(resource: &str, scope: &str) -> bool {
    let of_claims = ["persistentvolumeclaims", "requests.storage"].contains(&resource);
    let of_pods =
        ["cpu", "limits.cpu", "limits.memory", "memory", "pods", "requests.cpu", "requests.memory"];
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => of_claims,
        scope if SCOPES.contains(&scope) => of_pods.contains(&resource),
        _ => true,
    }
}

fn validate_scope_conflicts(errors: &mut Errors, scopes: &[&str], at: &Field<'_>) {
    for (one, other) in [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")] {
        if scopes.contains(&one) && scopes.contains(&other) {
            errors.invalid(&at.path, at.value.clone(), "conflicting scopes");
        }
    }
}

fn validate_operator(errors: &mut Errors, scope: &str, operator: &Field<'_>, values: &Field<'_>) {
    let valued = ["PriorityClass", "VolumeAttributesClass"].contains(&scope);
    if SCOPES.contains(&scope) && !valued && operator.text() != "Exists" {
        let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                      ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, \
                      ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.invalid(&operator.path, operator.text(), detail);
    }
    match operator.text() {
        "In" | "NotIn" if values.is_empty() => {
            let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope \
                          selector";
            errors.required(&values.path, detail);
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for \
                          scope selector";
            errors.invalid(&values.path, values.value.clone(), detail);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => errors.invalid(&operator.path, other, "not a valid selector operator"),
    }
}
