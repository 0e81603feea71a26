//! IngressClasses.

use kontiki_api::{field::Errors, names};
use kontiki_json::Value;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

const CONTROLLER_MAX: usize = 250;

/// The strategy of `ingressclasses`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults: |object: &mut Value| {
        let spec = value::child_or_insert(object, "spec");
        if let Some(parameters) = value::child_mut(spec, "parameters") {
            value::set_default_if_absent(parameters, "scope", "Cluster");
        }
    },
    validate,
    validate_update: |errors, new, old| {
        errors.validate_immutable(
            &new.child("spec").child("controller"),
            &old.child("spec").child("controller"),
        );
    },
    has_generation: true,
    ..DEFAULT_HOOKS
};

fn validate(errors: &mut Errors, class: &Field<'_>) {
    let spec = class.child("spec");
    let controller = spec.child("controller");
    let text = controller.text();
    if text.len() > CONTROLLER_MAX {
        errors.push(kontiki_api::field::Error::too_long(&controller.path, CONTROLLER_MAX));
    }
    validate_domain_prefixed_path(errors, &controller);
    let parameters = spec.child("parameters");
    if !parameters.is_set() {
        return;
    }
    errors.validate_format_if_set(&parameters.child("apiGroup"), names::dns1123_subdomain);
    for field in ["kind", "name"] {
        errors.validate_required_format(&parameters.child(field), names::path_segment);
    }
    let (scope, namespace) = (parameters.child("scope"), parameters.child("namespace"));
    errors.validate_enum_if_set(&scope, &["Cluster", "Namespace"]);
    match scope.text() {
        "Namespace" if !namespace.is_set() => {
            errors.required(&namespace.path, "`parameters.scope` is set to 'Namespace'");
        }
        "Namespace" => errors.validate_format(&namespace, names::dns1123_label),
        "Cluster" if namespace.is_set() => {
            errors.forbidden(&namespace.path, "`parameters.scope` is set to 'Cluster'");
        }
        _ => {}
    }
}

pub(super) fn validate_domain_prefixed_path(errors: &mut Errors, field: &Field<'_>) {
    let text = field.text();
    if text.is_empty() {
        return errors.required(&field.path, "");
    }
    let Some((domain, path)) = text.split_once('/').filter(|(d, p)| !d.is_empty() && !p.is_empty())
    else {
        let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
        return errors.invalid(&field.path, text, detail);
    };
    errors.invalid_each(&field.path, domain, names::dns1123_subdomain(domain));
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte);
    if !path.bytes().all(fits) {
        let detail = "Invalid path (e.g. '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+', regex used for \
                      validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')";
        errors.invalid(&field.path, path, detail);
    }
}
