//! Encodes ControllerRevisions as Go does. Kubernetes compares their data byte for byte with the
//! encoding of the owner's template, and starts a rollout if none matches.

use kontiki_api::meta;
use kontiki_json::{Value, json};
use kontiki_resources::{
    kinds,
    schema::{GroupVersionKind, conform_stored},
};

/// Go escapes these for the sake of HTML. In JSON they occur only within strings.
const ESCAPED: [char; 5] = ['&', '<', '>', '\u{2028}', '\u{2029}'];

pub(super) fn encode(mut revision: Value) -> Vec<u8> {
    // The data of other controllers may be hashed or compared in the order that it has.
    if let Some(data) = canonical_data(&revision) {
        revision["data"] = data;
    }
    let mut text = revision.to_string();
    for character in ESCAPED {
        text = text.replace(character, &format!("\\u{:04x}", u32::from(character)));
    }
    text.into_bytes()
}

/// Returns the data of a built-in workload's revision, with the template as its owner would have it
/// now. Older releases of Kubernetes and Kontiki wrote empty fields that are left out today.
fn canonical_data(revision: &Value) -> Option<Value> {
    let owner = meta::controller_of(revision).filter(|owner| owner["apiVersion"] == "apps/v1")?;
    let kind = owner["kind"].as_str()?;
    let resource = match kind {
        "DaemonSet" => "daemonsets",
        "StatefulSet" => "statefulsets",
        _ => return None,
    };
    let template = revision.pointer("/data/spec/template")?;
    let expected = GroupVersionKind { group: "apps", version: "v1", kind };
    let mut workload = conform_stored(expected, json!({"spec": {"template": template}})).ok()?;
    kinds::strategy("apps", resource).set_defaults(&mut workload);
    let mut template = conform_stored(expected, workload).ok()?["spec"]["template"].take();
    template["$patch"] = json!("replace");
    let mut data = json!({"spec": {"template": template}});
    data.sort_all_objects();
    Some(data)
}
