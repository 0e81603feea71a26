//! Strategic merge patch: a merge patch that merges lists by key.
//!
//! A patch can contain directives: `$patch` (replace, delete, merge) in maps and list items,
//! `$deleteFromPrimitiveList/FIELD`, `$setElementOrder/FIELD` and `$retainKeys`. The merge keys of
//! lists come from the [`Schema`]. Lists of unknown fields are replaced.

mod order;

use kontiki_json::{Map, Value};

use super::Error;
use crate::schema::{Schema, Semantics, Shape, TypeId};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
const SET_ORDER: &str = "$setElementOrder/";

/// Applies a strategic merge patch to an object of the given type.
pub fn strategic_merge(
    schema: &Schema,
    type_id: TypeId,
    document: &mut Value,
    patch: Value,
) -> Result<(), Error> {
    let (Value::Object(target), Value::Object(patch)) = (document, patch) else {
        return Err(Error::Malformed("a strategic merge patch must be an object".to_owned()));
    };
    let merge = Merge { schema };
    merge.map(target, patch, Some(&Shape::Struct(type_id)))
}

struct Merge<'a> {
    schema: &'a Schema,
}

/// The schema of a field; empty for unknown fields.
#[derive(Clone, Copy, Default)]
struct FieldSchema<'a> {
    shape: Option<&'a Shape>,
    semantics: Option<&'a Semantics>,
}

impl<'a> FieldSchema<'a> {
    fn merges(self) -> bool {
        self.semantics.is_some_and(|semantics| semantics.merge)
    }

    fn replaces(self) -> bool {
        self.semantics.is_some_and(|semantics| semantics.replace)
    }

    fn merge_key(self) -> Option<&'a str> {
        self.semantics.and_then(|semantics| semantics.merge_key.as_deref())
    }

    fn item(self) -> Option<&'a Shape> {
        match self.shape {
            Some(Shape::List(item)) => Some(item),
            _ => None,
        }
    }
}

impl<'a> Merge<'a> {
    fn field(&self, shape: Option<&'a Shape>, key: &str) -> FieldSchema<'a> {
        match shape {
            Some(Shape::Struct(id)) => match self.schema.get(*id).field(key) {
                Some(field) => {
                    FieldSchema { shape: Some(&field.shape), semantics: Some(&field.semantics) }
                }
                None => FieldSchema::default(),
            },
            Some(Shape::Map(value)) => FieldSchema { shape: Some(value), semantics: None },
            _ => FieldSchema::default(),
        }
    }

    /// Merges a patch into a map.
    fn map(&self, target: &mut Map, mut patch: Map, shape: Option<&'a Shape>) -> Result<(), Error> {
        if let Some(directive) = patch.shift_remove(DIRECTIVE) {
            match directive.as_str() {
                Some("replace") => {
                    target.clear();
                    return self.map(target, patch, shape);
                }
                Some("delete") => {
                    target.clear();
                    return Ok(());
                }
                Some("merge") => {}
                _ => return Err(unknown_directive(&directive)),
            }
        }
        retain_keys(target, &mut patch)?;
        let deletions = take_prefixed(&mut patch, DELETE_FROM);
        let orders = take_prefixed(&mut patch, SET_ORDER);
        for (key, values) in deletions {
            delete_from_primitives(target, &key, &values)?;
        }
        let orders: Map = orders.into_iter().collect();
        for (key, order) in &orders {
            // `$setElementOrder` without changes still sorts the existing items.
            let field = self.field(shape, key);
            let is_order_only =
                !patch.contains_key(key) && target.get(key).is_some_and(Value::is_array);
            if is_order_only && field.merges() {
                self.list(target, key, Vec::new(), Some(order), field)?;
            }
        }
        for (key, value) in patch {
            let field = self.field(shape, &key);
            match value {
                Value::Null => {
                    target.shift_remove(&key);
                }
                Value::Object(inner) if field.replaces() => {
                    target.insert(key, Value::Object(inner));
                }
                Value::Object(inner) => self.nested(target, &key, inner, field.shape)?,
                Value::Array(items) => self.list(target, &key, items, orders.get(&key), field)?,
                plain => {
                    target.insert(key, plain);
                }
            }
        }
        Ok(())
    }

    /// Merges a map into the value of a key, which is replaced if it is not a map.
    fn nested(
        &self,
        target: &mut Map,
        key: &str,
        patch: Map,
        shape: Option<&'a Shape>,
    ) -> Result<(), Error> {
        if matches!(shape, Some(Shape::StructOr(_) | Shape::Any)) {
            // Fields of any type have no directives and are merged as JSON.
            let mut merged = target.get(key).cloned().unwrap_or_default();
            super::merge(&mut merged, &Value::Object(patch));
            target.insert(key.to_owned(), merged);
            return Ok(());
        }
        let deleted = patch.get(DIRECTIVE).is_some_and(|directive| directive == "delete");
        let slot = target.entry(key).or_insert_with(|| Value::Object(Map::new()));
        if !slot.is_object() {
            *slot = Value::Object(Map::new());
        }
        let Value::Object(inner) = slot else { unreachable!("just made a map") };
        self.map(inner, patch, shape)?;
        if deleted {
            target.shift_remove(key);
        }
        Ok(())
    }

    /// Merges a list into the value of a key.
    fn list(
        &self,
        target: &mut Map,
        key: &str,
        patch: Vec<Value>,
        order: Option<&Value>,
        field: FieldSchema<'a>,
    ) -> Result<(), Error> {
        if !field.merges() {
            target.insert(key.to_owned(), Value::Array(self.plain_items(patch, field.item())?));
            return Ok(());
        }
        let original = match target.shift_remove(key) {
            Some(Value::Array(items)) => items,
            _ => Vec::new(),
        };
        let order = match order {
            None => None,
            Some(Value::Array(order)) => Some(order.as_slice()),
            Some(_) => {
                let what = "invalid patch format of setElementOrder list";
                return Err(Error::Malformed(what.to_owned()));
            }
        };
        order::validate(&patch, order.unwrap_or_default(), field.merge_key())?;
        let merged = match field.merge_key() {
            Some(merge_key) => self.keyed(original, patch, order, merge_key, field.item(), key)?,
            None => primitives(original, patch, order),
        };
        target.insert(key.to_owned(), Value::Array(merged));
        Ok(())
    }

    /// Merges lists of objects by key.
    fn keyed(
        &self,
        mut original: Vec<Value>,
        patch: Vec<Value>,
        order: Option<&[Value]>,
        merge_key: &str,
        item: Option<&'a Shape>,
        field: &str,
    ) -> Result<Vec<Value>, Error> {
        let size = original.len();
        let (patch, replace) = split_directives(&mut original, patch, merge_key)?;
        if replace {
            return self.plain_items(patch, item);
        }
        let (mut before, survivors) = (original.clone(), original.len());
        let mut patched = Vec::with_capacity(patch.len());
        for entry in patch {
            let Value::Object(entry) = entry else {
                return Err(Error::Malformed(format!("{field}: list items must be objects")));
            };
            let Some(value) = entry.get(merge_key).cloned() else {
                let entry = Value::Object(entry);
                let what = format!("map: {entry} does not contain declared merge key: {merge_key}");
                return Err(Error::Malformed(what));
            };
            let mut key_only = Map::new();
            key_only.insert(merge_key.to_owned(), value.clone());
            patched.push(Value::Object(key_only));
            let found =
                original.iter_mut().find(|existing| existing.get(merge_key) == Some(&value));
            match found {
                Some(Value::Object(existing)) => self.map(existing, entry, item)?,
                _ => {
                    let mut new_item = Map::new();
                    self.map(&mut new_item, entry, item)?;
                    original.push(Value::Object(new_item));
                }
            }
        }
        if order.is_some() {
            // Kubernetes puts new items in the positions of deleted ones, and uses the result as
            // the old order.
            before.extend(original[survivors..].iter().take(size - survivors).cloned());
        }
        let same = |a: &Value, b: &Value| a.get(merge_key) == b.get(merge_key);
        Ok(order::normalize(original, order.unwrap_or(&patched), &before, same))
    }

    /// The items of a list that replaces the original, with directives resolved.
    fn plain_items(&self, items: Vec<Value>, item: Option<&'a Shape>) -> Result<Vec<Value>, Error> {
        let mut plain = Vec::with_capacity(items.len());
        for value in items {
            match value {
                Value::Object(patch) => {
                    let only_directive = patch.len() == 1 && patch.contains_key(DIRECTIVE);
                    let mut new_item = Map::new();
                    self.map(&mut new_item, patch, item)?;
                    if !only_directive {
                        plain.push(Value::Object(new_item));
                    }
                }
                other => plain.push(other),
            }
        }
        Ok(plain)
    }
}

fn unknown_directive(directive: &Value) -> Error {
    let text = directive.as_str().map_or_else(|| directive.to_string(), str::to_owned);
    Error::Malformed(format!("unknown patch type found: {text}"))
}

/// Takes `PREFIXfield` entries out of a patch, as (field, value).
fn take_prefixed(patch: &mut Map, prefix: &str) -> Vec<(String, Value)> {
    let keys: Vec<_> = patch.keys().filter(|key| key.starts_with(prefix)).cloned().collect();
    keys.iter()
        .filter_map(|key| Some((key[prefix.len()..].to_owned(), patch.shift_remove(key)?)))
        .collect()
}

/// Applies `$retainKeys`: all other keys are removed, and the patch must not contain others.
fn retain_keys(target: &mut Map, patch: &mut Map) -> Result<(), Error> {
    let Some(retained) = patch.shift_remove(RETAIN_KEYS) else { return Ok(()) };
    let bad = || Error::Malformed("invalid patch format of retainKeys".to_owned());
    let Value::Array(retained) = retained else { return Err(bad()) };
    let is_retained = |key: &str| retained.iter().any(|name| name == key);
    let has_others = patch
        .iter()
        .any(|(key, value)| !value.is_null() && !key.starts_with('$') && !is_retained(key));
    if has_others {
        return Err(bad());
    }
    target.retain(|key, _| is_retained(key));
    Ok(())
}

fn delete_from_primitives(target: &mut Map, key: &str, values: &Value) -> Result<(), Error> {
    let Value::Array(values) = values else {
        return Err(Error::Malformed(format!("{DELETE_FROM}{key} must be a list")));
    };
    if let Some(Value::Array(items)) = target.get_mut(key) {
        items.retain(|item| !values.contains(item));
    }
    Ok(())
}

/// Removes directives from a patch list. Items with `$patch: delete` are removed from the
/// original; with `$patch: replace` the remaining items replace it.
fn split_directives(
    original: &mut Vec<Value>,
    patch: Vec<Value>,
    merge_key: &str,
) -> Result<(Vec<Value>, bool), Error> {
    let mut rest = Vec::with_capacity(patch.len());
    let mut replace = false;
    for mut item in patch {
        let directive = item.as_object_mut().and_then(|item| item.shift_remove(DIRECTIVE));
        match directive.as_ref().map(Value::as_str) {
            None => rest.push(item),
            Some(Some("delete")) => {
                let Some(key) = item.get(merge_key) else {
                    let what = "delete patch type with no merge key defined";
                    return Err(Error::Malformed(what.to_owned()));
                };
                original.retain(|existing| existing.get(merge_key) != Some(key));
            }
            Some(Some("replace")) => {
                replace = true;
                if item.as_object().is_some_and(|item| !item.is_empty()) {
                    rest.push(item);
                }
            }
            Some(Some("merge")) => {
                let what = "merging lists cannot yet be specified in the patch";
                return Err(Error::Malformed(what.to_owned()));
            }
            Some(_) => return Err(unknown_directive(&directive.unwrap_or_default())),
        }
    }
    Ok((rest, replace))
}

/// The union of two lists of plain values.
fn primitives(original: Vec<Value>, patch: Vec<Value>, order: Option<&[Value]>) -> Vec<Value> {
    let before = original.clone();
    let patched = patch.clone();
    let mut merged: Vec<Value> = Vec::with_capacity(original.len() + patch.len());
    for value in original.into_iter().chain(patch) {
        if !merged.contains(&value) {
            merged.push(value);
        }
    }
    order::normalize(merged, order.unwrap_or(&patched), &before, |a, b| a == b)
}

#[cfg(test)]
mod tests;
