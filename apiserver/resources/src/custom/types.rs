//! The types of a custom kind's fields, by which server-side apply merges objects.

use kontiki_api::schema::{
    Builder, Field, ListType as Merge, Presence, Schema as Types, Semantics, Shape,
};
use kontiki_structural::{Additional, ListType, Schema, Type};

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The types of all served versions: managers may own fields in any of them.
pub(super) fn graph(
    group: &str,
    kind: &str,
    versions: impl Iterator<Item = (String, Schema)>,
) -> Types {
    let mut builder = Builder::default();
    for (version, schema) in versions {
        let name = format!("{group}/{version}.{kind}");
        let fields = fields(&mut builder, &schema, true);
        // An object whose schema has no fields may have any.
        let open = schema.preserves_unknown_fields || schema.properties.is_empty();
        let id = builder.add(&name, fields, false, open);
        builder.add_kind(group, &version, kind, id);
    }
    builder.build()
}

fn fields(builder: &mut Builder, schema: &Schema, is_object: bool) -> Vec<Field> {
    let is_own = |name: &str| !(is_object && ["apiVersion", "kind", "metadata"].contains(&name));
    let declared = schema.properties.iter().filter(|(name, _)| is_own(name));
    let mut fields: Vec<Field> = declared
        .map(|(name, schema)| field(name, shape(builder, schema), semantics(schema)))
        .collect();
    if is_object {
        let text = |name| field(name, Shape::Text, Semantics::default());
        fields.extend([text("apiVersion"), text("kind")]);
        let metadata = builder.add_builtin(OBJECT_META).map_or(Shape::Any, Shape::Struct);
        fields.push(field("metadata", metadata, Semantics::default()));
    }
    fields
}

fn field(name: &str, shape: Shape, semantics: Semantics) -> Field {
    Field { name: name.to_owned(), shape, presence: Presence::IfSet, semantics }
}

fn shape(builder: &mut Builder, schema: &Schema) -> Shape {
    match schema.value_type {
        Type::Any => Shape::Any,
        Type::Boolean => Shape::Bool,
        Type::Integer => Shape::Int64,
        Type::Number => Shape::Float,
        Type::String => Shape::Text,
        Type::IntOrString => Shape::IntOrString,
        Type::Array => {
            let item = schema.items.as_ref().map_or(Shape::Any, |items| shape(builder, items));
            Shape::List(Box::new(item))
        }
        Type::Object => object(builder, schema),
    }
}

fn object(builder: &mut Builder, schema: &Schema) -> Shape {
    if schema.properties.is_empty() && !schema.is_embedded {
        let entry = match &schema.additional {
            Some(Additional::Schema(entry)) => shape(builder, entry),
            _ => Shape::Any,
        };
        return Shape::Map(Box::new(entry));
    }
    let fields = fields(builder, schema, schema.is_embedded);
    let open = schema.preserves_unknown_fields || schema.properties.is_empty();
    Shape::Struct(builder.add("", fields, schema.is_atomic_map, open))
}

fn semantics(schema: &Schema) -> Semantics {
    let mut semantics = Semantics { atomic_map: schema.is_atomic_map, ..Semantics::default() };
    if schema.value_type != Type::Array {
        return semantics;
    }
    semantics.list_type = Some(match &schema.list_type {
        ListType::Atomic => Merge::Atomic,
        ListType::Set => Merge::Set,
        ListType::Map(keys) => {
            semantics.map_keys = keys.iter().map(|key| key.to_string()).collect();
            Merge::Map
        }
    });
    if let Some(items) = &schema.items {
        let default = |key: &String| {
            let value = items.property(key)?.default.as_deref()?;
            Some((key.clone(), value.clone()))
        };
        semantics.key_defaults = semantics.map_keys.iter().filter_map(default).collect();
    }
    semantics
}

#[cfg(test)]
mod tests {
    use kontiki_api::managed_fields::{self, FieldFilter, RequestScope, no_conversion};
    use kontiki_json::{Value, json};

    use super::*;

    fn types() -> Types {
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {
            "ports": {
                "type": "array",
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["port", "protocol"],
                "items": {"type": "object", "properties": {
                    "port": {"type": "integer"},
                    "protocol": {"type": "string", "default": "TCP"},
                }},
            },
            "names": {"type": "array", "x-kubernetes-list-type": "set", "items": {"type": "string"}},
            "steps": {"type": "array", "items": {"type": "string"}},
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "whole": {
                "type": "object",
                "x-kubernetes-map-type": "atomic",
                "properties": {"a": {"type": "string"}},
            },
            "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
        }}}});
        graph("example.com", "Widget", [("v1".to_owned(), Schema::new(&schema))].into_iter())
    }

    #[test]
    fn managers_own_the_fields_that_a_schema_separates() {
        let types = types();
        let scope = RequestScope {
            schema: &types,
            type_id: types.kind("example.com", "v1", "Widget").expect("the kind"),
            api_version: "example.com/v1",
            kind: "Widget",
            subresource: "",
            filter: FieldFilter::Exclude(&[]),
            convert: &no_conversion,
        };
        let mut object = json!({
            "apiVersion": "example.com/v1",
            "kind": "Widget",
            "metadata": {"name": "one", "labels": {"app": "shop"}},
            "spec": {
                "ports": [{"port": 80}],
                "names": ["x"],
                "steps": ["first"],
                "labels": {"l": "1"},
                "whole": {"a": "b"},
                "free": {"inner": {"deep": 1}},
            },
        });
        managed_fields::update(&scope, None, &mut object, "kubectl", jiff::Timestamp::UNIX_EPOCH);
        let owned: &Value = &object["metadata"]["managedFields"][0]["fieldsV1"];
        let expected = json!({
            "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
            "f:spec": {
                ".": {},
                "f:free": {".": {}, "f:inner": {".": {}, "f:deep": {}}},
                "f:labels": {".": {}, "f:l": {}},
                "f:names": {".": {}, "v:\"x\"": {}},
                "f:ports": {".": {}, "k:{\"port\":80,\"protocol\":\"TCP\"}": {".": {}, "f:port": {}}},
                "f:steps": {},
                "f:whole": {},
            },
        });
        assert_eq!(owned, &expected);
    }
}
