//! Validation of a policy's expressions: each must compile.

use kontiki_api::{
    field::{Error, Errors},
    meta, names,
};
use kontiki_cel::declared::escape::is_identifier;

use super::super::{
    field::Field,
    go_struct::{GoField, GoType, go_value},
    validation::Validate,
};
use crate::expressions::{ResultType, Scope};

const CONDITIONS_MAX: usize = 64;
const ANNOTATIONS_MAX: usize = 20;
/// Longest expression of an audit annotation, in bytes.
const ANNOTATION_LEN_MAX: usize = 5 * 1024;
const REASONS: [&str; 4] = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
const ANNOTATION: &[GoField] =
    &[("Key", "key", GoType::Text), ("ValueExpression", "valueExpression", GoType::Text)];

/// The CEL scopes of a policy. Message expressions have a separate scope without `authorizer`.
pub(super) struct Scopes {
    pub(super) expressions: Scope,
    messages: Scope,
}

/// Validates the expressions of a policy that validates.
pub(super) fn validate(errors: &mut Errors, policy: &Field<'_>) {
    let spec = policy.child("spec");
    let scopes = validate_variables(errors, &spec);
    let (validations, annotations) = (spec.child("validations"), spec.child("auditAnnotations"));
    if validations.is_empty() && annotations.is_empty() {
        let detail = "validations or auditAnnotations must contain at least one item";
        errors.required(&validations.path, detail);
        return errors.required(&annotations.path, detail);
    }
    for validation in validations.items() {
        validate_validation(errors, &validation, &scopes);
    }
    validate_annotations(errors, meta::name(policy.value), &annotations, &scopes.expressions);
}

/// Validates match conditions and variables, which all policies have, and returns the variables of
/// the other expressions.
pub(super) fn validate_variables(errors: &mut Errors, spec: &Field<'_>) -> Scopes {
    let messages = Scope::new(spec.has("paramKind"));
    let mut scopes = Scopes { expressions: messages.clone().with_authorizer(), messages };
    validate_conditions(errors, &spec.child("matchConditions"), &scopes.expressions);
    let variables = spec.child("variables");
    if !variables.is_empty() {
        scopes.expressions = scopes.expressions.with_variables();
        scopes.messages = scopes.messages.with_variables();
    }
    for variable in variables.items() {
        validate_variable(errors, &variable, &mut scopes);
    }
    scopes
}

/// Validates match conditions. Their names must be unique, and their expressions cannot use the
/// policy's `variables`.
pub(in crate::kinds) fn validate_conditions(
    errors: &mut Errors,
    conditions: &Field<'_>,
    scope: &Scope,
) {
    if conditions.len() > CONDITIONS_MAX {
        errors.push(Error::too_many(&conditions.path, conditions.len(), CONDITIONS_MAX));
    }
    let mut seen = Vec::new();
    for condition in conditions.items() {
        let expression = condition.child("expression");
        match expression.text().trim() {
            "" => errors.required(&expression.path, ""),
            source => compile(errors, &expression, source, scope, ResultType::Bool),
        }
        let name = condition.child("name");
        errors.validate_required_format(&name, names::qualified_name);
        if !name.is_empty() && seen.contains(&name.text()) {
            errors.push(Error::duplicate(&name.path, name.text()));
        }
        seen.push(name.text());
    }
}

fn validate_variable(errors: &mut Errors, variable: &Field<'_>, scopes: &mut Scopes) {
    let (name, expression) = (variable.child("name"), variable.child("expression"));
    if name.text().trim().is_empty() {
        errors.required(&name.path, "name is not specified");
    } else if !is_identifier(name.text()) {
        errors.invalid(&name.path, name.text(), "must be a valid CEL identifier");
    }
    if expression.text().trim().is_empty() {
        return errors.required(&expression.path, "expression is not specified");
    }
    let of = match scopes.expressions.compile(expression.text(), ResultType::Any) {
        Ok((_, of)) => Some(of),
        Err(detail) => {
            errors.invalid(&expression.path, expression.text(), &detail);
            None
        }
    };
    scopes.expressions.add_variable(name.text(), of.as_ref());
    scopes.messages.add_variable(name.text(), of.as_ref());
}

fn validate_validation(errors: &mut Errors, validation: &Field<'_>, scopes: &Scopes) {
    let expression = validation.child("expression");
    if expression.text().trim().is_empty() {
        errors.required(&expression.path, "expression is not specified");
    } else {
        compile(errors, &expression, expression.text(), &scopes.expressions, ResultType::Bool);
    }
    let (message, from) = (validation.child("message"), validation.child("messageExpression"));
    if !from.text().trim().is_empty() {
        compile(errors, &from, from.text(), &scopes.messages, ResultType::Text);
    } else if !from.is_empty() {
        errors.invalid(&from.path, from.text(), "must be non-empty if specified");
    }
    let text = message.text().trim();
    if !message.is_empty() && text.is_empty() {
        errors.invalid(&message.path, message.text(), "must be non-empty if specified");
    } else if text.contains(['\n', '\r']) {
        errors.invalid(&message.path, message.text(), "must not contain line breaks");
    }
    errors.validate_enum_if_set(&validation.child("reason"), &REASONS);
}

fn validate_annotations(errors: &mut Errors, policy: &str, list: &Field<'_>, scope: &Scope) {
    if list.len() > ANNOTATIONS_MAX {
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        errors.invalid(&list.path, go_value(list.value, ANNOTATION), &detail);
    }
    let mut seen = Vec::new();
    for annotation in list.items() {
        let (key, expression) = (annotation.child("key"), annotation.child("valueExpression"));
        if policy.is_empty() {
            errors.invalid(&key.path, key.text(), "requires metadata.name be non-empty");
        } else {
            let name = format!("{policy}/{}", key.text());
            errors.invalid_each(&key.path, &name, names::qualified_name(&name));
        }
        match expression.text().trim() {
            "" => errors.required(&expression.path, "valueExpression is not specified"),
            source if source.len() > ANNOTATION_LEN_MAX => {
                let detail = format!("must not exceed {ANNOTATION_LEN_MAX} bytes in length");
                errors.required(&expression.path, &detail);
            }
            source => {
                if let Err(detail) = scope.compile(source, ResultType::TextOrNull) {
                    errors.invalid(&expression.path, expression.text(), &detail);
                }
            }
        }
        if seen.contains(&key.text()) {
            errors.push(Error::duplicate(&key.path, key.text()));
        }
        seen.push(key.text());
    }
}

pub(super) fn compile(
    errors: &mut Errors,
    field: &Field<'_>,
    source: &str,
    scope: &Scope,
    wanted: ResultType,
) {
    if let Err(detail) = scope.compile(source, wanted) {
        errors.invalid(&field.path, source, &detail);
    }
}
