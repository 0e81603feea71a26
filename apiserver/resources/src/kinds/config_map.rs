//! ConfigMaps: keys, size and `immutable`.

use kontiki_api::{
    field::{Error, Errors, Path},
    k8s_openapi::api::core::v1::ConfigMap,
    names,
};
use kontiki_json::Value;

use super::validation::{self, Validate};
use crate::strategy::Strategy;

/// The size limit for the data of a ConfigMap or Secret.
pub(super) const BYTES_MAX: usize = 1 << 20;
/// The error about a change of an immutable ConfigMap or Secret.
pub(super) const IMMUTABLE_WHEN_SET: &str = "field is immutable when `immutable` is set";

/// The strategy of `configmaps`.
pub(super) struct ConfigMapStrategy;

impl Strategy for ConfigMapStrategy {
    fn validate(&self, object: &Value) -> Errors {
        validation::validate_typed(object, validate)
    }

    fn validate_update(&self, object: &Value, old: &Value) -> Errors {
        validation::validate_typed_update(
            object,
            old,
            |new: &ConfigMap, old: &ConfigMap, errors| {
                validate(new, errors);
                if old.immutable == Some(true) {
                    if new.immutable != Some(true) {
                        errors.forbidden(&Path::new("immutable"), IMMUTABLE_WHEN_SET);
                    }
                    if new.data != old.data {
                        errors.forbidden(&Path::new("data"), IMMUTABLE_WHEN_SET);
                    }
                    if new.binary_data != old.binary_data {
                        errors.forbidden(&Path::new("binaryData"), IMMUTABLE_WHEN_SET);
                    }
                }
            },
        )
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::dns1123_subdomain, name, prefix)
    }

    fn has_generation(&self) -> bool {
        false
    }
}

fn validate(map: &ConfigMap, errors: &mut Errors) {
    let mut total = 0;
    for (key, value) in map.data.iter().flatten() {
        let at = Path::new("data").key(key);
        errors.invalid_each(&at, key, names::config_key(key));
        if map.binary_data.as_ref().is_some_and(|binary| binary.contains_key(key)) {
            errors.invalid(&at, key.as_str(), "duplicate of key present in binaryData");
        }
        total += value.len();
    }
    for (key, value) in map.binary_data.iter().flatten() {
        let at = Path::new("binaryData").key(key);
        errors.invalid_each(&at, key, names::config_key(key));
        total += value.0.len();
    }
    if total > BYTES_MAX {
        // As upstream, this error has an empty path, which prints like this.
        errors.push(Error::too_long(&Path::new("[]"), BYTES_MAX));
    }
}
