//! Values as upstream's error messages print them: as Go structs.
//!
//! Upstream validates internal types, whose fields have other names than the API's. The error about
//! `{"type": "Rolling"}` shows `{"Type":"Rolling","RollingUpdate":null}`.

use kontiki_json::{Map, Value};

/// The type of a Go field, which says how it is printed when it is not set.
pub(super) enum GoType {
    /// A pointer, map or list: null.
    Optional,
    /// A string: empty.
    Text,
    /// A number: 0.
    Number,
    /// A pointer to a struct, or a list of structs: null.
    Struct(&'static [GoField]),
}

/// A field: its name in Go, its name in the API, and its type.
pub(super) type GoField = (&'static str, &'static str, GoType);

/// Converts a JSON value to the one with Go's field names.
pub(super) fn go_value(value: &Value, fields: &[GoField]) -> Value {
    match value {
        Value::Array(items) => items.iter().map(|item| go_value(item, fields)).collect(),
        Value::Object(_) => {
            fields.iter().map(|field| field_value(value, field)).collect::<Map>().into()
        }
        other => other.clone(),
    }
}

fn field_value(value: &Value, (name, field, go_type): &GoField) -> (String, Value) {
    let found = value.get(field).filter(|found| !found.is_null());
    let shown = match (go_type, found) {
        (GoType::Struct(fields), Some(found)) => go_value(found, fields),
        (_, Some(found)) => found.clone(),
        (GoType::Optional | GoType::Struct(_), None) => Value::Null,
        (GoType::Text, None) => "".into(),
        (GoType::Number, None) => 0.into(),
    };
    ((*name).to_owned(), shown)
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn absent_fields_are_printed_with_zero_values() {
        const INNER: &[GoField] = &[("Count", "count", GoType::Number)];
        const OUTER: &[GoField] = &[
            ("Type", "type", GoType::Text),
            ("Rule", "rule", GoType::Struct(INNER)),
            ("More", "more", GoType::Optional),
        ];
        let seen = |value: Value| go_value(&value, OUTER).to_string();
        assert_eq!(seen(json!({})), r#"{"Type":"","Rule":null,"More":null}"#);
        assert_eq!(
            seen(json!({"more": "x", "rule": {}})),
            r#"{"Type":"","Rule":{"Count":0},"More":"x"}"#
        );
        assert_eq!(seen(json!([])), "[]");
    }
}
