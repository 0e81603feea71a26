//! Probes and lifecycle hooks.

use kontiki_api::{field::Errors, names};
use kontiki_json::Value;

use super::PodSpecContext;
use crate::kinds::{field::Field, validation::Validate};

const HEADER_FORMAT: &str = "a valid HTTP header must consist of alphanumeric characters or '-' (e.g. \
                      'X-Header-Name', regex used for validation is '[-A-Za-z0-9]+')";

/// Validates the probes and lifecycle hooks of a container.
pub(super) fn validate(errors: &mut Errors, context: &PodSpecContext<'_>, container: &Field<'_>) {
    let lifecycle = container.child("lifecycle");
    let grace = context.spec.child("terminationGracePeriodSeconds").number();
    for hook in ["postStart", "preStop"].map(|field| lifecycle.child(field)) {
        if hook.is_set() {
            validate_handler(errors, &hook, &["exec", "httpGet", "tcpSocket", "sleep"], grace);
        }
    }
    for field in ["livenessProbe", "readinessProbe", "startupProbe"] {
        let probe = container.child(field);
        if probe.is_set() {
            validate_probe(errors, &probe, field != "readinessProbe");
        }
    }
}

fn validate_probe(errors: &mut Errors, probe: &Field<'_>, kills: bool) {
    validate_handler(errors, probe, &["exec", "httpGet", "tcpSocket", "grpc"], None);
    let counts = [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ];
    errors.validate_nonnegative_fields(probe, &counts);
    let grace = probe.child("terminationGracePeriodSeconds");
    if grace.number().is_some_and(|seconds| seconds <= 0) {
        errors.invalid(&grace.path, grace.value.clone(), "must be greater than 0");
    }
    if !kills && grace.is_set() {
        errors.invalid(&grace.path, grace.value.clone(), "must not be set for readinessProbes");
    }
    let threshold = probe.child("successThreshold");
    if kills && threshold.number() != Some(1) {
        let number = threshold.number().unwrap_or_default();
        errors.invalid(&threshold.path, number, "must be 1");
    }
}

/// Exactly one handler must be set.
fn validate_handler(errors: &mut Errors, owner: &Field<'_>, known: &[&str], grace: Option<i64>) {
    let mut chosen = known
        .iter()
        .map(|field| (*field, owner.child(field)))
        .filter(|(_, handler)| handler.is_set());
    let Some((kind, handler)) = chosen.next() else {
        return errors.required(&owner.path, "must specify a handler type");
    };
    match kind {
        "exec" => errors.require_fields(&handler, &["command"]),
        "httpGet" => validate_http_get(errors, &handler),
        "sleep" => validate_sleep(errors, &handler, grace),
        _ => validate_port(errors, &handler.child("port")),
    }
    for (_, extra) in chosen {
        errors.forbidden(&extra.path, "may not specify more than 1 handler type");
    }
}

fn validate_sleep(errors: &mut Errors, sleep: &Field<'_>, grace: Option<i64>) {
    let seconds = sleep.child("seconds").number().unwrap_or_default();
    // The missing grace period is reported elsewhere.
    let Some(grace) = grace else { return };
    if !(0..=grace).contains(&seconds) {
        let detail =
            format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
        errors.invalid(&sleep.path, seconds, &detail);
    }
}

fn validate_http_get(errors: &mut Errors, get: &Field<'_>) {
    errors.require_fields(get, &["path"]);
    validate_port(errors, &get.child("port"));
    errors.validate_enum(&get.child("scheme"), &["HTTP", "HTTPS"]);
    for header in get.child("httpHeaders").items() {
        let name = header.child("name").text();
        if name.is_empty() || !name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-') {
            errors.invalid(&get.child("httpHeaders").path, name, HEADER_FORMAT);
        }
    }
}

/// Validates a port number or port name.
fn validate_port(errors: &mut Errors, port: &Field<'_>) {
    if let Value::String(name) = port.value {
        return errors.invalid_each(&port.path, name, names::port_name(name));
    }
    let number = port.number().unwrap_or_default();
    errors.validate_port_number(&port.path, number);
}
