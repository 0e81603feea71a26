//! Affinity and topology spread constraints.

use std::collections::BTreeMap;

use kontiki_api::{
    field::{Error, Errors},
    names,
};

use crate::kinds::{field::Field, node_selector, validation::Validate};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const UNSATISFIABLE_ACTIONS: &[&str] = &["DoNotSchedule", "ScheduleAnyway"];
const NODE_INCLUSION_POLICIES: &[&str] = &["Honor", "Ignore"];

/// Validates node affinity, pod affinity and pod anti-affinity.
pub(super) fn validate(errors: &mut Errors, affinity: &Field<'_>) {
    let nodes = affinity.child("nodeAffinity");
    if nodes.has(REQUIRED) {
        node_selector::validate(errors, &nodes.child(REQUIRED));
    }
    for term in nodes.child(PREFERRED).items() {
        validate_weight(errors, &term);
        node_selector::validate_term(errors, &term.child("preference"), false);
    }
    for pods in ["podAffinity", "podAntiAffinity"].map(|kind| affinity.child(kind)) {
        pods.child(REQUIRED).items().for_each(|term| validate_pod_affinity_term(errors, &term));
        for term in pods.child(PREFERRED).items() {
            validate_weight(errors, &term);
            validate_pod_affinity_term(errors, &term.child("podAffinityTerm"));
        }
    }
}

fn validate_weight(errors: &mut Errors, term: &Field<'_>) {
    let weight = term.child("weight").number().unwrap_or_default();
    if !(1..=100).contains(&weight) {
        errors.invalid(&term.child("weight").path, weight, "must be in the range 1-100");
    }
}

fn validate_pod_affinity_term(errors: &mut Errors, term: &Field<'_>) {
    errors.validate_label_selector_if_set(&term.child("labelSelector"));
    errors.validate_label_selector_if_set(&term.child("namespaceSelector"));
    for namespace in term.child("namespaces").items() {
        let messages = names::dns1123_label(namespace.text());
        errors.invalid_each(&term.path.child("namespace"), namespace.text(), messages);
    }
    validate_match_label_keys(errors, term);
    let key = term.child("topologyKey");
    if key.is_empty() {
        errors.required(&key.path, "can not be empty");
    }
    errors.validate_format(&key, names::qualified_name);
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`.
fn validate_match_label_keys(errors: &mut Errors, term: &Field<'_>) {
    let selector = term.child("labelSelector");
    let (keys_in, keys_not_in) = (term.child("matchLabelKeys"), term.child("mismatchLabelKeys"));
    for keys in [&keys_in, &keys_not_in] {
        if !keys.is_empty() && !selector.is_set() {
            errors.forbidden(&keys.path, "must not be specified when labelSelector is not set");
        } else {
            keys.items().for_each(|key| errors.validate_format(&key, names::qualified_name));
        }
    }
    let places: BTreeMap<&str, usize> =
        keys_in.items().enumerate().map(|(index, key)| (key.text(), index)).collect();
    let labels = selector.child("matchLabels");
    let mut known: Vec<&str> = labels.entries().map(|(key, _)| key).collect();
    for expression in selector.child("matchExpressions").items() {
        let key = expression.child("key").text();
        if let Some(index) = places.get(key).filter(|_| known.contains(&key)) {
            let detail = "exists in both matchLabelKeys and labelSelector";
            errors.invalid(&term.path.index(*index), key, detail);
        }
        known.push(key);
    }
    for key in keys_in.items() {
        if keys_not_in.items().any(|other| other.text() == key.text()) {
            let detail = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.invalid(&key.path, key.text(), detail);
        }
    }
}

pub(super) fn validate_topology_spread_constraints(errors: &mut Errors, constraints: &Field<'_>) {
    let kind = |constraint: &Field<'_>| {
        let text = |field: &str| constraint.child(field).text().to_owned();
        (text("topologyKey"), text("whenUnsatisfiable"))
    };
    for (index, constraint) in constraints.items().enumerate() {
        validate_positive(errors, &constraint.child("maxSkew"));
        let (key, action) = kind(&constraint);
        if key.is_empty() {
            errors.required(&constraint.child("topologyKey").path, "can not be empty");
        }
        errors.validate_enum_text(
            &constraint.child("whenUnsatisfiable").path,
            &action,
            UNSATISFIABLE_ACTIONS,
        );
        if constraints.items().skip(index + 1).any(|later| kind(&later) == kind(&constraint)) {
            let path = constraint.path.child("{topologyKey, whenUnsatisfiable}");
            errors.push(Error::duplicate(&path, format!("{{{key}, {action}}}")));
        }
        let domains = constraint.child("minDomains");
        if domains.is_set() {
            validate_positive(errors, &domains);
            if action != "DoNotSchedule" {
                let detail = format!(
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                );
                errors.invalid(&domains.path, domains.value.clone(), &detail);
            }
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            errors.validate_enum_if_set(&constraint.child(policy), NODE_INCLUSION_POLICIES);
        }
        validate_match_label_keys(errors, &constraint);
        errors.validate_label_selector_if_set(&constraint.child("labelSelector"));
    }
}

fn validate_positive(errors: &mut Errors, field: &Field<'_>) {
    let number = field.number().unwrap_or_default();
    if number <= 0 {
        errors.invalid(&field.path, number, "must be greater than zero");
    }
}
