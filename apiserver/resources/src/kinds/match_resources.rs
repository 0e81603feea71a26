//! `matchConstraints` and `matchResources` of admission policies and their bindings, and `rules` of
//! webhooks.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use super::{field::Field, validation::Validate, value};

const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
const SCOPES: [&str; 3] = ["*", "Cluster", "Namespaced"];

/// Sets the defaults of MatchResources.
pub(super) fn set_defaults(resources: &mut Value) {
    value::set_default_if_absent(resources, "matchPolicy", "Equivalent");
    value::child_or_insert(resources, "namespaceSelector");
    value::child_or_insert(resources, "objectSelector");
    for rules in ["resourceRules", "excludeResourceRules"] {
        set_rule_defaults(resources, rules);
    }
}

/// Sets the defaults of the rules in a field.
pub(super) fn set_rule_defaults(parent: &mut Value, rules: &str) {
    for rule in value::items_mut(parent, rules) {
        value::set_default_if_absent(rule, "scope", "*");
    }
}

pub(super) fn validate(errors: &mut Errors, resources: &Field<'_>) {
    errors.validate_required_enum(&resources.child("matchPolicy"), &["Equivalent", "Exact"]);
    for selector in ["namespaceSelector", "objectSelector"] {
        let selector = resources.child(selector);
        if selector.is_set() {
            errors.validate_label_selector(&selector);
        } else {
            errors.required(&selector.path, "");
        }
    }
    for rules in ["resourceRules", "excludeResourceRules"] {
        for rule in resources.child(rules).items() {
            validate_rule(errors, &rule);
        }
    }
}

/// Validates a rule. Those of webhooks have no `resourceNames`.
pub(super) fn validate_rule(errors: &mut Errors, rule: &Field<'_>) {
    let mut seen = Vec::new();
    for name in rule.child("resourceNames").items() {
        errors.validate_format(&name, names::path_segment);
        if seen.contains(&name.text()) {
            errors.push(Error::duplicate(&name.path, name.text()));
        }
        seen.push(name.text());
    }
    let operations = rule.child("operations");
    validate_wildcard(errors, &operations, "operations");
    for operation in operations.items() {
        errors.validate_enum(&operation, &OPERATIONS);
    }
    validate_wildcard(errors, &rule.child("apiGroups"), "API groups");
    let versions = rule.child("apiVersions");
    validate_wildcard(errors, &versions, "API versions");
    for version in versions.items().filter(|version| version.text().is_empty()) {
        errors.required(&version.path, "");
    }
    validate_resources(errors, &rule.child("resources"));
    errors.validate_enum_if_set(&rule.child("scope"), &SCOPES);
}

/// The list must not be empty, and if it has a wildcard, nothing else.
fn validate_wildcard(errors: &mut Errors, list: &Field<'_>, of: &str) {
    if list.is_empty() {
        errors.required(&list.path, "");
    }
    if list.len() > 1 && list.items().any(|item| item.text() == "*") {
        let detail = format!("if '*' is present, must not specify other {of}");
        errors.invalid(&list.path, list.value.clone(), &detail);
    }
}

/// Resources such as `pods`, `pods/status`, `pods/*`, `*/scale`, `*` and `*/*`.
fn validate_resources(errors: &mut Errors, resources: &Field<'_>) {
    if resources.is_empty() {
        errors.required(&resources.path, "");
    }
    let (mut whole, mut subresources) = (Vec::new(), Vec::new());
    let mut without_subresource = false;
    for item in resources.items() {
        let text = item.text();
        if text.is_empty() {
            errors.required(&item.path, "");
            continue;
        }
        let Some((resource, subresource)) = text.split_once('/') else {
            without_subresource = text != "*";
            continue;
        };
        if whole.contains(&resource) {
            let detail = format!("if '{resource}/*' is present, must not specify {text}");
            errors.invalid(&item.path, text, &detail);
        }
        if subresources.contains(&subresource) {
            let detail = format!("if '*/{subresource}' is present, must not specify {text}");
            errors.invalid(&item.path, text, &detail);
        }
        if subresource == "*" {
            whole.push(resource);
        }
        if resource == "*" {
            subresources.push(subresource);
        }
    }
    let has = |wanted| resources.items().any(|item| item.text() == wanted);
    if resources.len() > 1 && has("*/*") {
        let detail = "if '*/*' is present, must not specify other resources";
        errors.invalid(&resources.path, resources.value.clone(), detail);
    }
    if has("*") && without_subresource {
        let detail = "if '*' is present, must not specify other resources without subresources";
        errors.invalid(&resources.path, resources.value.clone(), detail);
    }
}
