//! The Scale of an object: the number of its replicas, as `/scale` shows it.

use std::collections::BTreeMap;

use kontiki_api::{
    catalogue::{Name, ScalePaths},
    selector::Selector,
    typed,
};
use kontiki_json::{Value, json};

pub(crate) fn scale_of(object: &Value, paths: &ScalePaths) -> Value {
    let metadata = &object["metadata"];
    let count = |path: &[Name]| field_at(object, path).as_i64().unwrap_or(0);
    let mut scale = json!({
    "kind": "Scale",
    "apiVersion": "autoscaling/v1",
    "metadata": {},
    "spec": {"replicas": count(&paths.spec_replicas)},
    "status": {"replicas": count(&paths.status_replicas)},
    });
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(value) = metadata.get(field) {
            scale["metadata"][field] = value.clone();
        }
    }
    let selector = paths.label_selector.as_ref().map(|path| field_at(object, path));
    if let Some(text) = selector.and_then(selector_text) {
        scale["status"]["selector"] = text.into();
    }
    scale
}

/// The Scale for a response: zero replicas are omitted, as the field is optional.
pub(crate) fn without_zero_replicas(mut scale: Value) -> Value {
    if scale["spec"]["replicas"] == 0 {
        scale["spec"] = json!({});
    }
    scale
}

/// The number of replicas that an object asks for.
pub(crate) fn replicas_mut<'a>(object: &'a mut Value, paths: &ScalePaths) -> &'a mut Value {
    paths.spec_replicas.iter().fold(object, |value, name| &mut value[name.as_ref()])
}

fn field_at<'a>(object: &'a Value, path: &[Name]) -> &'a Value {
    const NOTHING: &Value = &Value::Null;
    path.iter().try_fold(object, |value, name| value.get(name.as_ref())).unwrap_or(NOTHING)
}

/// A selector as text, from text, a label selector, or a map of labels.
fn selector_text(selector: &Value) -> Option<String> {
    let map = match selector {
        Value::String(text) => return Some(text.to_string()),
        Value::Object(map) => map,
        _ => return None,
    };
    if map.values().any(Value::is_string) {
        let labels = map
            .iter()
            .filter_map(|(key, value)| Some((key.to_string(), value.as_str()?.to_owned())));
        let labels: BTreeMap<_, String> = labels.collect();
        return Some(Selector::from_map(&labels).to_string());
    }
    let typed = typed::label_selector(selector).ok()?;
    Some(Selector::from_typed(Some(&typed)).ok()?.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selector_text_of_all_forms() {
        let text = |selector: Value| selector_text(&selector);
        assert_eq!(text(json!({"tier": "db", "app": "a"})).as_deref(), Some("app=a,tier=db"));
        assert_eq!(text(json!("app in (a)")).as_deref(), Some("app in (a)"));
        assert_eq!(text(Value::Null), None);
    }
}
