//! Validation of Job updates: which fields are mutable.

use kontiki_api::field::{Error, Errors};
use kontiki_json::{Value, json};

use crate::kinds::{
    field::Field,
    pod_template_spec,
    validation::{Validate, to_value},
    value,
};

/// Validates an update of a Job.
pub(super) fn validate(errors: &mut Errors, new: &Field<'_>, old: &Field<'_>) {
    let (spec, before) = (new.child("spec"), old.child("spec"));
    validate_completions_update(errors, &spec, &before);
    pod_template_spec::validate_selector_immutable(errors, new, old);
    let (template, old_template) = (spec.child("template"), before.child("template"));
    if is_template_mutable(old) {
        let allowed = with_mutable_fields(old_template.value, template.value);
        if allowed["spec"] != template.value["spec"] {
            let path = spec.path.child("template.spec");
            errors.push(Error::immutable(&path, template.child("spec").value.clone()));
        }
    } else if old_template.value != template.value {
        errors.push(Error::immutable(&template.path, template.value.clone()));
    }
    let fields = [
        "completionMode",
        "podFailurePolicy",
        "backoffLimitPerIndex",
        "managedBy",
        "successPolicy",
    ];
    for field in fields {
        errors.validate_immutable(&spec.child(field), &before.child(field));
    }
}

/// `completions` of an indexed Job may change together with `parallelism`.
fn validate_completions_update(errors: &mut Errors, spec: &Field<'_>, before: &Field<'_>) {
    let (new, old) = (spec.child("completions"), before.child("completions"));
    if new.value == old.value {
        return;
    }
    let elastic = spec.child("completionMode").text() == "Indexed" && new.is_set() && old.is_set();
    if !elastic {
        return errors.validate_immutable(&new, &old);
    }
    if new.value != spec.child("parallelism").value {
        let detail =
            format!("can only be modified in tandem with {}", spec.child("parallelism").path);
        errors.invalid(&new.path, to_value(new.value), &detail);
    }
}

/// Whether the Job is suspended and has no pods.
fn is_template_mutable(job: &Field<'_>) -> bool {
    let status = job.child("status");
    let is_suspended = status.child("conditions").items().any(|condition| {
        condition.child("type").text() == "Suspended" && condition.child("status").text() == "True"
    });
    job.child("spec").child("suspend").is_true()
        && (!status.has("startTime") || is_suspended)
        && status.child("active").number().unwrap_or_default() == 0
}

/// The template with those fields of `other` that a suspended Job may change: scheduling,
/// resources, labels and annotations.
fn with_mutable_fields(template: &Value, other: &Value) -> Value {
    let mut adapted = template.clone();
    for field in ["annotations", "labels"] {
        value::copy_field(
            value::child_or_insert(&mut adapted, "metadata"),
            &other["metadata"],
            field,
        );
    }
    let (spec, other) = (value::child_or_insert(&mut adapted, "spec"), &other["spec"]);
    for field in ["nodeSelector", "tolerations", "schedulingGates"] {
        value::copy_field(spec, other, field);
    }
    let affinity = value::child_or_insert(spec, "affinity");
    value::copy_field(affinity, &other["affinity"], "nodeAffinity");
    if *affinity == json!({}) && other.get("affinity").is_none() {
        value::remove(spec, "affinity");
    }
    for list in ["initContainers", "containers"] {
        let others = other[list].as_array().map_or(&[][..], Vec::as_slice);
        for (container, other) in value::items_mut(spec, list).zip(others) {
            if container["name"] == other["name"] {
                value::copy_field(container, other, "resources");
            }
        }
    }
    adapted
}
