//! Keeps pod templates as an older release stored them.
//!
//! Releases up to schema epoch 1 stored zero values that upstream leaves out, and left out fields
//! that upstream always writes. Their Deployment controller compares the templates of Deployments
//! and ReplicaSets literally, and may lead while both releases run. A template that they wrote
//! therefore keeps its form until its meaning changes; otherwise a rollout would start.

use kontiki_json::{Value, json};

use super::{GroupVersionKind, conform_stored};

/// Whether the Deployment controller compares the templates of this kind.
fn is_affected(expected: GroupVersionKind<'_>) -> bool {
    expected.group == "apps" && matches!(expected.kind, "Deployment" | "ReplicaSet")
}

/// The stored template, if it must keep its form.
pub fn stored_template(expected: GroupVersionKind<'_>, object: &Value) -> Option<Value> {
    if is_affected(expected) { object.pointer("/spec/template").cloned() } else { None }
}

/// Restores the old template of an updated object if both mean the same.
pub fn restore_stored_template(
    expected: GroupVersionKind<'_>,
    new: &mut Value,
    old: &Value,
    set_defaults: impl FnOnce(&mut Value),
) {
    if !is_affected(expected) {
        return;
    }
    let Some(stored) = old.pointer("/spec/template") else { return };
    let Some(template) = new.pointer_mut("/spec/template") else { return };
    if stored == template {
        return;
    }
    let object_of_template = json!({"spec": {"template": stored}});
    let Ok(mut conformed) = conform_stored(expected, object_of_template) else { return };
    set_defaults(&mut conformed);
    if conformed.pointer("/spec/template") == Some(&*template) {
        *template = stored.clone();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_template_is_kept_until_its_meaning_changes() {
        let expected = GroupVersionKind { group: "apps", version: "v1", kind: "Deployment" };
        let object = |replicas: i64, image: &str| {
            let container = json!({"name": "a", "image": image, "tty": false});
            let spec = json!({"hostNetwork": false, "containers": [container]});
            json!({"metadata": {"name": "a"}, "spec": {"replicas": replicas, "template": {"spec": spec}}})
        };
        let old = object(1, "a:1");
        let updated = |template: Value| {
            let mut new = conform_stored(expected, template).expect("it conforms");
            assert_ne!(new["spec"]["template"], old["spec"]["template"]);
            restore_stored_template(expected, &mut new, &old, |_| {});
            new
        };
        let scaled = updated(object(2, "a:1"));
        assert_eq!(scaled["spec"]["replicas"], 2);
        assert_eq!(scaled["spec"]["template"], old["spec"]["template"]);
        let changed = updated(object(1, "a:2"));
        assert_eq!(changed["spec"]["template"]["spec"].get("hostNetwork"), None);
    }
}
