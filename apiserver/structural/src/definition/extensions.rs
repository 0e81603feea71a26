//! Kubernetes' extensions of a schema: list types, map types and rules.

use kontiki_api::field::{Error, Errors, Path};
use kontiki_json::Value;

use super::{list, text};
use crate::validations::{RULES, field_path};

const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const MAP_KEYS: &str = "x-kubernetes-list-map-keys";
const REASONS: &[&str] =
    &["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Validates the extensions of one schema.
pub(super) fn validate(schema: &Value, path: &Path, errors: &mut Errors) {
    let preserves = "x-kubernetes-preserve-unknown-fields";
    if schema[preserves] == false {
        errors.push(Error::invalid(&path.child(preserves), false, "must be true or undefined"));
    }
    validate_type_of(schema, MAP_TYPE, "object", path, errors);
    validate_word(schema, MAP_TYPE, &["atomic", "granular"], path, errors);
    if !validate_type_of(schema, LIST_TYPE, "array", path, errors) && schema[LIST_TYPE] == "set" {
        validate_items_of_set(&schema["items"], path, errors);
    }
    validate_word(schema, LIST_TYPE, &["atomic", "set", "map"], path, errors);
    if !list(schema, MAP_KEYS).is_empty() && schema[LIST_TYPE] != "map" {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        let path = path.child(LIST_TYPE);
        errors.push(match schema[LIST_TYPE].as_str() {
            None => Error::required(&path, detail),
            Some(other) => Error::invalid(&path, other, detail),
        });
    }
    if schema[LIST_TYPE] == "map" {
        validate_map_keys(schema, path, errors);
    }
    validate_nullable_keys(schema, path, errors);
    for (index, rule) in list(schema, RULES).iter().enumerate() {
        validate_rule(rule, schema, &path.child(RULES).index(index), errors);
    }
}

/// Checks the type that an extension requires. Returns whether it is wrong.
fn validate_type_of(
    schema: &Value,
    extension: &str,
    expected: &str,
    path: &Path,
    errors: &mut Errors,
) -> bool {
    let found = text(schema, "type");
    if schema[extension].is_null() || found == expected {
        return false;
    }
    let detail = format!("must be {expected} if {extension} is specified");
    let path = path.child("type");
    errors.push(if found.is_empty() {
        Error::required(&path, detail)
    } else {
        Error::invalid(&path, found, detail)
    });
    true
}

fn validate_word(
    schema: &Value,
    extension: &str,
    known: &[&str],
    path: &Path,
    errors: &mut Errors,
) {
    if let Some(word) = schema[extension].as_str()
        && !known.contains(&word)
    {
        errors.push(Error::not_supported(&path.child(extension), word, known));
    }
}

fn validate_items_of_set(items: &Value, path: &Path, errors: &mut Errors) {
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    let path = path.child("items");
    // Upstream shows the list type in both messages.
    let shown = items[LIST_TYPE].clone();
    let is_other = |extension: &str| !items[extension].is_null() && items[extension] != "atomic";
    match text(items, "type") {
        "array" if is_other(LIST_TYPE) => {
            errors.push(Error::invalid(&path.child(LIST_TYPE), shown, detail));
        }
        "object" if items[MAP_TYPE] != "atomic" => {
            errors.push(Error::invalid(&path.child(MAP_TYPE), shown, detail));
        }
        _ => {}
    }
}

fn validate_map_keys(schema: &Value, path: &Path, errors: &mut Errors) {
    let keys = list(schema, MAP_KEYS);
    let own = path.child(MAP_KEYS);
    if keys.is_empty() {
        let detail = "must not be empty if x-kubernetes-list-type is map";
        errors.push(Error::required(&own, detail));
    }
    let items = &schema["items"];
    let path = path.child("items");
    if items.is_null() {
        let detail = "must have a schema if x-kubernetes-list-type is map";
        errors.push(Error::required(&path, detail));
        return;
    }
    if text(items, "type") != "object" {
        let detail = "must be object if parent array's x-kubernetes-list-type is map";
        errors.push(Error::invalid(&path.child("type"), text(items, "type"), detail));
        return;
    }
    for (index, key) in keys.iter().enumerate() {
        let name = key.as_str().unwrap_or_default();
        match items["properties"].get(name) {
            Some(property) if matches!(text(property, "type"), "array" | "object") => {
                let path = path.child("properties").key(name).child("type");
                let detail =
                    "must be a scalar type if parent array's x-kubernetes-list-type is map";
                errors.push(Error::invalid(&path, text(items, "type"), detail));
            }
            Some(_) => {}
            None => {
                let detail = "entries must all be names of item properties";
                errors.push(Error::invalid(&own, keys, detail));
            }
        }
        if keys[..index].contains(key) {
            errors.push(Error::invalid(&own, keys, "must not contain duplicate entries"));
        }
    }
}

/// Checks that items with an identity are not null, and that their keys always have a value.
fn validate_nullable_keys(schema: &Value, path: &Path, errors: &mut Errors) {
    let items = &schema["items"];
    let list_type = text(schema, LIST_TYPE);
    if !items.is_object() || !matches!(list_type, "set" | "map") {
        return;
    }
    let path = path.child("items");
    if items["nullable"] == true {
        let detail = format!("cannot be nullable when x-kubernetes-list-type is {list_type}");
        errors.push(Error::forbidden(&path.child("nullable"), detail));
    }
    if list_type == "set" {
        return;
    }
    let owner = "this property is in x-kubernetes-list-map-keys, so it";
    for key in list(schema, MAP_KEYS) {
        let name = key.as_str().unwrap_or_default();
        let Some(property) = items["properties"].get(name) else { continue };
        let path = path.child("properties").key(name);
        if property["default"].is_null() && !list(items, "required").contains(key) {
            let detail = format!("{owner} must have a default or be a required property");
            errors.push(Error::required(&path.child("default"), detail));
        }
        if property["nullable"] == true {
            let detail = format!("{owner} cannot be nullable");
            errors.push(Error::forbidden(&path.child("nullable"), detail));
        }
    }
}

/// Checks the texts of a rule; its expressions are checked when all texts are valid.
fn validate_rule(rule: &Value, schema: &Value, path: &Path, errors: &mut Errors) {
    let has_lines = |text: &str| text.trim().contains(['\n', '\r']);
    let (source, message) = (text(rule, "rule"), text(rule, "message"));
    let own = path.child("message");
    if source.trim().is_empty() {
        errors.push(Error::required(&path.child("rule"), "rule is not specified"));
    } else if !message.is_empty() && message.trim().is_empty() {
        errors.push(Error::invalid(&own, message, "must be non-empty if specified"));
    } else if has_lines(message) {
        errors.push(Error::invalid(&own, message, "must not contain line breaks"));
    } else if has_lines(source) && message.is_empty() {
        let detail = "message must be specified if rule contains line breaks";
        errors.push(Error::required(&own, detail));
    }
    let expression = text(rule, "messageExpression");
    if !expression.is_empty() && expression.trim().is_empty() {
        let detail = "messageExpression must be non-empty if specified";
        errors.push(Error::required(&path.child("messageExpression"), detail));
    }
    if let Some(reason) = rule["reason"].as_str()
        && !REASONS.contains(&reason)
    {
        errors.push(Error::not_supported(&path.child("reason"), reason, REASONS));
    }
    let field = text(rule, "fieldPath");
    let path = path.child("fieldPath");
    if !field.is_empty() && field.trim().is_empty() {
        errors.push(Error::invalid(&path, field, "must be non-empty if specified"));
    }
    if field.contains(['\n', '\r']) {
        errors.push(Error::invalid(&path, field, "must not contain line breaks"));
    }
    if field_path(field, schema).is_err() {
        errors.push(Error::invalid(&path, field, "must be a valid path"));
    }
}
