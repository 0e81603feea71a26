//! Recognizes the accepted differences, which `docs/dev/comparing.md` lists with their reasons.

use super::{
    difference::Difference,
    step::{Step, Twist, Verb},
};
use crate::server::Request;

/// For each kind, the location prefixes of its documented differences.
const BY_KIND: &[(&str, &[&str])] = &[
    ("CSINode", &["code 200 instead of 422 spec.drivers"]),
    ("EndpointSlice", &["stored .metadata.generation", "answered .metadata.generation"]),
    ("Event", &["code 409 instead of", "stored .metadata", "answered .metadata"]),
    (
        "HorizontalPodAutoscaler",
        &[
            "answered .metadata.annotations.autoscaling.alpha",
            "code 422 instead of 200 spec.maxReplicas",
            "stored .metadata.managedFields.fieldsV1.f:metadata",
            "stored .status.currentMetrics",
        ],
    ),
    ("Job", &["stored .metadata.managedFields.fieldsV1.f:metadata"]),
    ("Node", &["code 200 instead of 422 metadata.nodeSwapStatus"]),
    ("ResourceSlice", &["stored .metadata.generation"]),
    ("RuntimeClass", &["stored .overhead.podFixed", "answered .overhead.podFixed"]),
    ("Widget", &["stored .metadata.managedFields.fieldsV1.f:status"]),
];

/// A difference, with the step and request that caused it.
pub(super) struct Case<'a> {
    pub(super) kind: &'a str,
    pub(super) step: &'a Step,
    pub(super) request: &'a Request,
    pub(super) difference: &'a Difference,
    /// Whether both servers have refused the request.
    pub(super) are_refusals: bool,
    /// Whether the writes so far have used several versions of the kind.
    pub(super) mixes_versions: bool,
    /// Whether the judged server has changed the stored object.
    pub(super) is_written: bool,
}

impl Case<'_> {
    pub(super) fn is_listed(&self) -> bool {
        let Case { kind, step, are_refusals, .. } = *self;
        let Difference { place, reference, .. } = self.difference;
        let has = |twist| step.twist == Some(twist);
        let of_managers = place.contains(".metadata.managedFields");
        let of_deletion = step.verb == Verb::Delete && place.starts_with("answered ");
        let of_versions = of_managers || place.ends_with(".generation");
        let checks_presence = ["ConfigMap", "Secret", "ResourceClaimTemplate", "ResourceSlice"];
        let is_lenient = checks_presence.contains(&kind) && place.starts_with("code 20");
        let is_lossy = ["Event", "HorizontalPodAutoscaler"].contains(&kind)
            || (kind == "Widget" && of_managers);
        let is_strategic = self.request.content_type.contains("strategic");
        let has_loose_keys = kind == "ServiceAccount"
            && (place.contains(".secrets") || place.starts_with("code 400"));
        let applies_ignored_status = self.request.content_type.contains("apply")
            && step.subresource.is_empty()
            && !self.request.body["status"].is_null();
        let has_only_new_time =
            place.ends_with(".managedFields.time") && reference == r#""<now>""# && !self.is_written;
        let reasons = [
            (are_refusals || place.starts_with("code 409")) && has(Twist::OtherUid),
            is_lossy && self.mixes_versions,
            is_strategic
                && (has_loose_keys
                    || (place.ends_with(".ports")
                        && self.request.body.to_string().contains("$patch"))),
            place.ends_with(".generation")
                && self.request.body.to_string().contains(r#""caBundle":"""#),
            reference.starts_with("500 ") && (are_refusals || !has(Twist::OldVersion)),
            place.ends_with(".managedFields") && reference == "null" && !has(Twist::NoManagers),
            of_managers && step.subresource == "scale" && step.edits.is_empty(),
            (of_versions || is_lenient) && self.has_empty_collection(),
            has_only_new_time && applies_ignored_status,
            of_deletion && (place.ends_with(".finalizers") || has(Twist::DryRun)),
            step.subresource == "scale" && place.contains("instead of 415"),
            kind == "Service" && step.subresource == "status" && place.starts_with("code 404"),
        ];
        let by_kind = BY_KIND.iter().filter(|(listed, _)| *listed == kind);
        reasons.contains(&true)
            || by_kind.flat_map(|(_, starts)| *starts).any(|start| place.starts_with(start))
    }

    /// Returns whether the request leaves a list or a map empty, which Go does not always treat as
    /// absent.
    fn has_empty_collection(&self) -> bool {
        let body = self.request.body.to_string();
        let mut values = self.step.edits.iter().filter_map(|edit| edit.value.as_ref());
        body.contains("[]")
            || body.contains("$patch")
            || values.any(|value| value.to_string().contains("{}"))
    }
}
