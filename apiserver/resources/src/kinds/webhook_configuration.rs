//! MutatingWebhookConfigurations and ValidatingWebhookConfigurations.

use kontiki_api::{
    field::{Error, Errors},
    names,
};
use kontiki_json::{Value, json};

use super::{
    admission_policy,
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    match_resources,
    validation::Validate,
    value, webhook_client,
};
use crate::expressions::Scope;

/// Seconds that a webhook may take by default.
const TIMEOUT_DEFAULT: i64 = 10;
/// Versions of `AdmissionReview` that the API server can send.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// The strategy of `mutatingwebhookconfigurations`.
pub(super) static MUTATING: StrategyHooks = StrategyHooks {
    set_defaults: |configuration| {
        set_defaults(configuration);
        for webhook in value::items_mut(configuration, "webhooks") {
            value::set_default_if_absent(webhook, "reinvocationPolicy", "Never");
        }
    },
    validate: |errors, configuration| validate(errors, configuration, true),
    ..CONFIGURATIONS
};

/// The strategy of `validatingwebhookconfigurations`.
pub(super) static VALIDATING: StrategyHooks = StrategyHooks {
    set_defaults,
    validate: |errors, configuration| validate(errors, configuration, false),
    ..CONFIGURATIONS
};

const CONFIGURATIONS: StrategyHooks = StrategyHooks {
    warnings: |configuration, _| admission_policy::warnings(configuration),
    has_generation: true,
    allow_unconditional_update: false,
    ..DEFAULT_HOOKS
};

fn set_defaults(configuration: &mut Value) {
    for webhook in value::items_mut(configuration, "webhooks") {
        value::set_default_if_absent(webhook, "failurePolicy", "Fail");
        value::set_default_if_absent(webhook, "matchPolicy", "Equivalent");
        value::set_default_if_absent(webhook, "namespaceSelector", json!({}));
        value::set_default_if_absent(webhook, "objectSelector", json!({}));
        value::set_default_if_absent(webhook, "timeoutSeconds", TIMEOUT_DEFAULT);
        match_resources::set_rule_defaults(webhook, "rules");
        let client = value::child_mut(webhook, "clientConfig");
        if let Some(service) = client.and_then(|client| value::child_mut(client, "service")) {
            value::set_default_if_absent(service, "port", webhook_client::PORT_DEFAULT);
        }
    }
}

fn validate(errors: &mut Errors, configuration: &Field<'_>, mutates: bool) {
    let scope = Scope::new(false).with_authorizer();
    let mut seen = Vec::new();
    for webhook in configuration.child("webhooks").items() {
        validate_webhook(errors, &webhook, mutates);
        admission_policy::validate_conditions(errors, &webhook.child("matchConditions"), &scope);
        validate_review_versions(errors, &webhook.child("admissionReviewVersions"));
        let name = webhook.child("name");
        if !name.is_empty() && seen.contains(&name.text()) {
            errors.push(Error::duplicate(&name.path, name.text()));
        }
        seen.push(name.text());
    }
}

fn validate_webhook(errors: &mut Errors, webhook: &Field<'_>, mutates: bool) {
    validate_name(errors, &webhook.child("name"));
    for rule in webhook.child("rules").items() {
        match_resources::validate_rule(errors, &rule);
    }
    errors.validate_enum_if_set(&webhook.child("failurePolicy"), &["Fail", "Ignore"]);
    errors.validate_enum_if_set(&webhook.child("matchPolicy"), &["Equivalent", "Exact"]);
    let side_effects = webhook.child("sideEffects");
    if side_effects.is_set() {
        errors.validate_enum(&side_effects, &["None", "NoneOnDryRun"]);
    } else {
        errors.required(&side_effects.path, "must specify one of None, NoneOnDryRun");
    }
    let timeout = webhook.child("timeoutSeconds");
    if let Some(seconds) = timeout.number().filter(|seconds| !(1..=30).contains(seconds)) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.invalid(&timeout.path, seconds, detail);
    }
    for selector in ["namespaceSelector", "objectSelector"] {
        errors.validate_label_selector_if_set(&webhook.child(selector));
    }
    if mutates {
        errors.validate_enum_if_set(&webhook.child("reinvocationPolicy"), &["IfNeeded", "Never"]);
    }
    webhook_client::validate(errors, &webhook.child("clientConfig"));
}

/// The name must be a domain of three labels or more.
fn validate_name(errors: &mut Errors, name: &Field<'_>) {
    let text = name.text();
    if text.is_empty() {
        return errors.required(&name.path, "");
    }
    let wrong = names::dns1123_subdomain(text);
    if !wrong.is_empty() {
        errors.invalid(&name.path, text, &wrong.join(","));
    } else if text.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        errors.invalid(&name.path, text, detail);
    }
}

fn validate_review_versions(errors: &mut Errors, versions: &Field<'_>) {
    if versions.is_empty() {
        let detail = format!("must specify one of {}", REVIEW_VERSIONS.join(", "));
        return errors.required(&versions.path, &detail);
    }
    let mut seen = Vec::new();
    for version in versions.items() {
        if seen.contains(&version.text()) {
            errors.invalid(&version.path, version.text(), "duplicate version");
            continue;
        }
        seen.push(version.text());
        errors.validate_format(&version, names::dns1035_label);
    }
    if !seen.iter().any(|version| REVIEW_VERSIONS.contains(version)) {
        let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
        errors.invalid(&versions.path, versions.value.clone(), &detail);
    }
}
