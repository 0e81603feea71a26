//! The atomic lists, maps and structs that a configuration sets.

use kontiki_json::Value;

use super::{
    element::{Path, PathElement},
    type_ref::{Atom, TypeRef},
};

/// The paths of all atomic lists, maps and structs in an object. Items of lists are numbered.
pub fn atomic_fields(type_ref: TypeRef<'_>, object: &Value) -> Vec<String> {
    let mut found = Vec::new();
    walk(type_ref, object, &mut Path::default(), &mut found);
    found
}

fn walk(type_ref: TypeRef<'_>, value: &Value, path: &mut Path, found: &mut Vec<String>) {
    match (type_ref.atom(value), value) {
        (Atom::AtomicMap, Value::Object(_)) | (Atom::AtomicList, Value::Array(_)) => {
            found.push(path.to_string());
        }
        (Atom::Map(entries), Value::Object(map)) => {
            for (key, value) in map {
                path.0.push(PathElement::Field(key.clone()));
                walk(entries.type_ref(key), value, path, found);
                path.0.pop();
            }
        }
        (Atom::List(items), Value::Array(list)) => {
            for (index, item) in list.iter().enumerate() {
                path.0.push(PathElement::Index(index as u64));
                walk(items.type_ref(), item, path, found);
                path.0.pop();
            }
        }
        _ => {}
    }
}
