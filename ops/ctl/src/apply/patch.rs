//! The three-way patch that updates a live object from a file.
//!
//! Like kubectl's it has two parts: changes between the live object and the file, and deletions between
//! the last applied file and the new one. Fields of others are not touched. Lists with a merge key are
//! compared item by item. For unions the patch lists the remaining fields (`$retainKeys`).

use std::cmp::Reverse;

use kontiki_api::schema::{Field, Schema, Semantics, Shape, TypeId};
use kontiki_json::{Map, Value, json};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ORDER: &str = "$setElementOrder/";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";

/// A strategic merge patch for a known kind, a plain merge patch (RFC 7396) otherwise.
pub(super) fn three_way(
    schema: &Schema,
    kind: Option<TypeId>,
    original: &Value,
    modified: &Value,
    live: &Value,
) -> Value {
    let shape = kind.map(Shape::Struct);
    let empty = Map::new();
    let map = |value: &'_ Value| value.as_object().cloned().unwrap_or_else(|| empty.clone());
    let modified = map(modified);
    let differ = |part| Differ { schema, part };
    let deletions = differ(Part::Deletions).map(shape.as_ref(), false, &map(original), &modified);
    let changes = differ(Part::Changes).map(shape.as_ref(), false, &map(live), &modified);
    let mut patch = deletions;
    merge(schema, shape.as_ref(), &mut patch, changes);
    Value::Object(patch)
}

/// Which part of the patch to compute.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Changes,
    Deletions,
}

struct Differ<'a> {
    schema: &'a Schema,
    part: Part,
}

impl Differ<'_> {
    /// The patch between two maps; with `retain`, it lists the remaining keys.
    fn map(&self, shape: Option<&Shape>, retain: bool, from: &Map, to: &Map) -> Map {
        let mut patch = Map::new();
        for (name, modified) in to {
            let (shape, semantics) = field(self.schema, shape, name);
            match (from.get(name), modified) {
                (None | Some(Value::Null), Value::Null) => {}
                (Some(Value::Object(current)), Value::Object(modified))
                    if !semantics.is_some_and(|semantics| semantics.replace) =>
                {
                    let retain = semantics.is_some_and(|semantics| semantics.retain_keys);
                    let inner = self.map(shape, retain, current, modified);
                    if !inner.is_empty() {
                        patch.insert(name.clone(), Value::Object(inner));
                    }
                }
                (Some(Value::Array(current)), Value::Array(modified))
                    if semantics.is_some_and(|semantics| semantics.merge) =>
                {
                    self.list(&mut patch, name, (shape, semantics), current, modified);
                }
                (current, modified) if self.part == Part::Changes && current != Some(modified) => {
                    patch.insert(name.clone(), modified.clone());
                }
                _ => {}
            }
        }
        let gone = || from.iter().filter(|(name, _)| !to.contains_key(name));
        if self.part == Part::Deletions {
            patch.extend(gone().map(|(name, _)| (name.clone(), Value::Null)));
        }
        if retain && (!patch.is_empty() || gone().any(|(_, value)| !value.is_null())) {
            let mut kept: Vec<_> =
                to.iter().filter(|(_, value)| !value.is_null()).map(|(name, _)| name).collect();
            kept.sort();
            if !kept.is_empty() {
                patch.insert(RETAIN_KEYS.to_owned(), json!(kept));
            }
        }
        patch
    }

    /// Adds the patch of a list with the merge strategy.
    fn list(
        &self,
        patch: &mut Map,
        name: &str,
        (shape, semantics): (Option<&Shape>, Option<&Semantics>),
        from: &[Value],
        to: &[Value],
    ) {
        let Some(key) = semantics.and_then(|semantics| semantics.merge_key.as_deref()) else {
            return self.primitives(patch, name, from, to);
        };
        if from.is_empty() {
            if self.part == Part::Changes && !to.is_empty() {
                patch.insert(name.to_owned(), to.into());
            }
            return;
        }
        let item = match shape {
            Some(Shape::List(item)) => Some(item.as_ref()),
            _ => None,
        };
        let retain = semantics.is_some_and(|semantics| semantics.retain_keys);
        let items = self.keyed(key, item, retain, from, to);
        let reordered = self.part == Part::Changes && !same_order(key, from, to);
        if items.is_empty() && !reordered {
            return;
        }
        let order: Vec<Value> = to.iter().map(|item| json!({ key: item[key] })).collect();
        patch.insert(format!("{SET_ORDER}{name}"), order.into());
        if !items.is_empty() {
            patch.insert(name.to_owned(), items.into());
        }
    }

    /// The items that differ. Several may have the same key, like a port for TCP and UDP: they are
    /// compared in kubectl's order.
    fn keyed(
        &self,
        key: &str,
        shape: Option<&Shape>,
        retain: bool,
        from: &[Value],
        to: &[Value],
    ) -> Vec<Value> {
        let (from, to) = (sorted(key, from), sorted(key, to));
        let (mut from, mut to) = (from.into_iter().peekable(), to.into_iter().peekable());
        let mut items = Vec::new();
        loop {
            let order = match (from.peek(), to.peek()) {
                (None, None) => break,
                (Some(_), None) => std::cmp::Ordering::Less,
                (None, Some(_)) => std::cmp::Ordering::Greater,
                (Some((current, _)), Some((modified, _))) => current.cmp(modified),
            };
            let current = if order.is_le() { from.next() } else { None };
            let modified = if order.is_ge() { to.next() } else { None };
            match (current, modified) {
                (Some((_, current)), Some((_, modified))) => {
                    let empty = Map::new();
                    let map = |value: &'_ Value| value.as_object().unwrap_or(&empty).clone();
                    let mut inner = self.map(shape, retain, &map(current), &map(modified));
                    if !inner.is_empty() {
                        inner.insert(key.to_owned(), modified[key].clone());
                        items.push(Value::Object(inner));
                    }
                }
                (None, Some((_, modified))) if self.part == Part::Changes => {
                    items.push(modified.clone());
                }
                (Some((_, current)), None) if self.part == Part::Deletions => {
                    items.push(json!({ DIRECTIVE: "delete", key: current[key] }));
                }
                _ => {}
            }
        }
        items
    }

    /// Adds the patch of a list of scalars with the merge strategy, such as finalizers.
    fn primitives(&self, patch: &mut Map, name: &str, from: &[Value], to: &[Value]) {
        let without = |list: &[Value], other: &[Value]| -> Vec<Value> {
            list.iter().filter(|value| !other.contains(value)).cloned().collect()
        };
        let (field, values) = match self.part {
            Part::Changes => (name.to_owned(), without(to, from)),
            Part::Deletions => (format!("{DELETE_FROM}{name}"), without(from, to)),
        };
        if !values.is_empty() {
            patch.insert(field, values.into());
        }
    }
}

/// Shape and merge strategy of a field.
fn field<'a>(
    schema: &'a Schema,
    shape: Option<&Shape>,
    name: &str,
) -> (Option<&'a Shape>, Option<&'a Semantics>) {
    let Some(Shape::Struct(id)) = shape else { return (None, None) };
    match schema.get(*id).field(name) {
        Some(Field { shape, semantics, .. }) => (Some(shape), Some(semantics)),
        None => (None, None),
    }
}

/// The items sorted by their keys; of equal ones the last comes first.
fn sorted<'a>(key: &str, items: &'a [Value]) -> Vec<(String, &'a Value)> {
    let text = |item: &Value| match &item[key] {
        Value::String(text) => text.to_string(),
        other => other.to_string(),
    };
    let mut sorted: Vec<_> =
        items.iter().enumerate().map(|(at, item)| (text(item), Reverse(at), item)).collect();
    sorted.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
    sorted.into_iter().map(|(text, _, item)| (text, item)).collect()
}

/// Whether the items that are in both lists have the same order.
fn same_order(key: &str, from: &[Value], to: &[Value]) -> bool {
    let shared = |list: &[Value], other: &[Value]| -> Vec<Value> {
        let keys = list.iter().map(|item| item[key].clone());
        keys.filter(|value| other.iter().any(|item| item[key] == *value)).collect()
    };
    shared(from, to) == shared(to, from)
}

/// Adds the changes to the deletions.
fn merge(schema: &Schema, shape: Option<&Shape>, patch: &mut Map, changes: Map) {
    for (name, change) in changes {
        let (shape, semantics) = field(schema, shape, &name);
        let key =
            semantics.filter(|semantics| semantics.merge).and_then(|s| s.merge_key.as_deref());
        match (patch.get_mut(&name), change) {
            (Some(Value::Object(patch)), Value::Object(change)) => {
                merge(schema, shape, patch, change);
            }
            (Some(Value::Array(patch)), Value::Array(change)) if key.is_some() => {
                let item = match shape {
                    Some(Shape::List(item)) => Some(item.as_ref()),
                    _ => None,
                };
                merge_items(schema, item, key.unwrap_or_default(), patch, change);
            }
            (_, change) => {
                patch.insert(name, change);
            }
        }
    }
    for (name, order) in patch.clone() {
        // The server requires the items in the order of `$setElementOrder`, deletions at the end.
        let Some(name) = name.strip_prefix(SET_ORDER) else { continue };
        let (_, semantics) = field(schema, shape, name);
        let (Some(key), Some(Value::Array(items)), Some(order)) = (
            semantics.and_then(|semantics| semantics.merge_key.as_deref()),
            patch.get_mut(name),
            order.as_array(),
        ) else {
            continue;
        };
        let place = |item: &Value| order.iter().position(|one| one[key] == item[key]);
        items.sort_by_key(|item| (item.get(DIRECTIVE).is_some(), place(item)));
    }
}

fn merge_items(
    schema: &Schema,
    shape: Option<&Shape>,
    key: &str,
    patch: &mut Vec<Value>,
    changes: Vec<Value>,
) {
    for change in changes {
        let same = patch.iter_mut().find(|item| item[key] == change[key]);
        match (same, change) {
            (Some(Value::Object(item)), Value::Object(change)) => {
                merge(schema, shape, item, change);
            }
            (_, change) => patch.push(change),
        }
    }
}

#[cfg(test)]
mod tests;
