//! Selectors of devices, and parameters that only drivers understand.

use kontiki_api::field::{Error, Errors};
use kontiki_cel::devices::{COST_MAX, Selector};

use super::{lists::validate_list, names::validate_driver};
use crate::kinds::{field::Field, validation::Validate};

/// The most entries of `config`.
pub(super) const CONFIGURATIONS_MAX: usize = 32;

const SELECTORS_MAX: usize = 32;
const EXPRESSION_BYTES_MAX: usize = 10 << 10;
const PARAMETERS_BYTES_MAX: usize = 10 << 10;

pub(super) fn validate_selectors(errors: &mut Errors, selectors: &Field<'_>) {
    validate_list(errors, selectors, SELECTORS_MAX, |errors, selector| {
        let cel = selector.child("cel");
        if !cel.is_set() {
            return errors.required(&cel.path, "");
        }
        let expression = cel.child("expression");
        if expression.text().len() > EXPRESSION_BYTES_MAX {
            return errors.push(Error::too_long(&expression.path, EXPRESSION_BYTES_MAX));
        }
        match Selector::new(expression.text()) {
            Err(message) => errors.invalid(&expression.path, expression.text(), &message),
            Ok(selector) if selector.cost_max() > COST_MAX => {
                errors.forbidden(&expression.path, "too complex, exceeds cost limit");
            }
            Ok(_) => {}
        }
    });
}

/// Validates the configuration of a class, a claim or an allocation.
pub(super) fn validate_configuration(errors: &mut Errors, configuration: &Field<'_>) {
    let opaque = configuration.child("opaque");
    if !opaque.is_set() {
        return errors.required(&opaque.path, "");
    }
    validate_driver(errors, &opaque.child("driver"));
    validate_raw_object(errors, &opaque.child("parameters"), PARAMETERS_BYTES_MAX);
}

/// Any JSON object, up to a size.
pub(super) fn validate_raw_object(errors: &mut Errors, raw: &Field<'_>, bytes_max: usize) {
    if !raw.is_set() {
        errors.required(&raw.path, "");
    } else if raw.value.to_string().len() > bytes_max {
        errors.push(Error::too_long(&raw.path, bytes_max));
    } else if !raw.value.is_object() {
        errors.invalid(&raw.path, "<value omitted>", "must be a valid JSON object");
    }
}
