//! The fields that an object sets, which the manager that applies it owns.

use std::collections::BTreeMap;

use kontiki_json::Value;

use super::{
    element::PathElement,
    set::Set,
    type_ref::{Atom, TypeRef},
};

/// All fields that an object sets.
pub fn to_field_set(type_ref: TypeRef<'_>, object: &Value) -> Set {
    walk(type_ref, object).1
}

/// Whether the value itself is a field, and the fields below it.
fn walk(type_ref: TypeRef<'_>, value: &Value) -> (bool, Set) {
    let mut set = Set::default();
    match (type_ref.atom(value), value) {
        // Without a schema, the caller decides whether a null is a field.
        (Atom::Scalar, Value::Null) if type_ref.is_any() => return (false, set),
        (Atom::Scalar | Atom::AtomicMap | Atom::AtomicList, _) => return (true, set),
        (Atom::Map(entries), Value::Object(map)) => {
            for (key, value) in map {
                let (member, below) = walk(entries.type_ref(key), value);
                let empty = value.is_null() || value.as_object().is_some_and(|map| map.is_empty());
                let member = member || empty || entries.named(key).is_none();
                set.insert_subtree(PathElement::Field(key.clone()), member, below);
            }
        }
        (Atom::List(items), Value::Array(list)) => {
            let elements: Vec<Option<PathElement>> =
                list.iter().map(|item| items.element(item).ok()).collect();
            let mut counts: BTreeMap<PathElement, usize> = BTreeMap::new();
            for element in elements.iter().flatten() {
                *counts.entry(element.clone()).or_default() += 1;
            }
            for (item, element) in list.iter().zip(elements) {
                let Some(element) = element else { continue };
                // Duplicate items are one field.
                let is_unique = counts.get(&element) == Some(&1);
                let below = if is_unique { walk(items.type_ref(), item).1 } else { Set::default() };
                set.insert_subtree(element, true, below);
            }
        }
        (Atom::Map(_) | Atom::List(_), _) => {}
    }
    (false, set)
}
