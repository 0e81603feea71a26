//! Validation of a Node's status, from which the scheduler takes what fits on it.

use kontiki_api::field::{Error, Errors};
use kontiki_json::Value;

use crate::kinds::{field::Field, resource_names, validation::Validate};

/// Validates the status of a new Node.
pub(super) fn validate(node: &Value) -> Errors {
    let (mut errors, status) = (Errors::new(), Field::root(node).child("status"));
    for list in ["capacity", "allocatable"].map(|name| status.child(name)) {
        for (name, quantity) in list.entries() {
            resource_names::validate_amount(
                &mut errors,
                &list.path.child(name),
                name,
                quantity.value,
            );
        }
    }
    let mut previous = None;
    for feature in status.child("declaredFeatures").items() {
        let name = feature.text();
        if !is_feature_name(name) {
            let detail = "must be a name in UpperCamelCase, with further segments after '/'";
            errors.invalid(&feature.path, name, detail);
        }
        match previous.replace(name) {
            Some(before) if before == name => errors.push(Error::duplicate(&feature.path, name)),
            Some(before) if before > name => {
                errors.invalid(&feature.path, name, "list must be sorted alphabetically");
            }
            _ => {}
        }
    }
    errors
}

/// The same for an update, in which addresses must differ too.
pub(super) fn validate_update(node: &Value) -> Errors {
    let (mut errors, mut seen) = (validate(node), Vec::new());
    for address in Field::root(node).child("status").child("addresses").items() {
        if seen.contains(&address.value) {
            errors.push(Error::duplicate(&address.path, address.value.clone()));
        }
        seen.push(address.value);
    }
    errors
}

fn is_feature_name(name: &str) -> bool {
    let is_segment = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphabetic())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    name.len() <= 253
        && name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.split('/').all(is_segment)
}
