//! Node selectors and their terms.

use kontiki_api::{field::Errors, names};
use kontiki_json::Value;

use super::{
    field::Field,
    go_struct::{self, GoField, GoType},
    validation::Validate,
};

const REQUIREMENT: &[GoField] = &[
    ("Key", "key", GoType::Text),
    ("Operator", "operator", GoType::Text),
    ("Values", "values", GoType::Optional),
];
const TERM: &[GoField] = &[
    ("MatchExpressions", "matchExpressions", GoType::Struct(REQUIREMENT)),
    ("MatchFields", "matchFields", GoType::Struct(REQUIREMENT)),
];

/// Terms as error messages show them.
pub(super) fn go_terms(terms: &Field<'_>) -> Value {
    go_struct::go_value(terms.value, TERM)
}

/// Validates a node selector.
pub(super) fn validate(errors: &mut Errors, selector: &Field<'_>) {
    let terms = selector.child("nodeSelectorTerms");
    if terms.is_empty() {
        errors.required(&terms.path, "must have at least one node selector term");
    }
    terms.items().for_each(|item| validate_term(errors, &item, true));
}

/// Validates a term. Preferred terms may have values that are not valid label values.
pub(super) fn validate_term(errors: &mut Errors, term: &Field<'_>, is_required: bool) {
    term.child("matchExpressions")
        .items()
        .for_each(|item| validate_label_requirement(errors, &item, is_required));
    term.child("matchFields").items().for_each(|item| validate_field_requirement(errors, &item));
}

fn validate_label_requirement(errors: &mut Errors, one: &Field<'_>, is_required: bool) {
    let (operator, values) = (one.child("operator"), one.child("values"));
    match operator.text() {
        "In" | "NotIn" if values.is_empty() => {
            errors.required(&values.path, "must be specified when `operator` is 'In' or 'NotIn'");
        }
        "Exists" | "DoesNotExist" if !values.is_empty() => {
            let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
            errors.forbidden(&values.path, detail);
        }
        "Gt" | "Lt" if values.len() != 1 => {
            let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
            errors.required(&values.path, detail);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
        other => errors.invalid(&operator.path, other, "not a valid selector operator"),
    }
    errors.validate_format(&one.child("key"), names::qualified_name);
    if is_required {
        values.items().for_each(|value| errors.validate_format(&value, names::label_value));
    }
}

fn validate_field_requirement(errors: &mut Errors, one: &Field<'_>) {
    let (key, operator, values) = (one.child("key"), one.child("operator"), one.child("values"));
    if !matches!(operator.text(), "In" | "NotIn") {
        errors.invalid(&operator.path, operator.text(), "not a valid selector operator");
    } else if values.len() != 1 {
        let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field \
                      selector";
        errors.required(&values.path, detail);
    }
    if key.text() == "metadata.name" {
        values.items().for_each(|value| errors.validate_format(&value, names::dns1123_subdomain));
    } else {
        errors.invalid(&key.path, key.text(), "not a valid field selector key");
    }
}
