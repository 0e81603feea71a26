//! Ingresses.

use kontiki_api::{
    field::{Error, Errors, Path},
    names,
};

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    service,
    validation::Validate,
};

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
/// Sequences that a path must not contain.
const FORBIDDEN_IN_PATHS: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const FORBIDDEN_PATH_ENDS: [&str; 2] = ["/..", "/."];

/// The strategy of `ingresses`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    validate,
    warnings: |ingress, old| {
        let annotations = ingress.child("metadata").child("annotations");
        let classified = ingress.child("spec").has("ingressClassName");
        if old.is_none() && !classified && annotations.has(CLASS_ANNOTATION) {
            return vec![
                "annotation \"kubernetes.io/ingress.class\" is deprecated, please use \
                 'spec.ingressClassName' instead"
                    .to_owned(),
            ];
        }
        Vec::new()
    },
    validate_status_update: |errors, new, _| {
        for point in new.child("status").child("loadBalancer").child("ingress").items() {
            service::validate_load_balancer_address(errors, &point);
        }
    },
    ..SPEC_AND_STATUS
};

fn validate(errors: &mut Errors, ingress: &Field<'_>) {
    validate_spec(errors, &ingress.child("spec"));
    let class = ingress.child("spec").child("ingressClassName");
    let annotation = ingress.child("metadata").child("annotations").child(CLASS_ANNOTATION);
    if class.is_set() && annotation.is_set() && class.text() != annotation.text() {
        // Upstream's path lacks `metadata`.
        let path = Path::new("annotations").child(CLASS_ANNOTATION);
        let detail = "must match `ingressClassName` when both are specified";
        errors.invalid(&path, annotation.text(), detail);
    }
}

fn validate_spec(errors: &mut Errors, spec: &Field<'_>) {
    let (rules, default) = (spec.child("rules"), spec.child("defaultBackend"));
    if rules.is_empty() && !default.is_set() {
        let detail = "either `defaultBackend` or `rules` must be specified";
        errors.invalid(&spec.path, rules.value.clone(), detail);
    }
    if default.is_set() {
        validate_backend(errors, &default);
    }
    for rule in rules.items() {
        validate_host(errors, &rule.child("host"));
        let http = rule.child("http");
        if http.is_set() && http.child("paths").is_empty() {
            errors.required(&http.child("paths").path, "");
        }
        for path in http.child("paths").items() {
            validate_path(errors, &path);
        }
    }
    for tls in spec.child("tls").items() {
        for name in tls.child("hosts").items() {
            validate_dns_name(errors, &name);
        }
        let secret = tls.child("secretName");
        errors.validate_optional_format(&secret, names::dns1123_subdomain);
    }
    let class = spec.child("ingressClassName");
    if class.is_set() {
        errors.validate_format(&class, names::dns1123_subdomain);
    }
}

fn validate_host(errors: &mut Errors, host: &Field<'_>) {
    if host.is_empty() {
        return;
    }
    if host.text().parse::<std::net::IpAddr>().is_ok() {
        errors.invalid(&host.path, host.text(), "must be a DNS name, not an IP address");
    }
    validate_dns_name(errors, host);
}

/// A DNS name, which may begin with `*.`.
fn validate_dns_name(errors: &mut Errors, name: &Field<'_>) {
    let text = name.text();
    let messages = match text.strip_prefix("*.") {
        Some(parent) if names::dns1123_subdomain(parent).is_empty() => Vec::new(),
        None if !text.contains('*') => names::dns1123_subdomain(text),
        _ => vec![
            "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS \
             subdomain, which must consist of lower case alphanumeric characters, '-' or '.' and \
             end with an alphanumeric character (e.g. '*.example.com', regex used for validation \
             is '\\*\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
                .to_owned(),
        ],
    };
    errors.invalid_each(&name.path, text, messages);
}

fn validate_path(errors: &mut Errors, rule: &Field<'_>) {
    let (kind, path) = (rule.child("pathType"), rule.child("path"));
    let text = path.text();
    match kind.text() {
        "" if !kind.is_set() => {
            return errors.required(&kind.path, "pathType must be specified");
        }
        "Exact" | "Prefix" => {
            if !text.starts_with('/') {
                errors.invalid(&path.path, text, "must be an absolute path");
            }
            if !text.is_empty() {
                for sequence in
                    FORBIDDEN_IN_PATHS.iter().filter(|sequence| text.contains(**sequence))
                {
                    errors.invalid(&path.path, text, &format!("must not contain '{sequence}'"));
                }
                for end in FORBIDDEN_PATH_ENDS.iter().filter(|end| text.ends_with(**end)) {
                    errors.invalid(&path.path, text, &format!("cannot end with '{end}'"));
                }
            }
        }
        "ImplementationSpecific" => {
            if !text.is_empty() && !text.starts_with('/') {
                errors.invalid(&path.path, text, "must be an absolute path");
            }
        }
        other => {
            let known = &["Exact", "ImplementationSpecific", "Prefix"];
            errors.push(Error::not_supported(&kind.path, other, known));
        }
    }
    validate_backend(errors, &rule.child("backend"));
}

fn validate_backend(errors: &mut Errors, backend: &Field<'_>) {
    let (service, resource) = (backend.child("service"), backend.child("resource"));
    match (service.is_set(), resource.is_set()) {
        (true, true) => {
            errors.invalid(&backend.path, "", "cannot set both resource and service backends");
        }
        (false, false) => {
            errors.invalid(&backend.path, "", "resource or service backend is required");
        }
        (true, false) => validate_service_backend(errors, backend, &service),
        (false, true) => {
            let group = resource.child("apiGroup");
            errors.validate_format_if_set(&group, names::dns1123_subdomain);
            for field in ["kind", "name"] {
                errors.validate_required_format(&resource.child(field), names::path_segment);
            }
        }
    }
}

fn validate_service_backend(errors: &mut Errors, backend: &Field<'_>, service: &Field<'_>) {
    let name = service.child("name");
    errors.validate_required_format(&name, names::dns1123_label);
    let port = service.child("port");
    let (name, number) = (port.child("name"), port.child("number"));
    let has_number = number.number().is_some_and(|number| number != 0);
    match (!name.is_empty(), has_number) {
        (true, true) => {
            errors.invalid(&backend.path, "", "cannot set both port name & port number");
        }
        (true, false) => {
            errors.validate_format(&name, names::port_name);
        }
        (false, true) => {
            for message in names::port_number(number.number().unwrap_or_default()) {
                errors.invalid(&number.path, number.value.clone(), &message);
            }
        }
        (false, false) => errors.required(&backend.path, "port name or number is required"),
    }
}
