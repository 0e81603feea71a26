//! DeviceClasses.

use super::{
    configuration::{CONFIGURATIONS_MAX, validate_configuration, validate_selectors},
    lists::validate_list,
};
use crate::kinds::{
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    resource_names,
    validation::Validate,
};

/// The strategy of `deviceclasses`.
pub(in crate::kinds) static DEVICE_CLASSES: StrategyHooks = StrategyHooks {
    validate: |errors, class| {
        let spec = class.child("spec");
        validate_selectors(errors, &spec.child("selectors"));
        validate_list(errors, &spec.child("config"), CONFIGURATIONS_MAX, validate_configuration);
        let name = spec.child("extendedResourceName");
        if name.is_set() && !resource_names::is_extended_resource(name.text()) {
            errors.invalid(&name.path, name.text(), "must be a valid extended resource name");
        }
    },
    has_generation: true,
    returns_deleted_object: true,
    ..DEFAULT_HOOKS
};
