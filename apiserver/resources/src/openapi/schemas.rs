//! Components: the types' schemas with Kubernetes' extensions.

use std::{collections::BTreeSet, sync::OnceLock};

use kontiki_api::{
    Catalogue,
    catalogue::{ApiResource, GroupVersion},
    schema::{Field, ListType, Presence, Schema, Shape, Type},
};
use kontiki_json::{Map, Value, json};

use super::{Spec, custom, enums};

pub(super) const REFERENCE: &str = "#/components/schemas/";
const LIST_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";
pub(super) const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const SCALE: &str = "io.k8s.api.autoscaling.v1.Scale";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
/// Types that may be JSON values of several types, and so have no `type`.
const UNTYPED: [&str; 4] = [
    "apiextensions.v1.JSON",
    "apiextensions.v1.JSONSchemaPropsOrArray",
    "apiextensions.v1.JSONSchemaPropsOrBool",
    "apiextensions.v1.JSONSchemaPropsOrStringArray",
];
/// Schemas that every path may refer to.
pub(super) const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
pub(super) const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
pub(super) const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";

/// The OpenAPI name of a kind's type.
pub(super) fn name_of(group: &str, version: &str, kind: &str) -> Option<String> {
    let schema = Schema::builtin();
    schema.kind(group, version, kind).map(|id| schema.get(id).name.clone())
}

/// The OpenAPI name of the type of a row.
pub(super) fn name_of_row(row: &ApiResource) -> Option<String> {
    match row.schema {
        Some(_) => Some(custom::name(row)),
        None => name_of(&row.group, &row.version, &row.kind),
    }
}

/// The OpenAPI name of the list of a row's kind.
pub(super) fn list_name_of(row: &ApiResource) -> Option<String> {
    name_of_row(row).map(|name| format!("{name}List"))
}

/// The components that custom resources refer to.
pub(super) fn shared() -> &'static Map {
    static SHARED: OnceLock<Map> = OnceLock::new();
    SHARED.get_or_init(|| {
        let mut all = kontiki_api::schema::components();
        let mut shared = Map::new();
        let roots = [STATUS, DELETE_OPTIONS, PATCH, LIST_META, OBJECT_META, SCALE];
        let mut pending = roots.map(str::to_owned).to_vec();
        while let Some(name) = pending.pop() {
            if let Some(schema) = all.shift_remove(&name) {
                collect_references(&schema, &mut pending);
                shared.insert(name, schema);
            }
        }
        shared
    })
}

/// The components that the resources of a group and version (or all) need, by name.
pub(super) fn reachable(
    components: &Map,
    catalogue: &Catalogue,
    only: Option<&GroupVersion>,
    spec: Spec,
) -> Map {
    let mut found: Map = Map::new();
    let mut pending: Vec<String> =
        [STATUS, DELETE_OPTIONS, PATCH, LIST_META].map(str::to_owned).to_vec();
    let rows = catalogue
        .resources()
        .iter()
        .filter(|row| only.is_none_or(|only| *only == row.group_version()));
    for row in rows {
        if let Some(name) = name_of_row(row) {
            if let Some(schema) = &row.schema {
                found.insert(name.clone(), custom::component(row, schema, spec));
                pending.push(OBJECT_META.to_owned());
            }
            if row.supports(None, "list") {
                found.insert(format!("{name}List"), list_schema(row, &name));
            }
            pending.push(name);
        }
        for subresource in &row.subresources {
            let at = subresource.group_version.clone().unwrap_or_else(|| row.group_version());
            pending.extend(name_of(&at.group, &at.version, &subresource.kind));
        }
    }
    while let Some(name) = pending.pop() {
        if found.contains_key(&name) {
            continue;
        }
        let Some(schema) = components.get(&name) else { continue };
        collect_references(schema, &mut pending);
        found.insert(name.clone(), component(&name, schema));
    }
    found.sort_keys();
    found
}

fn collect_references(schema: &Value, found: &mut Vec<String>) {
    match schema {
        Value::Object(map) => {
            if let Some(name) = map.get("$ref").and_then(Value::as_str) {
                found.extend(name.strip_prefix(REFERENCE).map(str::to_owned));
            }
            map.values().for_each(|value| collect_references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| collect_references(value, found)),
        _ => {}
    }
}

/// Adds the extensions to a component.
fn component(name: &str, schema: &Value) -> Value {
    let mut schema = schema.clone();
    match name {
        QUANTITY => {
            schema = json!({
            "description": schema["description"],
            "oneOf": [{"type": "string"}, {"type": "number"}],
            });
        }
        INT_OR_STRING => {
            schema = json!({
            "description": schema["description"],
            "format": "int-or-string",
            "oneOf": [{"type": "integer"}, {"type": "string"}],
            });
        }
        _ => {}
    }
    if UNTYPED.iter().any(|untyped| name.ends_with(untyped)) {
        schema = json!({"description": schema["description"]});
    }
    let graph = Schema::builtin();
    if let Some(id) = graph.named(name) {
        let known = graph.get(id);
        let required = take_optional(&mut schema, known);
        for field in &known.fields {
            if let Some(property) = schema["properties"].get_mut(&field.name) {
                let default = required.contains(&field.name)
                    || (field.presence == Presence::Always && field.name != "metadata");
                add_extensions(property, field, default);
                set_enum(property, enums::values(name, &field.name));
            }
        }
        if known.atomic {
            schema["x-kubernetes-map-type"] = "atomic".into();
        }
    }
    let kinds = kinds_of(name);
    if !kinds.is_empty() {
        schema["x-kubernetes-group-version-kind"] = kinds.into();
    }
    schema
}

/// Removes fields from `required` that the Rust structs require but the API does not. Returns their
/// names.
fn take_optional(schema: &mut Value, known: &Type) -> Vec<String> {
    let Some(required) = schema.get_mut("required").and_then(Value::as_array_mut) else {
        return Vec::new();
    };
    let is_optional = |name: &Value| {
        let field = name.as_str().and_then(|name| known.field(name));
        name == "metadata" || field.is_some_and(|field| field.presence == Presence::OmitEmpty)
    };
    let (taken, rest): (Vec<Value>, Vec<Value>) =
        std::mem::take(required).into_iter().partition(is_optional);
    *required = rest;
    if required.is_empty() {
        schema.as_object_mut().map(|schema| schema.shift_remove("required"));
    }
    taken.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Adds an enum to a property or its items.
fn set_enum(property: &mut Value, values: Option<Vec<&str>>) {
    let Some(values) = values else { return };
    let target = if property["type"] == "array" { &mut property["items"] } else { property };
    target["enum"] = values.into();
}

fn kinds_of(name: &str) -> Vec<Value> {
    let graph = Schema::builtin();
    let Some(id) = graph.named(name) else { return Vec::new() };
    let mut kinds: BTreeSet<(&str, &str, &str)> = BTreeSet::new();
    for (group, version, kind, known) in graph.kinds() {
        if known == id {
            kinds.insert((group, version, kind));
        }
    }
    kinds
        .into_iter()
        .map(|(group, version, kind)| group_version_kind(group, version, kind))
        .collect()
}

/// The value of `x-kubernetes-group-version-kind`.
pub(super) fn group_version_kind(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "kind": kind, "version": version})
}

/// Adds merge extensions and the default to a property. No other keys may be next to a `$ref`,
/// hence `allOf`.
fn add_extensions(property: &mut Value, field: &Field, default: bool) {
    let Some(map) = property.as_object_mut() else { return };
    if let Some(reference) = map.shift_remove("$ref") {
        map.insert("allOf", json!([{ "$ref": reference }]));
    }
    let zero = match field.shape {
        Shape::Struct(_) => Some(json!({})),
        Shape::Text => Some(json!("")),
        Shape::Int32 | Shape::Int64 | Shape::Float => Some(json!(0)),
        Shape::Bool => Some(json!(false)),
        _ => None,
    };
    if let Some(zero) = zero.filter(|_| default) {
        map.insert("default", zero);
    }
    let semantics = &field.semantics;
    if let Some(list_type) = semantics.list_type {
        let word = match list_type {
            ListType::Atomic => "atomic",
            ListType::Set => "set",
            ListType::Map => "map",
        };
        map.insert("x-kubernetes-list-type", word.into());
    }
    if !semantics.map_keys.is_empty() {
        map.insert("x-kubernetes-list-map-keys", semantics.map_keys.clone().into());
    }
    if semantics.atomic_map || semantics.granular_map {
        let word = if semantics.atomic_map { "atomic" } else { "granular" };
        map.insert("x-kubernetes-map-type", word.into());
    }
    let mut strategy = Vec::new();
    if semantics.replace {
        strategy.push("replace");
    }
    if semantics.merge {
        strategy.push("merge");
    }
    if semantics.retain_keys {
        strategy.push("retainKeys");
    }
    if !strategy.is_empty() {
        map.insert("x-kubernetes-patch-strategy", strategy.join(",").into());
    }
    if let Some(key) = &semantics.merge_key {
        map.insert("x-kubernetes-patch-merge-key", key.as_str().into());
    }
}

fn list_schema(row: &ApiResource, item: &str) -> Value {
    json!({
    "description": format!("{} is a list of {}.", row.list_kind, row.resource),
    "type": "object",
    "required": ["items"],
    "properties": {
    "apiVersion": {"type": "string", "description": "APIVersion defines the versioned schema of this representation of an object."},
    "items": {"type": "array", "description": format!("List of {}.", row.resource), "items": {"$ref": format!("{REFERENCE}{item}")}},
    "kind": {"type": "string", "description": "Kind is a string value representing the REST resource this object represents."},
    "metadata": {"allOf": [{"$ref": format!("{REFERENCE}{LIST_META}")}], "default": {}, "description": "Standard list metadata."},
    },
    "x-kubernetes-group-version-kind": [group_version_kind(&row.group, &row.version, &row.list_kind)],
    })
}

/// Converts a document to version 2: references to definitions, no `allOf`, no `oneOf`.
pub(super) fn convert_to_v2(value: &mut Value) {
    match value {
        Value::Object(map) => {
            if let Some(inner) = map.shift_remove("allOf") {
                map.insert("$ref", inner[0]["$ref"].clone());
                map.shift_remove("default");
            }
            if map.get("oneOf").is_some_and(Value::is_array) {
                map.shift_remove("oneOf");
                map.insert("type", "string".into());
            }
            if let Some(Value::String(reference)) = map.get_mut("$ref")
                && let Some(name) = reference.strip_prefix(REFERENCE)
            {
                *reference = format!("#/definitions/{name}").into();
            }
            for (key, value) in map {
                match value {
                    // These keys are field names, and one of them is `default`.
                    Value::Object(fields) if key == "properties" => {
                        fields.values_mut().for_each(convert_to_v2);
                    }
                    value => convert_to_v2(value),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(convert_to_v2),
        _ => {}
    }
}
