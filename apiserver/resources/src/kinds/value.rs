//! Reading and changing JSON objects, for defaults and `prepare_for_*` hooks.

use kontiki_json::{Map, Value};

/// The object in a field; `None` if there is none.
pub(super) fn child_mut<'a>(value: &'a mut Value, key: &str) -> Option<&'a mut Value> {
    value.get_mut(key).filter(|child| child.is_object())
}

/// The object in a field, inserted if the field is absent or null.
///
/// # Panics
/// If `value` is not an object; decoded objects are.
pub(super) fn child_or_insert<'a>(value: &'a mut Value, key: &str) -> &'a mut Value {
    let map = value.as_object_mut().expect("a decoded object");
    let child = map.entry(key).or_insert_with(|| Value::Object(Map::new()));
    if child.is_null() {
        *child = Value::Object(Map::new());
    }
    child
}

/// The items of the list in a field; none if there is no list.
pub(super) fn items_mut<'a>(value: &'a mut Value, key: &str) -> std::slice::IterMut<'a, Value> {
    match value.get_mut(key) {
        Some(Value::Array(items)) => items.iter_mut(),
        _ => Default::default(),
    }
}

/// Sets a field that is unset. An empty string counts as unset.
pub(super) fn set_default(value: &mut Value, key: &str, to: impl Into<Value>) {
    if is_unset(value, key) {
        set(value, key, to);
    }
}

/// Sets a field that is absent or null. An empty string counts as set: for fields that are pointers
/// in Go.
pub(super) fn set_default_if_absent(value: &mut Value, key: &str, to: impl Into<Value>) {
    if value.get(key).is_none_or(Value::is_null) {
        set(value, key, to);
    }
}

/// Whether a field is absent, null or an empty string.
pub(super) fn is_unset(value: &Value, key: &str) -> bool {
    match value.get(key) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        _ => false,
    }
}

pub(super) fn set(value: &mut Value, key: &str, to: impl Into<Value>) {
    if let Value::Object(map) = value {
        map.insert(key, to.into());
    }
}

pub(super) fn remove(value: &mut Value, key: &str) {
    if let Value::Object(map) = value {
        map.shift_remove(key);
    }
}

/// Copies a field, or removes it if `from` has none.
pub(super) fn copy_field(to: &mut Value, from: &Value, key: &str) {
    match from.get(key) {
        Some(value) => set(to, key, value.clone()),
        None => remove(to, key),
    }
}

/// The string in a field; empty if absent.
pub(super) fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value.get(key).and_then(Value::as_str).unwrap_or_default()
}
