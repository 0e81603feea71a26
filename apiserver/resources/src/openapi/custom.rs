//! Components of custom resources.

use kontiki_api::catalogue::{ApiResource, CustomSchema};
use kontiki_json::{Map, Value, json};

use super::{Spec, schemas};

/// Keywords that version 2 does not have.
const ONLY_V3: [&str; 5] = ["allOf", "anyOf", "not", "nullable", "oneOf"];

/// The name of a custom resource's type: its group reversed, its version and its kind.
pub(super) fn name(row: &ApiResource) -> String {
    let group: Vec<&str> = row.group.rsplit('.').collect();
    format!("{}.{}.{}", group.join("."), row.version, row.kind)
}

/// The schema of a definition as a component.
pub(super) fn component(row: &ApiResource, schema: &CustomSchema, spec: Spec) -> Value {
    let mut component = schema.open_api();
    let is_open = component["x-kubernetes-preserve-unknown-fields"] == true;
    if !component.is_object() || (spec == Spec::V2 && is_open) {
        // With fields of its own, clients would refuse all others.
        component = json!({"type": "object"});
    } else {
        if spec == Spec::V2 {
            visit(&mut component, &convert_to_v2);
        }
        visit(&mut component, &|schema| {
            let is = |extension: &str| schema.get(extension) == Some(&Value::Bool(true));
            let is_open = spec == Spec::V2 && is("x-kubernetes-preserve-unknown-fields");
            if is("x-kubernetes-embedded-resource") && !is_open {
                add_object_fields(schema);
                require(schema, &["kind", "apiVersion"]);
            }
        });
        component.as_object_mut().into_iter().for_each(add_object_fields);
    }
    let kind = schemas::group_version_kind(&row.group, &row.version, &row.kind);
    component["x-kubernetes-group-version-kind"] = json!([kind]);
    component
}

/// Calls a function for a schema and those of all values in it, outer ones first.
fn visit(schema: &mut Value, change: &impl Fn(&mut Map)) {
    let Some(map) = schema.as_object_mut() else { return };
    change(map);
    let properties = map.get_mut("properties").and_then(Value::as_object_mut);
    for property in properties.into_iter().flat_map(Map::values_mut) {
        visit(property, change);
    }
    for inner in ["items", "additionalProperties"] {
        map.get_mut(inner).into_iter().for_each(|inner| visit(inner, change));
    }
}

/// Leaves out what version 2 cannot say, and what clients of it misread.
fn convert_to_v2(schema: &mut Map) {
    let nullable = schema.get("nullable") == Some(&Value::Bool(true));
    let open = schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true));
    schema.retain(|keyword, _| !ONLY_V3.contains(&keyword.as_str()));
    if nullable || open {
        for keyword in ["items", "properties", "required", "type"] {
            schema.shift_remove(keyword);
        }
    }
    // Clients of version 2 take null for a missing value.
    let properties = schema.get("properties").cloned().unwrap_or_default();
    if let Some(required) = schema.get_mut("required").and_then(Value::as_array_mut) {
        let is_nullable = |name: &str| properties[name]["nullable"] == true;
        required.retain(|name| !name.as_str().is_some_and(is_nullable));
    }
    let is_list = schema.get("type").is_some_and(|kind| kind == "array");
    if is_list && !schema.contains_key("items") {
        schema.shift_remove("type");
    }
}

fn add_object_fields(schema: &mut Map) {
    let properties = schema.entry("properties").or_insert_with(|| json!({}));
    properties["apiVersion"] = json!({
        "description": "APIVersion defines which version of its schema the object has.",
        "type": "string",
    });
    properties["kind"] = json!({"description": "The type of the object.", "type": "string"});
    properties["metadata"] = json!({
        "allOf": [{"$ref": format!("{}{}", schemas::REFERENCE, schemas::OBJECT_META)}],
        "description": "Standard object's metadata.",
    });
}

fn require(schema: &mut Map, names: &[&str]) {
    let required = schema.entry("required").or_insert_with(|| json!([]));
    let Some(required) = required.as_array_mut() else { return };
    for name in names {
        if !required.iter().any(|known| known == name) {
            required.push((*name).into());
        }
    }
}
