//! ControllerRevisions.

use super::hooks::{DEFAULT_HOOKS, StrategyHooks};
use super::validation::Validate;

/// The strategy of `controllerrevisions`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate: |errors, object| {
        if !object.has("data") {
            errors.required(&object.child("data").path, "data is mandatory");
        }
        errors.validate_nonnegative_fields(object, &["revision"]);
    },
    validate_update: |errors, new, old| {
        errors.validate_immutable(&new.child("data"), &old.child("data"))
    },
    ..DEFAULT_HOOKS
};
