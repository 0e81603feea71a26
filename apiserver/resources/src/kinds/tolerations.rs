//! Tolerations of pods and RuntimeClasses.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use super::{field::Field, validation::Validate};

const EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Validates a map whose fields are lists of tolerations.
pub fn validate_toleration_lists(lists: &Value) -> Errors {
    let mut errors = Errors::new();
    let lists = Field::root(lists);
    lists.entries().for_each(|(name, _)| validate(&mut errors, &lists.child(name)));
    errors
}

/// Validates a list of tolerations.
pub(super) fn validate(errors: &mut Errors, tolerations: &Field<'_>) {
    for toleration in tolerations.items() {
        let [key, operator, value, effect] =
            ["key", "operator", "value", "effect"].map(|field| toleration.child(field));
        errors.validate_optional_format(&key, names::qualified_name);
        if key.is_empty() && operator.text() != "Exists" {
            let detail = "operator must be Exists when `key` is empty, which means \"match all \
                          values and all keys\"";
            errors.invalid(&operator.path, operator.text(), detail);
        }
        if toleration.has("tolerationSeconds") && effect.text() != "NoExecute" {
            let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.invalid(&effect.path, effect.text(), detail);
        }
        match operator.text() {
            "" | "Equal" => {
                let messages = names::label_value(value.text());
                if !messages.is_empty() {
                    errors.invalid(&operator.path, value.text(), &messages.join(";"));
                }
            }
            "Exists" if value.is_empty() => {}
            "Exists" => {
                let detail = "value must be empty when `operator` is 'Exists'";
                errors.invalid(&operator.path, value.text(), detail);
            }
            // The feature gate `TaintTolerationComparisonOperators` is off, but upstream's message
            // lists its operators.
            comparison @ ("Lt" | "Gt") => errors.push(Error::not_supported(
                &operator.path,
                comparison,
                &["Equal", "Exists", "Lt", "Gt"],
            )),
            other => errors.validate_enum_text(&operator.path, other, &["Equal", "Exists"]),
        }
        if !effect.is_empty() {
            errors.validate_enum(&effect, EFFECTS);
        }
    }
}
