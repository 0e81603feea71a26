//! DaemonSets.

use kontiki_api::{
    field::{Error, Errors},
    meta,
};
use kontiki_json::{Value, json};

use super::{
    field::Field,
    go_struct,
    hooks::{SPEC_AND_STATUS, StrategyHooks},
    pod_template_spec,
    validation::Validate,
    value,
};

/// Counts changes of the template, as former API versions did in a field.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// The strategy of `daemonsets`.
pub(super) static STRATEGY: StrategyHooks = StrategyHooks {
    set_defaults,
    prepare_for_create: |object, _| {
        let nothing = json!({
            "currentNumberScheduled": 0, "desiredNumberScheduled": 0,
            "numberMisscheduled": 0, "numberReady": 0,
        });
        value::set(object, "status", nothing);
        pod_template_spec::drop_disabled_fields(value::child_or_insert(object, "spec"), None);
        let given =
            meta::annotation(object, TEMPLATE_GENERATION).and_then(|text| text.parse().ok());
        set_template_generation(object, given.unwrap_or(1).max(1));
    },
    prepare_for_update: |object, old| {
        pod_template_spec::drop_disabled_fields(
            value::child_or_insert(object, "spec"),
            Some(&old["spec"]),
        );
        let before = meta::annotation(old, TEMPLATE_GENERATION);
        let before: i64 = before.and_then(|text| text.parse().ok()).unwrap_or(1);
        let changed = object["spec"]["template"] != old["spec"]["template"];
        set_template_generation(object, before.saturating_add(i64::from(changed)));
    },
    prepare_for_status_update: |object, old| {
        if let Some(before) = meta::annotation(old, TEMPLATE_GENERATION) {
            meta::set_annotation(object, TEMPLATE_GENERATION, before);
        }
    },
    validate,
    validate_update: pod_template_spec::validate_selector_immutable,
    validate_status_update: |errors, new, old| {
        super::replica_counts::validate_collisions(errors, new, old);
        errors.validate_nonnegative_fields(
            &new.child("status"),
            &[
                "currentNumberScheduled",
                "numberMisscheduled",
                "desiredNumberScheduled",
                "numberReady",
                "observedGeneration",
                "updatedNumberScheduled",
                "numberAvailable",
                "numberUnavailable",
                "collisionCount",
            ],
        );
    },
    warnings: |set, old| {
        let old = old.map(|old: &Value| &old["spec"]["template"]);
        pod_template_spec::template_warnings(&set.child("spec").child("template"), old)
    },
    ..SPEC_AND_STATUS
};

fn set_template_generation(object: &mut Value, generation: i64) {
    meta::set_annotation(object, TEMPLATE_GENERATION, &generation.to_string());
}

fn set_defaults(object: &mut Value) {
    // Kubernetes sets this annotation during conversion, which makes the creator its field manager.
    if meta::annotation(object, TEMPLATE_GENERATION).is_none() {
        set_template_generation(object, 0);
    }
    let spec = value::child_or_insert(object, "spec");
    value::set_default(spec, "revisionHistoryLimit", 10);
    let strategy = value::child_or_insert(spec, "updateStrategy");
    value::set_default(strategy, "type", "RollingUpdate");
    if value::text(strategy, "type") == "RollingUpdate" {
        let rolling = value::child_or_insert(strategy, "rollingUpdate");
        value::set_default(rolling, "maxUnavailable", 1);
        value::set_default(rolling, "maxSurge", 0);
    } else if let Some(rolling) = value::child_mut(strategy, "rollingUpdate") {
        // Upstream's internal type has both fields as values, not pointers, so unset becomes 0.
        value::set_default(rolling, "maxUnavailable", 0);
        value::set_default(rolling, "maxSurge", 0);
    }
    pod_template_spec::set_defaults(spec);
}

fn validate(errors: &mut Errors, daemon_set: &Field<'_>) {
    let spec = daemon_set.child("spec");
    let (selector, template) = (spec.child("selector"), spec.child("template"));
    errors.validate_label_selector_if_set(&selector);
    if let Some(selects_by) = pod_template_spec::parse_selector(&selector) {
        pod_template_spec::validate_selector_matches(errors, &selects_by, &template);
    }
    pod_template_spec::validate_selector_not_empty(errors, &selector, "daemonset");
    pod_template_spec::validate(errors, &template);
    pod_template_spec::validate_restart_policy_always(errors, &template, "DaemonSet");
    errors.validate_nonnegative_fields(&spec, &["minReadySeconds"]);
    let strategy = spec.child("updateStrategy");
    let rolling = strategy.child("rollingUpdate");
    match strategy.child("type").text() {
        "OnDelete" => {}
        "RollingUpdate" if rolling.is_set() => validate_rolling_update(errors, &rolling),
        "RollingUpdate" => errors.required(&rolling.path, ""),
        _ => errors.push(Error::not_supported(
            &strategy.path,
            go_struct::go_value(strategy.value, pod_template_spec::ROLLING_UPDATE_STRATEGY),
            &["RollingUpdate", "OnDelete"],
        )),
    }
    errors.validate_nonnegative_fields(&spec, &["revisionHistoryLimit"]);
}

fn validate_rolling_update(errors: &mut Errors, rolling: &Field<'_>) {
    let (unavailable, surge) = (rolling.child("maxUnavailable"), rolling.child("maxSurge"));
    [&unavailable, &surge].iter().for_each(|field| errors.validate_int_or_percent(field));
    [&unavailable, &surge].iter().for_each(|field| errors.validate_at_most_100_percent(field));
    let some = |field: &Field<'_>| pod_template_spec::int_or_percent_value(field) != 0;
    match (some(&unavailable), some(&surge)) {
        (true, true) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.invalid(&surge.path, surge.value.clone(), detail);
        }
        (false, false) => errors.required(&unavailable.path, "cannot be 0 when maxSurge is 0"),
        _ => {}
    }
}
