//! Checks each resource of the catalogue. `authz::policy` checks its readers, `openapi` its schema
//! and paths.

use kontiki_api::Catalogue;
use kontiki_json::{Value, json};

use super::{super::strategy, fixtures};
use crate::schema::{self, FieldValidation, GroupVersionKind};

/// Kinds whose minimal object has only metadata to validate. Other tests cover their errors.
const METADATA_ONLY: [&str; 4] = ["namespaces", "serviceaccounts", "priorityclasses", "csidrivers"];

/// Copies of an object that each have one invalid value.
fn with_invalid_values(object: &Value) -> Vec<Value> {
    let mut all = Vec::new();
    let mut pointers = vec![String::new()];
    while let Some(pointer) = pointers.pop() {
        let children: Vec<String> = match object.pointer(&pointer) {
            Some(Value::Object(map)) => map.keys().map(|name| name.replace('/', "~1")).collect(),
            Some(Value::Array(items)) => (0..items.len()).map(|index| index.to_string()).collect(),
            _ => Vec::new(),
        };
        pointers.extend(children.iter().map(|name| format!("{pointer}/{name}")));
        for wrong in [json!("-!-"), json!(-7), json!({"-!-": "-!-"}), json!([]), Value::Null] {
            let mut changed = object.clone();
            if let Some(at) = changed.pointer_mut(&pointer).filter(|_| !pointer.is_empty()) {
                *at = wrong;
                all.push(changed);
            }
        }
    }
    all
}

#[test]
fn every_resource_accepts_its_minimal_object_and_rejects_invalid_ones() {
    let minimal: Vec<(&str, Value)> =
        super::minimal_typed_objects().into_iter().chain(fixtures::minimal()).collect();
    let mut unchecked = Vec::new();
    for row in Catalogue::builtin().resources() {
        let resource = row.resource.as_ref();
        // Bindings are created and not stored.
        if !row.supports(None, "create") || resource == "bindings" {
            continue;
        }
        let found = minimal.iter().find(|(name, _)| *name == resource);
        let (_, object) = found.unwrap_or_else(|| panic!("no valid object of {resource}"));
        let strategy = strategy(&row.group, resource);
        let expected =
            GroupVersionKind { group: &row.group, version: &row.version, kind: &row.kind };
        let refuses = |object: &Value| {
            let read = schema::conform_patched(
                expected,
                object.clone(),
                &Value::Null,
                &[],
                FieldValidation::Ignore,
            );
            read.is_ok_and(|read| {
                let mut object = read.object;
                strategy.set_defaults(&mut object);
                !strategy.validate(&object).is_empty()
            })
        };
        assert!(!refuses(object) || row.storage_version.is_some(), "{resource}: {object}");
        if !with_invalid_values(object).iter().any(refuses) {
            unchecked.push(resource.to_owned());
        }
    }
    assert_eq!(unchecked, METADATA_ONLY, "who checks nothing but metadata");
}
