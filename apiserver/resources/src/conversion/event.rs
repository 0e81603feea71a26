//! Events: core and `events.k8s.io` have different names for the same fields.

use kontiki_json::Value;

use super::rename_field;

/// Field names in core and in `events.k8s.io`.
const FIELD_NAMES: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

/// Converts core's Event to `events.k8s.io`.
pub(super) fn from_core(event: &mut Value) {
    FIELD_NAMES.iter().for_each(|(core, later)| rename_field(event, core, later));
}

/// Converts an Event of `events.k8s.io` to core's.
pub(super) fn to_core(event: &mut Value) {
    FIELD_NAMES.iter().for_each(|(core, later)| rename_field(event, later, core));
}
