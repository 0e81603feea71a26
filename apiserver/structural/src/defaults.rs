//! Nulls and defaults.

use kontiki_json::Value;

use crate::schema::{Additional, Schema, Type};

/// Removes nulls from non-nullable fields. A null is kept if the field has a default, which
/// replaces it later.
pub fn drop_nulls(value: &mut Value, schema: &Schema) {
    let is_dropped = |value: &Value, schema: &Schema| {
        value.is_null() && !schema.nullable && schema.default.is_none()
    };
    match value {
        Value::Object(map) => map.retain(|key, value| {
            let Some(schema) = schema.entry(key) else { return true };
            if is_dropped(value, schema) {
                return false;
            }
            drop_nulls(value, schema);
            true
        }),
        Value::Array(items) => {
            if let Some(schema) = &schema.items {
                items.iter_mut().for_each(|item| drop_nulls(item, schema));
            }
        }
        _ => {}
    }
}

/// Puts back the nulls of required fields without a type, which `normalized` has lost since it was
/// `original`. Kubernetes validates the patch of a webhook before it drops nulls, and such a null is
/// valid. Tekton's webhook satisfies its schema in this way.
pub fn restore_required_nulls(normalized: &mut Value, original: &Value, schema: &Schema) {
    match (normalized, original) {
        (Value::Object(map), Value::Object(original)) => {
            for (name, value) in map.iter_mut() {
                if let (Some(original), Some(schema)) = (original.get(name), schema.entry(name)) {
                    restore_required_nulls(value, original, schema);
                }
            }
            for name in schema.rules.iter().flat_map(|rules| &rules.required) {
                let is_untyped = schema.entry(name).is_some_and(|it| it.value_type == Type::Any);
                let was_null = original.get(name).is_some_and(Value::is_null);
                if is_untyped && was_null && !map.contains_key(name) {
                    map.insert((**name).to_owned(), Value::Null);
                }
            }
        }
        (Value::Array(items), Value::Array(original)) => {
            let Some(schema) = &schema.items else { return };
            for (item, original) in items.iter_mut().zip(original) {
                restore_required_nulls(item, original, schema);
            }
        }
        _ => {}
    }
}

/// Sets the defaults of fields that are absent, or null without being nullable.
pub fn set_defaults(value: &mut Value, schema: &Schema) {
    match value {
        Value::Object(map) => {
            for (name, property) in &schema.properties {
                let Some(default) = &property.default else { continue };
                match map.get_mut(name) {
                    Some(value) if value.is_null() && !property.nullable => {
                        *value = (**default).clone();
                    }
                    Some(_) => {}
                    None => {
                        map.insert((**name).to_owned(), (**default).clone());
                    }
                }
            }
            for (key, value) in map {
                if let Some(property) = schema.property(key) {
                    set_defaults(value, property);
                } else if let Some(Additional::Schema(entry)) = &schema.additional {
                    replace_null(value, entry);
                    set_defaults(value, entry);
                }
            }
        }
        Value::Array(items) => {
            let Some(schema) = &schema.items else { return };
            for item in items {
                replace_null(item, schema);
                set_defaults(item, schema);
            }
        }
        _ => {}
    }
}

fn replace_null(value: &mut Value, schema: &Schema) {
    if value.is_null()
        && !schema.nullable
        && let Some(default) = &schema.default
    {
        *value = (**default).clone();
    }
}
