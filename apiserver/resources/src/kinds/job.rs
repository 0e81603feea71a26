//! Jobs.

mod policies;
mod status;
mod update;

use kontiki_api::{
    field::{Error, Errors},
    meta, names,
};
use kontiki_json::Value;

pub(super) use policies::set_pod_failure_policy_defaults as policy_defaults;

use super::{
    field::Field,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    pod_template_spec,
    validation::Validate,
    value,
};

/// The limit for `parallelism` and `maxFailedIndexes` of an indexed Job.
const INDEXED_MAX: i64 = 100_000;
/// Above this many completions, a Job with `backoffLimitPerIndex` has lower limits.
const MANY_COMPLETIONS: i64 = 100_000;
/// Replaces `INDEXED_MAX` when the lower limits of `MANY_COMPLETIONS` apply.
const INDEXED_MAX_OF_MANY: i64 = 10_000;
const MANAGER_BYTES_MAX: usize = 63;
const MANAGER_PATH: &str = r"[A-Za-z0-9/\-._~%!$&'()*+,;=:]+";
/// The labels of a Job's pods; those without a prefix are the former names.
const UID_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];
const NAME_LABELS: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

/// The strategy of `jobs`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| {
        let labels = &object["spec"]["template"]["metadata"]["labels"];
        let has_labels = labels.as_object().is_some_and(|labels| !labels.is_empty());
        generate_selector(object);
        // A name that is not a valid label value is reported in the template, where the server adds
        // it.
        if has_labels || names::label_value(meta::name(object)).is_empty() {
            default_labels_from_template(object);
        }
        pod_template_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
    },
    prepare_for_update: |object, old| {
        default_labels_from_template(object);
        pod_template_spec::drop_disabled_fields(
            value::child_or_insert(object, "spec"),
            Some(&old["spec"]),
        );
    },
    validate,
    validate_update: update::validate,
    validate_status_update: status::validate,
    warnings: |job, old| {
        let old = old.map(|old: &Value| &old["spec"]);
        let mut warnings = pod_template_spec::name_warnings(job, old.is_none());
        warnings.extend(spec_warnings(&job.child("spec"), old));
        warnings
    },
    prepare_for_status_update: |object, _| default_labels_from_template(object),
    dependents: crate::strategy::Dependents::Orphaned,
    ..SPEC_AND_STATUS
};

/// Warnings about the spec of a Job or of a CronJob's template.
pub(super) fn spec_warnings(spec: &Field<'_>, old: Option<&Value>) -> Vec<String> {
    if old == Some(spec.value) {
        return Vec::new();
    }
    let count = |field: &str| spec.child(field).number().unwrap_or_default();
    let mut warnings = Vec::new();
    if spec.child("completionMode").text() == "Indexed"
        && count("completions") > MANY_COMPLETIONS
        && count("parallelism") > INDEXED_MAX_OF_MANY
    {
        warnings.push(format!(
            "{}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism \
             higher than 10^4, Kubernetes might not be able to track completedIndexes when a big \
             number of indexes fail",
            spec.path
        ));
    }
    warnings.extend(pod_template_spec::template_warnings(&spec.child("template"), None));
    warnings
}

fn set_defaults(object: &mut Value) {
    let spec = value::child_or_insert(object, "spec");
    let unset = |spec: &Value, field: &str| spec.get(field).is_none_or(Value::is_null);
    if unset(spec, "completions") && unset(spec, "parallelism") {
        value::set(spec, "completions", 1);
    }
    value::set_default(spec, "parallelism", 1);
    let limit = if unset(spec, "backoffLimitPerIndex") { 6 } else { i64::from(i32::MAX) };
    value::set_default(spec, "backoffLimit", limit);
    value::set_default_if_absent(spec, "completionMode", "NonIndexed");
    value::set_default(spec, "suspend", false);
    value::set_default(spec, "manualSelector", false);
    let replacement =
        if unset(spec, "podFailurePolicy") { "TerminatingOrFailed" } else { "Failed" };
    value::set_default_if_absent(spec, "podReplacementPolicy", replacement);
    policies::set_pod_failure_policy_defaults(spec);
    pod_template_spec::set_defaults(spec);
}

/// The labels of a Job default to those of its template.
fn default_labels_from_template(object: &mut Value) {
    let labels = object["spec"]["template"]["metadata"]["labels"].clone();
    let metadata = value::child_or_insert(object, "metadata");
    if metadata["labels"].as_object().is_none_or(|own| own.is_empty()) && labels.is_object() {
        value::set(metadata, "labels", labels);
    }
}

/// Adds the generated selector and pod labels, unless `manualSelector` is set. Existing values are
/// kept and validated later.
fn generate_selector(object: &mut Value) {
    if object["spec"]["manualSelector"] == true {
        return;
    }
    let (uid, name) = (meta::uid(object).to_owned(), meta::name(object).to_owned());
    let spec = value::child_or_insert(object, "spec");
    let metadata = value::child_or_insert(value::child_or_insert(spec, "template"), "metadata");
    let labels = value::child_or_insert(metadata, "labels");
    for (keys, text) in [(UID_LABELS, &uid), (NAME_LABELS, &name)] {
        keys.iter().for_each(|key| value::set_default(labels, key, text.as_str()));
    }
    sort_labels(labels);
    let selected = value::child_or_insert(value::child_or_insert(spec, "selector"), "matchLabels");
    value::set_default(selected, UID_LABELS[1], uid);
    sort_labels(selected);
}

fn sort_labels(labels: &mut Value) {
    if let Value::Object(labels) = labels {
        labels.sort_keys();
    }
}

fn validate(errors: &mut Errors, job: &Field<'_>) {
    let spec = job.child("spec");
    let (selector, template) = (spec.child("selector"), spec.child("template"));
    if !spec.child("manualSelector").is_true() && selector.is_set() {
        validate_generated_selector(errors, job);
    }
    validate_spec(errors, &spec);
    if selector.is_set() {
        errors.validate_label_selector(&selector);
    } else {
        errors.required(&selector.path, "");
    }
    if let Some(selects_by) = pod_template_spec::parse_selector(&selector) {
        pod_template_spec::validate_selector_matches(errors, &selects_by, &template);
    }
    let completions = spec.child("completions").number().unwrap_or_default();
    if spec.child("completionMode").text() == "Indexed" && completions > 0 {
        // Pod names end in their index.
        let last = format!("{}-{}", meta::name(job.value), completions - 1);
        if !names::dns1123_label(&last).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {last}");
            errors.invalid(
                &job.child("metadata").child("name").path,
                meta::name(job.value),
                &detail,
            );
        }
    }
}

/// The labels and the selector must be the generated ones.
fn validate_generated_selector(errors: &mut Errors, job: &Field<'_>) {
    let labels = job.child("spec").child("template").child("metadata").child("labels");
    let (uid, name) = (meta::uid(job.value), meta::name(job.value));
    let mut expected = kontiki_json::Map::new();
    for (uid_label, name_label) in UID_LABELS.into_iter().zip(NAME_LABELS) {
        for (key, value) in [(uid_label, uid), (name_label, name)] {
            expected.insert(key.to_owned(), value.into());
            let (label, path) = (labels.child(key), labels.path.key(key));
            let detail = format!("must be '{value}'");
            if !label.is_set() {
                errors.required(&path, &detail);
            } else if label.text() != value {
                errors.invalid(&path, labels.value.clone(), &detail);
            }
        }
    }
    let selector = job.child("spec").child("selector");
    if pod_template_spec::parse_selector(&selector)
        .is_some_and(|selector| !selector.matches(&expected))
    {
        let shown = pod_template_spec::selector_value(&selector);
        errors.invalid(&selector.path, shown, "`selector` not auto-generated");
    }
}

/// Validates the spec of a Job or of a CronJob's template.
pub(super) fn validate_spec(errors: &mut Errors, spec: &Field<'_>) {
    errors.validate_nonnegative_fields(
        spec,
        &[
            "parallelism",
            "completions",
            "activeDeadlineSeconds",
            "backoffLimit",
            "ttlSecondsAfterFinished",
            "backoffLimitPerIndex",
            "maxFailedIndexes",
        ],
    );
    if spec.has("maxFailedIndexes") && !spec.has("backoffLimitPerIndex") {
        let path = spec.child("backoffLimitPerIndex").path;
        errors.required(&path, "when maxFailedIndexes is specified");
    }
    validate_managed_by(errors, &spec.child("managedBy"));
    validate_completion_mode(errors, spec);
    policies::validate(errors, spec);
    errors.validate_enum_if_set(
        &spec.child("podReplacementPolicy"),
        policies::allowed_replacement_policies(spec),
    );
    pod_template_spec::validate(errors, &spec.child("template"));
    let restart = spec.child("template").child("spec").child("restartPolicy");
    match restart.text() {
        "" | "Always" => {
            errors.required(&restart.path, "valid values: \"OnFailure\", \"Never\"");
        }
        "OnFailure" if spec.has("podFailurePolicy") => {
            let detail = "only \"Never\" is supported when podFailurePolicy is specified";
            errors.invalid(&restart.path, "OnFailure", detail);
        }
        text => errors.validate_enum_text(&restart.path, text, &["OnFailure", "Never"]),
    }
}

/// Validates `managedBy`: the controller that runs the Job instead of the Job controller.
fn validate_managed_by(errors: &mut Errors, manager: &Field<'_>) {
    if !manager.is_set() {
        return;
    }
    let text = manager.text();
    match text.split_once('/') {
        _ if text.is_empty() => errors.required(&manager.path, ""),
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => {
            errors.invalid_each(&manager.path, domain, names::dns1123_subdomain(domain));
            let known = |c: char| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c);
            if !path.chars().all(known) {
                let detail =
                    format!("Invalid path (regex used for validation is '{MANAGER_PATH}')");
                errors.invalid(&manager.path, path, &detail);
            }
        }
        _ => {
            let detail = "must be a domain-prefixed path (such as \"acme.io/foo\")";
            errors.invalid(&manager.path, text, detail);
        }
    }
    if text.len() > MANAGER_BYTES_MAX {
        errors.push(Error::too_long(&manager.path, MANAGER_BYTES_MAX));
    }
}

fn validate_at_most(errors: &mut Errors, field: &Field<'_>, most: i64, when: &str) {
    if let Some(number) = field.number().filter(|number| *number > most) {
        let detail = format!("must be less than or equal to {most}{when}");
        errors.invalid(&field.path, number, &detail);
    }
}

fn validate_completion_mode(errors: &mut Errors, spec: &Field<'_>) {
    let mode = spec.child("completionMode");
    errors.validate_enum_if_set(&mode, &["NonIndexed", "Indexed"]);
    let [completions, parallelism, limit, failed] =
        ["completions", "parallelism", "backoffLimitPerIndex", "maxFailedIndexes"]
            .map(|field| spec.child(field));
    if mode.text() != "Indexed" {
        for limit in [limit, failed].iter().filter(|_| matches!(mode.text(), "" | "NonIndexed")) {
            if limit.is_set() {
                errors.invalid(
                    &limit.path,
                    limit.value.clone(),
                    "requires indexed completion mode",
                );
            }
        }
        return;
    }
    if !completions.is_set() {
        errors.required(&completions.path, "when completion mode is Indexed");
    }
    validate_at_most(errors, &parallelism, INDEXED_MAX, " when completion mode is Indexed");
    if let (Some(all), Some(max)) = (completions.number(), failed.number())
        && max > all
    {
        errors.invalid(&failed.path, max, "must be less than or equal to completions");
    }
    validate_at_most(errors, &failed, INDEXED_MAX, "");
    if completions.number().is_none_or(|all| all <= MANY_COMPLETIONS) || !limit.is_set() {
        return;
    }
    if !failed.is_set() {
        let detail = format!("must be specified when completions is above {MANY_COMPLETIONS}");
        errors.required(&failed.path, &detail);
    }
    let when = format!(
        " when completions are above {MANY_COMPLETIONS} and used with backoff limit per index"
    );
    validate_at_most(errors, &parallelism, INDEXED_MAX_OF_MANY, &when);
    validate_at_most(errors, &failed, INDEXED_MAX_OF_MANY, &when);
}
