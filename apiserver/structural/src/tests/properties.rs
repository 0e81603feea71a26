//! Properties of pruning, defaulting and validation, for schemas and objects from a fixed seed.

use kontiki_api::field::Path;
use kontiki_json::{Map, Value, json};
use proptest::{prelude::*, test_runner::TestRunner};

use crate::{Schema, Source, normalize, validate, validate_update};

const NAMES: [&str; 3] = ["a", "b", "c"];

fn object(entries: Vec<(usize, Value)>) -> Value {
    let named = entries.into_iter().map(|(name, value)| (NAMES[name].to_owned(), value));
    Value::Object(named.collect::<Map>())
}

fn schemas() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(json!({"type": "string"})),
        Just(json!({"type": "string", "nullable": true, "maxLength": 1})),
        Just(json!({"type": "string", "default": "x"})),
        Just(json!({"type": "integer", "default": 1, "minimum": 0})),
        Just(json!({"x-kubernetes-int-or-string": true})),
    ];
    leaf.prop_recursive(4, 24, 3, |inner| {
        let properties = prop::collection::vec((0..NAMES.len(), inner.clone()), 0..3);
        prop_oneof![
            3 => (properties, any::<bool>()).prop_map(|(properties, requires)| {
                let required = if requires { json!(["a"]) } else { json!([]) };
                json!({"type": "object", "properties": object(properties), "required": required})
            }),
            1 => inner.clone().prop_map(|s| json!({"type": "object", "additionalProperties": s})),
            1 => inner.prop_map(|items| json!({"type": "array", "items": items, "maxItems": 1})),
        ]
    })
}

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        Just(json!("long")),
        Just(json!("")),
        Just(json!(2.0)),
        (-1_i64..3).prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 24, 3, |inner| {
        prop_oneof![
            2 => prop::collection::vec((0..NAMES.len(), inner.clone()), 0..3).prop_map(object),
            1 => prop::collection::vec(inner, 0..3).prop_map(Value::Array),
        ]
    })
}

#[test]
fn normalized_objects_stay_as_they_are_and_can_be_written_again() {
    let mut runner = TestRunner::deterministic();
    let cases = (schemas(), values());
    let checked = runner.run(&cases, |(source, value)| {
        let schema = Schema::new(&json!({"type": "object", "properties": {"spec": source}}));
        let mut object = json!({ "spec": value });
        normalize(&mut object, &schema, Source::Request).expect("no metadata is embedded");
        let mut again = object.clone();
        let unknown = normalize(&mut again, &schema, Source::Store).expect("the same");
        prop_assert_eq!(&again, &object);
        prop_assert!(unknown.is_empty(), "{:?}", unknown);
        let errors = validate_update(&object, &object, &schema, &Path::root());
        prop_assert!(errors.is_empty(), "{}", errors.aggregate());
        // What one pass finds to be invalid, the other can explain.
        let first = validate(&object, &schema, &Path::root());
        prop_assert_eq!(first, validate(&again, &schema, &Path::root()));
        Ok(())
    });
    if let Err(error) = checked {
        panic!("{error}");
    }
}
