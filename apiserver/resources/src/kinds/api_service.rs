//! APIServices: which server has a version of a group.

use kontiki_api::{
    field::{Errors, Path},
    meta, names,
};
use kontiki_json::json;

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
    value,
};

const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1_000;

/// The strategy of `apiservices`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate_name: names::path_segment,
    set_defaults: |object| {
        let spec = value::child_mut(object, "spec");
        if let Some(service) = spec.and_then(|spec| value::child_mut(spec, "service")) {
            value::set_default_if_absent(service, "port", 443);
        }
    },
    prepare_for_create: |object, context| {
        if object["spec"]["service"].is_null() {
            let condition = json!({
                "type": "Available", "status": "True", "reason": "Local",
                "message": "Local APIServices are always available",
                "lastTransitionTime": meta::time(context.now),
            });
            value::set(object, "status", json!({"conditions": [condition]}));
        }
    },
    validate,
    validate_status_update: |errors, new, _| {
        for condition in new.child("status").child("conditions").items() {
            errors.validate_enum(&condition.child("status"), &["True", "False", "Unknown"]);
        }
    },
    has_status: true,
    status_metadata: &[],
    requires_qualified_finalizers: false,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

fn validate(errors: &mut Errors, registration: &Field<'_>) {
    let spec = registration.child("spec");
    let (group, version) = (spec.child("group"), spec.child("version"));
    let (name, expected) =
        (meta::name(registration.value), format!("{}.{}", version.text(), group.text()));
    if name != expected && names::path_segment(name).is_empty() {
        let detail = format!("must be `spec.version+\".\"+spec.group`: {expected:?}");
        errors.invalid(&Path::new("metadata").child("name"), name, &detail);
    }
    if !group.is_empty() {
        errors.validate_format(&group, names::dns1123_subdomain);
    } else if version.text() != "v1" {
        let detail = "only v1 may have an empty group and it better be legacy kube";
        errors.required(&group.path, detail);
    }
    errors.validate_format(&version, names::dns1035_label);
    for (field, max) in
        [("groupPriorityMinimum", GROUP_PRIORITY_MAX), ("versionPriority", VERSION_PRIORITY_MAX)]
    {
        let field = spec.child(field);
        let priority = field.number().unwrap_or_default();
        if priority <= 0 || priority > max {
            let detail = format!("must be positive and less than {max}");
            errors.invalid(&field.path, priority, &detail);
        }
    }
    validate_server(errors, &spec);
}

/// The service, and how its certificate is verified.
fn validate_server(errors: &mut Errors, spec: &Field<'_>) {
    let (service, bundle) = (spec.child("service"), spec.child("caBundle"));
    let unverified = spec.child("insecureSkipTLSVerify");
    if !service.is_set() {
        if !bundle.is_empty() {
            let shown = format!("{} bytes", decoded_length(bundle.text()));
            errors.invalid(&bundle.path, shown, "local APIServices may not have a caBundle");
        }
        if unverified.is_true() {
            let detail = "local APIServices may not have insecureSkipTLSVerify";
            errors.invalid(&unverified.path, true, detail);
        }
        return;
    }
    for field in ["namespace", "name"].map(|field| service.child(field)) {
        if field.is_empty() {
            errors.required(&field.path, "");
        }
    }
    let port = service.child("port");
    let number = port.number().unwrap_or_default();
    let messages = names::port_number(number);
    if !messages.is_empty() {
        let detail = format!("port is not valid: {}", messages.join(", "));
        errors.invalid(&port.path, number, &detail);
    }
    if unverified.is_true() && !bundle.is_empty() {
        errors.invalid(&unverified.path, true, "may not be true if caBundle is present");
    }
}

/// The number of bytes in a base64 text.
fn decoded_length(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

#[cfg(test)]
mod tests {
    use kontiki_json::Value;

    use super::*;
    use crate::{kinds::strategy, strategy::Strategy};

    fn check(change: &Value, expected: &str) {
        let mut object = json!({"metadata": {"name": "v1.a.example"}, "spec": {
            "group": "a.example", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "n", "name": "s"},
        }});
        kontiki_api::patch::merge(&mut object, change);
        let strategy: &dyn Strategy = strategy("apiregistration.k8s.io", "apiservices");
        strategy.set_defaults(&mut object);
        assert_eq!(strategy.validate(&object).aggregate(), expected);
    }

    #[test]
    fn invalid_registrations_are_rejected_with_upstreams_messages() {
        check(&json!({}), "[]");
        check(
            &json!({"metadata": {"name": "v1"}}),
            "metadata.name: Invalid value: \"v1\": must be `spec.version+\".\"+spec.group`: \
             \"v1.a.example\"",
        );
        check(
            &json!({"spec": {"groupPriorityMinimum": 20_001, "versionPriority": 0}}),
            "[spec.groupPriorityMinimum: Invalid value: 20001: must be positive and less than \
             20000, spec.versionPriority: Invalid value: 0: must be positive and less than 1000]",
        );
        check(
            &json!({"spec": {"service": null, "caBundle": "YWJjZA==", "insecureSkipTLSVerify": true}}),
            "[spec.caBundle: Invalid value: \"4 bytes\": local APIServices may not have a \
             caBundle, spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not \
             have insecureSkipTLSVerify]",
        );
        check(
            &json!({"spec": {"service": {"name": null, "port": 0}}}),
            "[spec.service.name: Required value, spec.service.port: Invalid value: 0: port is not \
             valid: must be between 1 and 65535, inclusive]",
        );
        check(
            &json!({"spec": {"caBundle": "YQ==", "insecureSkipTLSVerify": true}}),
            "spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is \
             present",
        );
    }
}
