//! DeviceClasses, ResourceClaims and ResourceSlices.

use kontiki_api::meta;
use kontiki_json::Value;

use super::{Printer, age_of, column};

/// The state of a claim: `pending`, or `allocated,reserved`.
fn state(claim: &Value) -> String {
    let status = &claim["status"];
    let is_deleted = claim["metadata"]["deletionTimestamp"].is_string();
    let is_allocated = status["allocation"].is_object();
    let is_reserved = status["reservedFor"].as_array().is_some_and(|pods| !pods.is_empty());
    let states = [
        ("deleted", is_deleted),
        ("pending", !is_deleted && !is_allocated),
        ("allocated", is_allocated),
        ("reserved", is_allocated && is_reserved),
    ];
    let names: Vec<&str> =
        states.iter().filter(|(_, applies)| *applies).map(|(name, _)| *name).collect();
    names.join(",")
}

pub(super) const RESOURCE_CLAIM: Printer = Printer {
    columns: &[column("Name"), column("State"), column("Age")],
    cells: |claim, now| vec![meta::name(claim).into(), state(claim).into(), age_of(claim, now)],
};

pub(super) const RESOURCE_SLICE: Printer = Printer {
    columns: &[column("Name"), column("Node"), column("Driver"), column("Pool"), column("Age")],
    cells: |slice, now| {
        let spec = &slice["spec"];
        let text = |value: &Value| value.as_str().unwrap_or_default().into();
        vec![
            meta::name(slice).into(),
            text(&spec["nodeName"]),
            text(&spec["driver"]),
            text(&spec["pool"]["name"]),
            age_of(slice, now),
        ]
    },
};
