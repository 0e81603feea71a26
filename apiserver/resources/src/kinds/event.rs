//! Events, which are served in two API groups: core and `events.k8s.io`.

use std::time::Duration;

use kontiki_api::{
    field::{Errors, Path},
    names,
};

use super::{
    field::Field,
    hooks::{DEFAULT_HOOKS, StrategyHooks},
    validation::Validate,
};
use crate::strategy::Dependents;

/// Upstream's default of `--event-ttl`.
const TIME_TO_LIVE: Duration = Duration::from_secs(60 * 60);
const WORD_BYTES_MAX: usize = 128;
const NOTE_BYTES_MAX: usize = 1024;

/// The names of fields that differ between the two groups.
struct FieldNames {
    regarding: &'static str,
    reporting_controller: &'static str,
    note: &'static str,
}

const CORE_NAMES: FieldNames = FieldNames {
    regarding: "involvedObject",
    reporting_controller: "reportingComponent",
    note: "message",
};
const EVENTS_V1_NAMES: FieldNames = FieldNames {
    regarding: "regarding",
    reporting_controller: "reportingController",
    note: "note",
};
/// Fields that `events.k8s.io` keeps only for compatibility with core Events, each with its name in
/// error messages.
const DEPRECATED_FIELDS: [(&str, &str); 4] = [
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
    ("deprecatedSource", "source"),
];
const IMMUTABLE_FIELDS: [&str; 9] = [
    "regarding",
    "related",
    "reportingController",
    "reportingInstance",
    "action",
    "reason",
    "type",
    "note",
    "eventTime",
];

/// The strategy of core's `events`.
pub(super) static CORE_EVENTS: StrategyHooks = StrategyHooks {
    validate_name: names::path_segment,
    validate: |errors, event| validate(errors, event, &CORE_NAMES),
    requires_qualified_finalizers: false,
    allow_create_on_update: true,
    time_to_live: Some(TIME_TO_LIVE),
    dependents: Dependents::Ignored,
    ..DEFAULT_HOOKS
};

/// The strategy of `events` in `events.k8s.io`.
pub(super) static EVENTS_V1: StrategyHooks = StrategyHooks {
    validate: validate_events_v1,
    // An Event that was created through the core API may violate this group's rules.
    validate_existing: Some(|_, _| {}),
    validate_update: |errors, new, old| {
        for field in IMMUTABLE_FIELDS {
            errors.validate_same(&new.child(field), &old.child(field));
        }
        for (field, core_name) in DEPRECATED_FIELDS {
            let named = Field { path: Path::new(core_name), ..new.child(field) };
            errors.validate_immutable(&named, &old.child(field));
        }
        if new.child("series").value != old.child("series").value {
            validate_series(errors, &new.child("series"));
        }
    },
    allow_create_on_update: true,
    time_to_live: Some(TIME_TO_LIVE),
    dependents: Dependents::Ignored,
    ..DEFAULT_HOOKS
};

/// Checks an event of either group. As upstream, errors use core's names for most fields.
fn validate(errors: &mut Errors, event: &Field<'_>, fields: &FieldNames) {
    let own = event.child("metadata").child("namespace").text();
    let regarding = event.child(fields.regarding).child("namespace").text();
    let has_event_time = event.has("eventTime");
    let matches = match (has_event_time, regarding) {
        (false, "") => matches!(own, "" | "default"),
        (false, regarding) => regarding == own,
        (true, "") => matches!(own, "default" | "kube-system"),
        (true, _) => true,
    };
    if !matches {
        let path = Path::new("involvedObject").child("namespace");
        errors.invalid(&path, regarding, "does not match event.namespace");
    }
    if !has_event_time {
        return;
    }
    let controller = event.child(fields.reporting_controller);
    if controller.is_empty() {
        errors.required(&controller.path, "");
    }
    errors.validate_format(&controller, names::qualified_name);
    for field in ["reportingInstance", "action", "reason"] {
        errors.require_fields(event, &[field]);
        let field = event.child(field);
        validate_length(errors, &field.path, field.text(), WORD_BYTES_MAX);
    }
    let note = event.child(fields.note).text();
    validate_length(errors, &Path::new("message"), note, NOTE_BYTES_MAX);
}

fn validate_length(errors: &mut Errors, path: &Path, text: &str, max: usize) {
    if text.len() > max {
        errors.invalid(path, "", &format!("can have at most {max} characters"));
    }
}

fn validate_events_v1(errors: &mut Errors, event: &Field<'_>) {
    validate(errors, event, &EVENTS_V1_NAMES);
    validate_series(errors, &event.child("series"));
    if !event.has("eventTime") {
        errors.required(&event.child("eventTime").path, "");
    }
    let kind = event.child("type");
    if !["Normal", "Warning"].contains(&kind.text()) {
        errors.invalid(&kind.path, "", &format!("has invalid value: {}", kind.text()));
    }
    for (name, core_name) in DEPRECATED_FIELDS {
        let field = event.child(name);
        if !field.is_empty() && field.number() != Some(0) {
            errors.invalid(&Path::new(core_name), "", "needs to be unset");
        }
    }
}

fn validate_series(errors: &mut Errors, series: &Field<'_>) {
    if !series.is_set() {
        return;
    }
    let (count, last) = (series.child("count"), series.child("lastObservedTime"));
    if count.number().unwrap_or_default() < 2 {
        errors.invalid(&count.path, "", "should be at least 2");
    }
    if !last.is_set() {
        errors.required(&last.path, "");
    }
}
