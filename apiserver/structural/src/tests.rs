//! Upstream's answers as tables, and properties of normalized objects.
//!
//! The tables hold what a kube-apiserver 1.36 answered to these definitions and objects.

mod properties;
mod validations;

use std::collections::BTreeSet;

use kontiki_api::field::{Errors, Path};
use kontiki_json::{Value, json};

use crate::{
    Schema, Source, definition::validate_schema, normalize, validate, validate_embedded,
    validate_lists,
};

fn strings(value: &Value) -> BTreeSet<String> {
    let items = value.as_array().into_iter().flatten();
    items.map(|item| item.as_str().expect("a string").to_owned()).collect()
}

fn messages(errors: &Errors) -> BTreeSet<String> {
    errors.iter().map(ToString::to_string).collect()
}

fn parse(table: &str) -> Value {
    serde_json::from_str(table).expect("the table is JSON")
}

/// All differences at once, since a run takes long.
fn report(differences: &[String]) {
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn definitions_are_accepted_and_rejected_as_upstream() {
    let path = Path::new("spec").child("validation").child("openAPIV3Schema");
    let mut differences = Vec::new();
    for row in parse(include_str!("tests/definitions.json")).as_array().expect("a list") {
        let found = messages(&validate_schema(&row["schema"], false, &path));
        let expected = strings(&row["errors"]);
        if found != expected {
            differences.push(format!("{}: {found:#?}, expected {expected:#?}", row["name"]));
        }
    }
    report(&differences);
}

#[test]
fn objects_are_normalized_and_validated_as_upstream() {
    let table = parse(include_str!("tests/objects.json"));
    let source = json!({"type": "object", "properties": {"spec": table["schema"]}});
    let schema = Schema::new(&source);
    let mut differences = Vec::new();
    for row in table["cases"].as_array().expect("a list") {
        let mut object = json!({ "spec": row["object"] });
        let (unknown, errors) = match normalize(&mut object, &schema, Source::Request) {
            Err(error) => (Vec::new(), (*error).into()),
            Ok(unknown) => {
                let mut errors = validate(&object, &schema, &Path::root());
                errors.extend(validate_embedded(&object, &schema));
                errors.extend(validate_lists(&object, &schema));
                (unknown, errors)
            }
        };
        let found = (messages(&errors), unknown.into_iter().collect::<BTreeSet<String>>());
        let expected = (strings(&row["errors"]), strings(&row["unknown"]));
        if found != expected {
            differences.push(format!("{}: {found:#?}, expected {expected:#?}", row["object"]));
        } else if expected.0.is_empty() && object["spec"] != row["becomes"] {
            differences
                .push(format!("{}: {} != {}", row["object"], object["spec"], row["becomes"]));
        }
    }
    report(&differences);
}

#[test]
fn formats_accept_what_upstream_accepts() {
    let mut differences = Vec::new();
    for line in include_str!("tests/formats.tsv").lines().filter(|line| !line.starts_with('#')) {
        let [format, text, expected] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line:?} has no three columns");
        };
        let schema = Schema::new(&json!({"type": "string", "format": format}));
        let is_valid = validate(&text.into(), &schema, &Path::root()).is_empty();
        if is_valid != (expected == "valid") {
            differences.push(format!("{format} {text:?}: expected {expected}"));
        }
    }
    report(&differences);
}

#[test]
fn unchanged_values_stay_valid_after_the_schema_changed() {
    let name = json!({"type": "string", "maxLength": 2});
    let item = json!({"type": "object", "required": ["id"], "properties": {"id": {"type": "string"}, "name": name}});
    let schema = Schema::new(&json!({"type": "object", "properties": {
        "name": name,
        "count": {"type": "integer"},
        "keyed": {"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"]},
        "plain": {"type": "array", "items": name},
    }}));
    let check = |new: Value, old: Value| {
        messages(&crate::validate_update(&new, &old, &schema, &Path::root())).len()
    };
    let long = json!({"name": "long", "count": 1});
    assert_eq!(check(long.clone(), long.clone()), 0);
    assert_eq!(check(json!({"name": "long", "count": 2}), long.clone()), 0);
    assert_eq!(check(json!({"name": "longer", "count": 1}), long), 1);
    let keyed = |names: &[(&str, &str)]| {
        let items = names.iter().map(|(id, name)| json!({"id": id, "name": name}));
        json!({"keyed": items.collect::<Vec<_>>()})
    };
    assert_eq!(check(keyed(&[("b", "ok"), ("a", "long")]), keyed(&[("a", "long")])), 0);
    assert_eq!(check(keyed(&[("b", "long")]), keyed(&[("a", "long")])), 1);
    assert_eq!(check(json!({"plain": ["a", "long"]}), json!({"plain": ["long"]})), 1);
}
