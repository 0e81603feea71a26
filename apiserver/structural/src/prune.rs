//! Removing the fields that a schema does not have.

use kontiki_json::Value;

use crate::{
    at::At,
    schema::{Additional, Schema},
};

/// The fields that every object has, whatever its schema says.
const META_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Removes unknown fields from a custom resource, except from its metadata. Returns their paths in
/// order.
pub(crate) fn prune(object: &mut Value, schema: &Schema) -> Vec<String> {
    let mut pruner = Pruner { is_whole_object: true, unknown: Vec::new() };
    pruner.visit(object, Some(schema), &At::ROOT);
    pruner.unknown.sort();
    pruner.unknown
}

/// Removes unknown fields from a part of an object. Returns whether there were any.
pub(crate) fn prune_part(value: &mut Value, schema: &Schema) -> bool {
    let mut pruner = Pruner { is_whole_object: false, unknown: Vec::new() };
    pruner.visit(value, Some(schema), &At::ROOT);
    !pruner.unknown.is_empty()
}

struct Pruner {
    is_whole_object: bool,
    unknown: Vec<String>,
}

impl Pruner {
    /// Prunes a value; without a schema, all its fields are unknown.
    fn visit(&mut self, value: &mut Value, schema: Option<&Schema>, at: &At<'_>) {
        match schema {
            Some(schema) if schema.preserves_unknown_fields => self.keep(value, schema, at),
            schema => self.remove(value, schema, at),
        }
    }

    fn remove(&mut self, value: &mut Value, schema: Option<&Schema>, at: &At<'_>) {
        match value {
            Value::Object(map) => map.retain(|key, value| {
                let inner = at.field(key);
                let is_known = schema.is_some_and(|schema| {
                    self.is_meta_field(key, schema, at) || self.entry(value, schema, key, &inner)
                });
                if !is_known {
                    self.unknown.push(inner.to_string());
                }
                is_known
            }),
            Value::Array(items) => {
                let schema = schema.and_then(|schema| schema.items.as_deref());
                for (index, item) in items.iter_mut().enumerate() {
                    self.visit(item, schema, &at.index(index));
                }
            }
            _ => {}
        }
    }

    /// Keeps unknown fields, and prunes those that have a schema.
    fn keep(&mut self, value: &mut Value, schema: &Schema, at: &At<'_>) {
        match value {
            Value::Object(map) => {
                for (key, value) in map {
                    if !self.is_meta_field(key, schema, at) {
                        self.entry(value, schema, key, &at.field(key));
                    }
                }
            }
            Value::Array(items) => {
                let Some(schema) = schema.items.as_deref() else { return };
                for (index, item) in items.iter_mut().enumerate() {
                    self.keep(item, schema, &at.index(index));
                }
            }
            _ => {}
        }
    }

    fn is_meta_field(&self, key: &str, schema: &Schema, at: &At<'_>) -> bool {
        let has_metadata = schema.is_embedded || (self.is_whole_object && at.is_root());
        has_metadata && META_FIELDS.contains(&key)
    }

    /// Prunes an entry of an object. Returns false if the schema does not have it.
    fn entry(&mut self, value: &mut Value, schema: &Schema, key: &str, at: &At<'_>) -> bool {
        match (schema.property(key), &schema.additional) {
            (Some(own), _) => self.visit(value, Some(own), at),
            (None, Some(Additional::Schema(entry))) => self.visit(value, Some(entry), at),
            (None, Some(Additional::Any(_))) => self.visit(value, None, at),
            (None, None) => return false,
        }
        true
    }
}
