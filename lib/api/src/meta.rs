//! Metadata of objects that are JSON values, as the API server has them from request to store.
//!
//! Reading an absent field returns an empty value; writing a field creates `metadata` if needed.

use kontiki_json::{Map, Value};

use jiff::Timestamp;

/// A string field of the metadata; empty if absent.
pub fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// `metadata.name`; empty if absent.
pub fn name(object: &Value) -> &str {
    text(object, "name")
}

/// `metadata.namespace`; empty if absent.
pub fn namespace(object: &Value) -> &str {
    text(object, "namespace")
}

/// `metadata.uid`; empty if absent.
pub fn uid(object: &Value) -> &str {
    text(object, "uid")
}

/// `metadata.resourceVersion`; empty if absent.
pub fn resource_version(object: &Value) -> &str {
    text(object, "resourceVersion")
}

/// `metadata.generation`; 0 if absent.
pub fn generation(object: &Value) -> i64 {
    object["metadata"]["generation"].as_i64().unwrap_or_default()
}

/// `metadata.labels`.
pub fn labels(object: &Value) -> Option<&Map> {
    object["metadata"]["labels"].as_object()
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    labels(object)?.get(key)?.as_str()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"].as_object()?.get(key)?.as_str()
}

/// Whether deletion was requested.
pub fn is_deleting(object: &Value) -> bool {
    object["metadata"]["deletionTimestamp"].is_string()
}

/// `metadata.finalizers`.
pub fn finalizers(object: &Value) -> Vec<&str> {
    let list = object["metadata"]["finalizers"].as_array();
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The owner reference that has `controller: true`.
pub fn controller_of(object: &Value) -> Option<&Value> {
    let owners = object["metadata"]["ownerReferences"].as_array()?;
    owners.iter().find(|owner| owner["controller"] == Value::Bool(true))
}

/// The metadata, mutable; created if absent.
///
/// # Panics
/// If the value is not a JSON object; decoding rejects others.
pub fn metadata_mut(object: &mut Value) -> &mut Map {
    let object = object.as_object_mut().expect("an API object is a JSON object");
    let metadata = object.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    if !metadata.is_object() {
        *metadata = Value::Object(Map::new());
    }
    metadata.as_object_mut().expect("just made one")
}

/// Writes a field of the metadata; `None` removes it.
pub fn set(object: &mut Value, field: &str, value: Option<Value>) {
    let metadata = metadata_mut(object);
    match value {
        Some(value) => {
            metadata.insert(field.to_owned(), value);
        }
        None => {
            metadata.shift_remove(field);
        }
    }
}

/// Writes `metadata.labels[key]`.
pub fn set_label(object: &mut Value, key: &str, value: &str) {
    set_entry(object, "labels", key, value);
}

/// Writes `metadata.annotations[key]`.
pub fn set_annotation(object: &mut Value, key: &str, value: &str) {
    set_entry(object, "annotations", key, value);
}

fn set_entry(object: &mut Value, field: &str, key: &str, value: &str) {
    let map = metadata_mut(object).entry(field).or_insert_with(|| Value::Object(Map::new()));
    if let Some(map) = map.as_object_mut() {
        map.insert(key, value.into());
    }
}

/// A time as `metav1.Time` writes it: UTC, whole seconds.
pub fn time(at: Timestamp) -> String {
    format!("{at:.0}")
}

/// A time as `metav1.MicroTime` writes it.
pub fn micro_time(at: Timestamp) -> String {
    format!("{at:.6}")
}

/// Parses either form; `None` if it is not a time.
pub fn parse_time(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn times_are_cut_and_padded() {
        for (given, seconds, micros) in [
            ("2026-01-02T03:04:05Z", "2026-01-02T03:04:05Z", "2026-01-02T03:04:05.000000Z"),
            ("0001-01-02T03:04:59.9999999Z", "0001-01-02T03:04:59Z", "0001-01-02T03:04:59.999999Z"),
        ] {
            let at = parse_time(given).unwrap();
            assert_eq!([time(at), micro_time(at)], [seconds, micros]);
        }
    }

    #[test]
    fn metadata_is_read_and_written_in_place() {
        let mut object = json!({"kind": "Pod"});
        assert_eq!((name(&object), generation(&object)), ("", 0));
        set(&mut object, "name", Some("a".into()));
        set_label(&mut object, "app", "web");
        assert_eq!((name(&object), label(&object, "app")), ("a", Some("web")));
        set(&mut object, "name", None);
        assert_eq!(object, json!({"kind": "Pod", "metadata": {"labels": {"app": "web"}}}));
    }

    #[test]
    fn times_have_the_formats_of_metav1() {
        let at: Timestamp = "2026-01-02T03:04:05.678901234Z".parse().expect("a time");
        assert_eq!(time(at), "2026-01-02T03:04:05Z");
        assert_eq!(micro_time(at), "2026-01-02T03:04:05.678901Z");
        assert_eq!(parse_time("2026-01-02T05:04:05+02:00").map(time), Some(time(at)));
    }
}
