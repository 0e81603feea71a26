//! The expressions of MutatingAdmissionPolicies.

use kontiki_api::field::Errors;

use super::{
    super::{field::Field, validation::Validate},
    expressions::{compile, validate_variables},
};
use crate::expressions::{ResultType, Scope};

/// Validates the expressions of a policy.
pub(super) fn validate(errors: &mut Errors, spec: &Field<'_>) {
    let scope = validate_variables(errors, spec).expressions.with_patches();
    let mutations = spec.child("mutations");
    if mutations.is_empty() {
        errors.required(&mutations.path, "mutations must contain at least one item");
    }
    for mutation in mutations.items() {
        validate_mutation(errors, &mutation, &scope);
    }
    errors.validate_required_enum(&spec.child("reinvocationPolicy"), &["IfNeeded", "Never"]);
}

fn validate_mutation(errors: &mut Errors, mutation: &Field<'_>, scope: &Scope) {
    let patch_type = mutation.child("patchType");
    let (wanted, used, other) = match patch_type.text() {
        "ApplyConfiguration" => (ResultType::Object, "applyConfiguration", "jsonPatch"),
        "JSONPatch" => (ResultType::Patches, "jsonPatch", "applyConfiguration"),
        _ => {
            let known = ["ApplyConfiguration", "JSONPatch"];
            return errors.validate_required_enum(&patch_type, &known);
        }
    };
    let (used, other) = (mutation.child(used), mutation.child(other));
    if used.is_set() {
        let expression = used.child("expression");
        match expression.text().trim() {
            "" => errors.required(&expression.path, ""),
            source => compile(errors, &expression, source, scope, wanted),
        }
    } else {
        let detail = format!("must be specified when patchType is {}", patch_type.text());
        errors.required(&used.path, &detail);
    }
    if other.is_set() {
        let shown =
            if wanted == ResultType::Object { "{jsonPatch}" } else { "{applyConfiguration}" };
        let detail = format!("must not be specified when patchType is {}", patch_type.text());
        errors.invalid(&other.path, shown, &detail);
    }
}
