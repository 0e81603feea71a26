//! CertificateSigningRequests: the requester's identity, approval and signing.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_api::{field::Errors, meta, names};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    validation::{self, Validate},
    value,
};
use crate::strategy::{Context, Strategy, restore};

const LIFETIME_SECONDS_MIN: i64 = 600;
/// Condition types that only `/approval` may set.
const APPROVAL_CONDITIONS: [&str; 2] = ["Approved", "Denied"];
const USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

/// The strategy of `certificatesigningrequests`.
pub(super) struct CertificateSigningRequestStrategy;

impl Strategy for CertificateSigningRequestStrategy {
    fn prepare_for_create(&self, object: &mut Value, context: &Context<'_>) {
        let user = context.user;
        let spec = value::child_or_insert(object, "spec");
        for field in ["uid", "groups", "extra"] {
            value::remove(spec, field);
        }
        value::set(spec, "username", user.name.as_str());
        if !user.uid.is_empty() {
            value::set(spec, "uid", user.uid.as_str());
        }
        if !user.groups.is_empty() {
            value::set(spec, "groups", json!(user.groups));
        }
        if !user.extra.is_empty() {
            value::set(spec, "extra", json!(user.extra));
        }
        value::set(object, "status", json!({}));
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, _: &Context<'_>) {
        for field in ["spec", "status"] {
            restore(object, old, field);
        }
    }

    fn prepare_for_status_update(&self, object: &mut Value, old: &Value, context: &Context<'_>) {
        self.prepare_for_subresource_update("status", object, old, context);
    }

    fn prepare_for_subresource_update(
        &self,
        subresource: &str,
        object: &mut Value,
        old: &Value,
        context: &Context<'_>,
    ) {
        restore(object, old, "spec");
        let requested = conditions(object);
        let old_conditions = conditions(old);
        let is_approval = |one: &Value| APPROVAL_CONDITIONS.contains(&value::text(one, "type"));
        let mut merged = match subresource {
            "approval" => {
                restore(object, old, "status");
                requested
            }
            // Signers cannot approve or deny.
            _ => {
                let others = requested.into_iter().filter(|one| !is_approval(one));
                old_conditions
                    .iter()
                    .filter(|one| is_approval(one))
                    .cloned()
                    .chain(others)
                    .collect()
            }
        };
        set_condition_times(&mut merged, &old_conditions, &meta::time(context.now));
        let status = value::child_or_insert(object, "status");
        if merged.is_empty() {
            value::remove(status, "conditions");
        } else {
            value::set(status, "conditions", merged);
        }
    }

    fn validate(&self, object: &Value) -> Errors {
        let mut errors = Errors::new();
        validate_spec(&mut errors, &Field::root(object).child("spec"));
        validate_conditions(&mut errors, &Field::root(object).child("status").child("conditions"));
        errors
    }

    fn validate_status_update(&self, object: &Value, old: &Value) -> Errors {
        self.validate_subresource_update("status", object, old)
    }

    fn validate_subresource_update(
        &self,
        subresource: &str,
        object: &Value,
        old: &Value,
    ) -> Errors {
        let mut errors = Errors::new();
        let (new, old) = (Field::root(object).child("status"), Field::root(old).child("status"));
        validate_conditions(&mut errors, &new.child("conditions"));
        if subresource != "approval" && !old.child("certificate").is_empty() {
            errors.validate_immutable(&new.child("certificate"), &old.child("certificate"));
        }
        for decision in APPROVAL_CONDITIONS.iter().chain(&["Failed"]) {
            let has = |status: &Field<'_>| {
                status
                    .child("conditions")
                    .items()
                    .any(|item| item.child("type").text() == *decision)
            };
            if has(&old) && !has(&new) {
                let detail = format!("updates may not remove a condition of type {decision:?}");
                errors.forbidden(&new.child("conditions").path, &detail);
            }
        }
        errors
    }

    fn validate_name(&self, name: &str, prefix: bool) -> Vec<String> {
        validation::validate_name(names::path_segment, name, prefix)
    }

    fn has_generation(&self) -> bool {
        false
    }
}

fn conditions(object: &Value) -> Vec<Value> {
    object["status"]["conditions"].as_array().cloned().unwrap_or_default()
}

/// Sets the status and the times of new conditions.
fn set_condition_times(conditions: &mut [Value], old: &[Value], now: &str) {
    for condition in conditions {
        value::set_default(condition, "status", "True");
        if value::is_unset(condition, "lastUpdateTime") {
            value::set(condition, "lastUpdateTime", now);
        }
        let kind = value::text(condition, "type").to_owned();
        let before = old.iter().find(|one| value::text(one, "type") == kind);
        let same = before.filter(|one| one["status"] == condition["status"]);
        if value::is_unset(condition, "lastTransitionTime") {
            let since = same.and_then(|one| one["lastTransitionTime"].as_str()).unwrap_or(now);
            value::set(condition, "lastTransitionTime", since);
        }
    }
}

fn validate_spec(errors: &mut Errors, spec: &Field<'_>) {
    let usages = spec.child("usages");
    if usages.is_empty() {
        errors.required(&usages.path, "");
    }
    let mut seen = Vec::new();
    for usage in usages.items() {
        errors.validate_enum(&usage, USAGES);
        if seen.contains(&usage.text()) {
            errors.push(kontiki_api::field::Error::duplicate(&usage.path, usage.text()));
        }
        seen.push(usage.text());
    }
    let request = spec.child("request");
    let pem = STANDARD.decode(request.text()).unwrap_or_default();
    let pem = String::from_utf8_lossy(&pem);
    if !pem.contains("-----BEGIN CERTIFICATE REQUEST-----") {
        let detail = "PEM block type must be CERTIFICATE REQUEST";
        errors.invalid(&request.path, request.text(), detail);
    }
    validate_signer_name(errors, &spec.child("signerName"));
    let seconds = spec.child("expirationSeconds");
    if seconds.number().is_some_and(|seconds| seconds < LIFETIME_SECONDS_MIN) {
        let detail = "may not specify a duration less than 600 seconds (10 minutes)";
        errors.invalid(&seconds.path, seconds.value.clone(), detail);
    }
}

fn validate_signer_name(errors: &mut Errors, name: &Field<'_>) {
    let text = name.text();
    if text.is_empty() {
        return errors.required(&name.path, "");
    }
    let Some((domain, path)) = text.split_once('/') else {
        let detail =
            "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return errors.invalid(&name.path, text, detail);
    };
    let messages = names::dns1123_subdomain(domain);
    errors.invalid_each(&name.path, text, messages);
    if !domain.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        errors.invalid(&name.path, domain, detail);
    }
    errors.invalid_each(&name.path, text, names::dns1123_subdomain(path));
}

fn validate_conditions(errors: &mut Errors, conditions: &Field<'_>) {
    let mut seen = Vec::new();
    let mut decided = None;
    for condition in conditions.items() {
        let (kind, status) = (condition.child("type"), condition.child("status"));
        if kind.is_empty() {
            errors.required(&kind.path, "");
        }
        if ["Approved", "Denied", "Failed"].contains(&kind.text()) && status.text() != "True" {
            errors.push(kontiki_api::field::Error::not_supported(
                &status.path,
                status.text(),
                &["True"],
            ));
        } else {
            errors.validate_required_enum(&status, &["False", "True", "Unknown"]);
        }
        if APPROVAL_CONDITIONS.contains(&kind.text()) {
            match decided {
                Some(other) if other != kind.text() => {
                    let detail =
                        format!("{} and {other} conditions are mutually exclusive", kind.text());
                    errors.invalid(&kind.path, kind.text(), &detail);
                }
                _ => decided = Some(kind.text()),
            }
        }
        if seen.contains(&kind.text()) {
            errors.push(kontiki_api::field::Error::duplicate(&kind.path, kind.text()));
        }
        seen.push(kind.text());
    }
}
