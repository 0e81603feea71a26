//! The difference between two objects as sets of fields.
//!
//! Equal parts are skipped, so the cost depends on the size of the difference.

use std::collections::BTreeMap;

use kontiki_json::{Map, Value};

use super::{
    element::PathElement,
    set::Set,
    type_ref::{Atom, Entries, Items, TypeRef},
};
use crate::schema::{Field, is_zero};

/// The fields in which two objects differ.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diff {
    /// Fields that only the new object has.
    pub added: Set,
    /// Fields with different values.
    pub modified: Set,
    /// Fields that only the old object has.
    pub removed: Set,
}

impl Diff {
    /// Whether there is no difference.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.modified.is_empty() && self.removed.is_empty()
    }

    /// Applies a function to all three sets.
    #[must_use]
    pub fn map(&self, keep: impl Fn(&Set) -> Set) -> Diff {
        Diff {
            added: keep(&self.added),
            modified: keep(&self.modified),
            removed: keep(&self.removed),
        }
    }

    fn insert(&mut self, element: PathElement, change: Change, below: Diff) {
        let Diff { added, modified, removed } = below;
        self.added.insert_subtree(element.clone(), change == Change::Added, added);
        self.modified.insert_subtree(element.clone(), change == Change::Modified, modified);
        self.removed.insert_subtree(element, change == Change::Removed, removed);
    }
}

/// The change of a single field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Same,
    Added,
    Modified,
    Removed,
}

/// Compares two versions of an object.
pub fn compare(type_ref: TypeRef<'_>, old: &Value, new: &Value) -> Diff {
    walk(type_ref, Some(old), Some(new)).1
}

fn walk(type_ref: TypeRef<'_>, old: Option<&Value>, new: Option<&Value>) -> (Change, Diff) {
    let mut diff = Diff::default();
    let change = match (old, new) {
        (None, None) => return (Change::Same, diff),
        (Some(old), Some(new)) if old == new => return (Change::Same, diff),
        (None, Some(_)) => Change::Added,
        (Some(_), None) => Change::Removed,
        (Some(_), Some(_)) => Change::Modified,
    };
    // If the schema allows any type, the structure may have changed.
    let shapes = [old, new].map(|side| side.filter(|value| !value.is_null()));
    let atom = |value: Option<&Value>| type_ref.atom(value.unwrap_or(&Value::Null));
    let leaf = match (atom(shapes[0].or(shapes[1])), atom(shapes[1].or(shapes[0]))) {
        (Atom::Map(old_entries), Atom::Map(entries)) => {
            MapComparison::new(old, new).compare(old_entries, entries, &mut diff)
        }
        (Atom::List(items), _) => {
            let (old, new) = (old.and_then(Value::as_array), new.and_then(Value::as_array));
            compare_lists(items, old.map(Vec::as_slice), new.map(Vec::as_slice), &mut diff)
        }
        (Atom::Map(entries), _) => {
            MapComparison::new(old, None).compare(entries, entries, &mut diff);
            true
        }
        (_, Atom::Map(entries)) => {
            MapComparison::new(None, new).compare(entries, entries, &mut diff);
            true
        }
        _ => true,
    };
    // Both values exist and have fields of their own, which have been compared.
    if change == Change::Modified && !leaf { (Change::Same, diff) } else { (change, diff) }
}

/// The fields of a new object: the same as `added` and `modified` of a comparison with an empty
/// object, at a lower cost.
pub fn compare_with_empty(type_ref: TypeRef<'_>, object: &Value) -> Set {
    let is_empty = object.as_object().is_some_and(Map::is_empty);
    if is_empty { Set::default() } else { new_fields(type_ref, object, true).1 }
}

/// Whether the value itself is a new field, and the fields below it. `present` means that the old
/// object has the field with an empty value. Must give the same results as [`walk`].
fn new_fields(type_ref: TypeRef<'_>, value: &Value, present: bool) -> (bool, Set) {
    let mut set = Set::default();
    if present && value.is_null() {
        return (false, set);
    }
    let leaf = match (type_ref.atom(value), value) {
        (Atom::Map(entries), Value::Object(map)) if !map.is_empty() => {
            set.reserve(map.len());
            for (key, value) in map {
                let written = present && entries.named(key).is_some_and(Field::is_always_written);
                if written && is_zero(value) {
                    continue;
                }
                let (member, below) = new_fields(entries.type_ref(key), value, written);
                set.insert_subtree(PathElement::Field(key.clone()), member, below);
            }
            false
        }
        (Atom::List(items), Value::Array(list)) if !list.is_empty() => {
            let mut keyed = Vec::with_capacity(list.len());
            keyed.extend(list.iter().filter_map(|item| Some((items.element(item).ok()?, item))));
            keyed.sort_by(|a, b| a.0.cmp(&b.0));
            set.reserve(keyed.len());
            let mut keyed = keyed.into_iter().peekable();
            while let Some((element, item)) = keyed.next() {
                let duplicates = std::iter::from_fn(|| keyed.next_if(|(next, _)| *next == element));
                let (member, below) = match duplicates.count() {
                    0 => new_fields(items.type_ref(), item, false),
                    _ => (true, Set::default()),
                };
                set.insert_subtree(element, member, below);
            }
            false
        }
        _ => true,
    };
    (leaf || !present, set)
}

/// The entries of two maps; `present` means that the old object has the field, possibly as null.
struct MapComparison<'v> {
    old: Option<&'v Map>,
    new: Option<&'v Map>,
    present: bool,
}

impl<'v> MapComparison<'v> {
    fn new(old: Option<&'v Value>, new: Option<&'v Value>) -> MapComparison<'v> {
        MapComparison {
            old: old.and_then(Value::as_object),
            new: new.and_then(Value::as_object),
            present: old.is_some(),
        }
    }

    /// Compares the entries. Returns whether the map is a leaf because both are empty.
    fn compare(&self, old_entries: Entries<'_>, entries: Entries<'_>, diff: &mut Diff) -> bool {
        let empty = |map: Option<&Map>| map.is_none_or(Map::is_empty);
        if empty(self.old) && empty(self.new) {
            return true;
        }
        for (key, value) in self.new.into_iter().flatten() {
            let mut before = self.old.and_then(|old| old.get(key));
            if before == Some(value) {
                continue;
            }
            if before.is_none() && self.present {
                // Go encodes such a field with its zero value even if it was never set.
                if entries.named(key).is_some_and(Field::is_always_written) {
                    if is_zero(value) {
                        continue;
                    }
                    before = Some(&NOTHING);
                }
            }
            let (change, below) = walk(entries.type_ref(key), before, Some(value));
            if change != Change::Same || !below.is_empty() {
                diff.insert(PathElement::Field(key.clone()), change, below);
            }
        }
        for (key, value) in self.old.into_iter().flatten() {
            if !self.new.is_some_and(|new| new.contains_key(key)) {
                let (change, below) = walk(old_entries.type_ref(key), Some(value), None);
                diff.insert(PathElement::Field(key.clone()), change, below);
            }
        }
        false
    }
}

static NOTHING: Value = Value::Null;

/// Compares the items. Returns whether the list is a leaf because both are empty.
fn compare_lists(
    items: Items<'_>,
    old: Option<&[Value]>,
    new: Option<&[Value]>,
    diff: &mut Diff,
) -> bool {
    let (old, new) = (old.unwrap_or_default(), new.unwrap_or_default());
    if old.is_empty() && new.is_empty() {
        return true;
    }
    for (element, [old, new]) in items_by_element(items, old, new) {
        let (change, below) = match (old.as_slice(), new.as_slice()) {
            ([] | [_], [] | [_]) => {
                walk(items.type_ref(), old.first().copied(), new.first().copied())
            }
            // Duplicate items are one field.
            ([_, _, ..], [_, _, ..]) if old == new => (Change::Same, Diff::default()),
            ([_, _, ..], [_, _, ..]) => (Change::Modified, Diff::default()),
            ([_, _, ..], now) => {
                let (change, below) = walk(items.type_ref(), None, now.first().copied());
                diff.insert(element.clone(), change, below);
                (Change::Removed, Diff::default())
            }
            (before, _) => {
                let (change, below) = walk(items.type_ref(), before.first().copied(), None);
                diff.insert(element.clone(), change, below);
                (Change::Added, Diff::default())
            }
        };
        if change != Change::Same || !below.is_empty() {
            diff.insert(element, change, below);
        }
    }
    false
}

/// The items of both lists by their path element.
fn items_by_element<'v>(
    items: Items<'_>,
    old: &'v [Value],
    new: &'v [Value],
) -> BTreeMap<PathElement, [Vec<&'v Value>; 2]> {
    let mut items_by_element: BTreeMap<PathElement, [Vec<&'v Value>; 2]> = BTreeMap::new();
    for (side, list) in [old, new].into_iter().enumerate() {
        for item in list {
            if let Ok(element) = items.element(item) {
                items_by_element.entry(element).or_default()[side].push(item);
            }
        }
    }
    items_by_element
}
