//! Bindings of admission policies.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::Value;

use super::{
    super::{
        field::Field,
        hooks::{DEFAULT_HOOKS, StrategyHooks},
        match_resources,
        validation::Validate,
        value,
    },
    validate_operations, warnings,
};

/// The strategy of `validatingadmissionpolicybindings`.
pub(in crate::kinds) static VALIDATING_BINDINGS: StrategyHooks = StrategyHooks {
    validate: |errors, binding| {
        validate(errors, binding);
        validate_actions(errors, &binding.child("spec").child("validationActions"));
    },
    ..BINDINGS
};

/// The strategy of `mutatingadmissionpolicybindings`.
pub(in crate::kinds) static MUTATING_BINDINGS: StrategyHooks = StrategyHooks {
    validate: |errors, binding| {
        validate(errors, binding);
        validate_operations(errors, &binding.child("spec").child("matchResources"));
    },
    ..BINDINGS
};

const BINDINGS: StrategyHooks = StrategyHooks {
    set_defaults: |binding: &mut Value| {
        let spec = value::child_or_insert(binding, "spec");
        if let Some(resources) = value::child_mut(spec, "matchResources") {
            match_resources::set_defaults(resources);
        }
    },
    warnings: |binding, _| warnings(binding),
    has_generation: true,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

fn validate(errors: &mut Errors, binding: &Field<'_>) {
    let spec = binding.child("spec");
    errors.validate_required_format(&spec.child("policyName"), names::dns1123_subdomain);
    let param = spec.child("paramRef");
    if param.is_set() {
        validate_param_ref(errors, &param);
    }
    let resources = spec.child("matchResources");
    if resources.is_set() {
        match_resources::validate(errors, &resources);
    }
}

fn validate_param_ref(errors: &mut Errors, param: &Field<'_>) {
    let (name, selector) = (param.child("name"), param.child("selector"));
    let both = !name.is_empty() && selector.is_set();
    let exclusive = "name and selector are mutually exclusive";
    errors.validate_optional_format(&name, names::path_segment);
    if both {
        errors.forbidden(&name.path, exclusive);
    }
    errors.validate_label_selector_if_set(&selector);
    if both {
        errors.forbidden(&selector.path, exclusive);
    }
    if name.is_empty() && !selector.is_set() {
        errors.required(&param.path, "one of name or selector must be specified");
    }
    errors.validate_required_enum(&param.child("parameterNotFoundAction"), &["Deny", "Allow"]);
}

fn validate_actions(errors: &mut Errors, actions: &Field<'_>) {
    let mut seen = Vec::new();
    for action in actions.items() {
        errors.validate_enum(&action, &["Audit", "Deny", "Warn"]);
        if seen.contains(&action.text()) {
            errors.push(Error::duplicate(&action.path, action.text()));
        }
        seen.push(action.text());
    }
    if seen.contains(&"Deny") && seen.contains(&"Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure \
                      information in the API response and headers serves no purpose)";
        errors.invalid(&actions.path, actions.value.clone(), detail);
    }
    if seen.is_empty() {
        errors.required(&actions.path, "at least one validation action is required");
    }
}
