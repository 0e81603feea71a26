//! Values behave like those of `serde_json`, and maps like an `IndexMap`.

use std::collections::BTreeMap;

use indexmap::IndexMap;
use kontiki_json::{Map, Value, from_value, json, to_value};
use proptest::{collection::vec, prelude::*, test_runner::TestRunner};
use serde::{Deserialize, Serialize};
use serde_json::Value as Reference;

fn check<S: Strategy>(inputs: &S, test: impl Fn(S::Value)) {
    let run = TestRunner::deterministic().run(inputs, |input| {
        test(input);
        Ok(())
    });
    assert!(run.is_ok(), "{run:?}");
}

fn documents() -> impl Strategy<Value = Reference> {
    let text = || prop_oneof!["[ -~]{0,40}", "[a-c\"\\\\\u{0}\u{1f}\u{7f}\né🙂]{0,20}"];
    let scalars = prop_oneof![
        Just(Reference::Null),
        any::<bool>().prop_map(Reference::from),
        (0..1000).prop_map(Reference::from),
        any::<i64>().prop_map(Reference::from),
        any::<u64>().prop_map(Reference::from),
        any::<f64>().prop_map(Reference::from),
        text().prop_map(Reference::from),
    ];
    scalars.prop_recursive(3, 60, 8, move |inner| {
        prop_oneof![
            vec(inner.clone(), 0..6).prop_map(Reference::from),
            vec((text(), inner), 0..6).prop_map(Reference::from_iter),
        ]
    })
}

/// Both parsers give the same text, or the same error.
fn assert_parsed_alike(json: &[u8]) {
    let reference = serde_json::from_slice::<Reference>(json);
    // What is skipped is checked all the same.
    let within = [b"{\"skipped\":", json, b"}"].concat();
    assert_eq!(
        Value::parse_paths(&within, &[&["other"]]).is_ok(),
        serde_json::from_slice::<Reference>(&within).is_ok(),
        "{}",
        String::from_utf8_lossy(json)
    );
    assert_eq!(
        Value::parse(json).map(|value| value.to_string()).map_err(|error| error.to_string()),
        reference.map(|value| value.to_string()).map_err(|error| error.to_string()),
        "{}",
        String::from_utf8_lossy(json)
    );
}

#[test]
fn documents_are_written_read_and_converted_alike() {
    check(&documents(), |reference| {
        let value = Value::from(reference.clone());
        assert_eq!(value.to_string(), reference.to_string());
        assert_eq!(format!("{value:#}"), format!("{reference:#}"));
        assert_eq!(format!("{value:?}"), format!("{reference:?}"));
        assert_eq!(to_value(&reference).unwrap(), value);
        assert_eq!(Reference::from(&value), reference);
        assert_eq!(from_value::<Reference>(value).unwrap(), reference);
        for json in [format!("{reference}"), format!(" {reference:#}\r\n")] {
            assert!(Value::parse_regular(json.as_bytes()).is_some(), "{json}");
            assert_parsed_alike(json.as_bytes());
        }
    });
}

#[test]
fn damaged_documents_are_read_alike() {
    let bytes = proptest::sample::select(b"{}[]\",:\\0-.eE+u \n\0\xff".as_slice());
    check(&(documents(), vec((any::<usize>(), bytes), 20)), |(reference, changes)| {
        let json = reference.to_string().into_bytes();
        for (at, byte) in changes {
            let (before, after) = json.split_at(at % json.len());
            assert_parsed_alike(before);
            assert_parsed_alike(&[before, &after[1..]].concat());
            assert_parsed_alike(&[before, &[byte], after].concat());
            assert_parsed_alike(&[before, &[byte], &after[1..]].concat());
        }
    });
}

#[test]
fn unusual_documents_are_read_alike() {
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    let many: String = (0..100).map(|n| format!("\"{n}\":0,")).collect();
    let repeated = [r#"{"a":1,"b":2,"\u0061":3}"#.to_owned(), format!("{{{many}\"7\":1}}")];
    let numbers = "0 -0 01 -01 1. 1.0 1e2 1e999 - 999999999999999999 18446744073709551616";
    let others = r#""\ud83d\ude42" "\ud83d" "\ "a\" tru nulll [1,] {"a":1,} {"a"} {1:1} 1,"#;
    let all = numbers.split(' ').chain(others.split(' ')).map(str::to_owned);
    for json in all.chain([0, 100, 101, 127, 128, 100_000].map(nested)).chain(repeated.clone()) {
        assert_parsed_alike(json.as_bytes());
    }
    assert_eq!(repeated.map(|json| Value::parse_regular(json.as_bytes())), [None, None]);
}

#[test]
fn only_the_wanted_paths_are_parsed() {
    let document = json!({"a": {"b": {"c": [1]}, "d": 2, "e": "\"x"}, "b": 3, "f": [{"g": 4}]});
    let paths: [&[&str]; 5] = [&["a", "b"], &["a", "b", "x"], &["a", "e"], &["f", "g"], &["h"]];
    let parsed = Value::parse_paths(&document.to_vec(), &paths).unwrap();
    assert_eq!(parsed, json!({"a": {"b": {"c": [1]}, "e": "\"x"}, "f": [{"g": 4}]}));
}

#[test]
fn the_last_collected_member_of_a_name_counts() {
    let collected = Value::from_iter([("a", 1), ("b", 2), ("a", 3)]);
    assert_eq!(collected.to_string(), r#"{"a":3,"b":2}"#);
}

#[test]
fn maps_of_every_size_keep_the_order_of_an_index_map() {
    check(&vec((0..40, 0..70u32), 0..200), |steps| {
        let (mut map, mut model) = (Map::new(), IndexMap::<String, Value>::new());
        for (step, (operation, number)) in steps.into_iter().enumerate() {
            let (key, before) = (number.to_string(), (map.clone(), model.clone()));
            match operation {
                0..3 => assert_eq!(map.remove(&key), model.swap_remove(&key)),
                3..6 => assert_eq!(map.shift_remove(&key), model.shift_remove(&key)),
                6 => {
                    map.sort_keys();
                    model.sort_keys();
                }
                7 => {
                    map.retain(|other, _| *other != key);
                    model.retain(|other, _| *other != key);
                }
                8 => {
                    map.move_to_front(&key);
                    model.get_index_of(&key).into_iter().for_each(|at| model.move_index(at, 0));
                }
                _ => assert_eq!(map.insert(&key, step.into()), model.insert(key, step.into())),
            }
            assert_eq!(map == before.0, model == before.1);
            // The clone is not changed with the original.
            for (map, model) in [(&map, &model), (&before.0, &before.1)] {
                assert!(map.keys().eq(model.keys()));
            }
            assert!(model.iter().all(|(key, value)| map.get(key) == Some(value)));
        }
    });
}

#[test]
fn a_change_copies_only_the_maps_on_its_path() {
    let old = json!({"spec": {"ports": [{"port": 1}]}, "status": {"phase": "Pending"}});
    let mut new = old.clone();
    new["status"]["phase"] = "Running".into();
    let is_shared =
        |name| old[name].as_object().unwrap().is_shared_with(new[name].as_object().unwrap());
    assert_eq!((is_shared("spec"), is_shared("status")), (true, false));
    assert_eq!(old["status"]["phase"], "Pending");
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Shape {
    Unit,
    One(Option<char>),
    Two(i8, f32),
    Named { by_number: BTreeMap<u16, Vec<Shape>> },
}

#[test]
fn rust_types_are_converted_alike() {
    let inner = vec![Shape::Unit, Shape::One(None), Shape::One(Some('x')), Shape::Two(-1, 0.5)];
    let shape = Shape::Named { by_number: [(80, inner)].into() };
    let value = to_value(&shape).unwrap();
    assert_eq!(value.to_string(), serde_json::to_string(&shape).unwrap());
    assert_eq!(from_value::<Shape>(value).unwrap(), shape);
    for wrong in [json!("Other"), json!({"Two": [300, 1]}), json!({"Named": {}}), json!({"One": 1})]
    {
        let reference = serde_json::from_value::<Shape>((&wrong).into()).unwrap_err();
        assert_eq!(from_value::<Shape>(wrong).unwrap_err().to_string(), reference.to_string());
    }
    assert!(to_value(BTreeMap::from([((1, 2), 3)])).is_err());
}

#[test]
fn literals_and_pointers_mean_the_same() {
    macro_rules! both {
        ($($tokens:tt)*) => { (json!($($tokens)*), serde_json::json!($($tokens)*)) };
    }
    let name = "a/b~";
    let (value, reference) = both!({
        name: [null, -1, [], {}, name.len(), {"x": true},],
        format!("{name}2"): name.split('/').collect::<Vec<_>>(),
        "": None::<u8>,
    });
    assert_eq!(value.to_string(), reference.to_string());
    for pointer in ["", "/", "a", "/a~1b~0/5/x", "/a~1b~0/0", "/a~1b~0/01", "/a~1b~0/+1", "/b"] {
        let found = value.pointer(pointer).map(Reference::from);
        assert_eq!(found.as_ref(), reference.pointer(pointer), "{pointer}");
        assert_eq!(value.clone().pointer_mut(pointer).as_deref(), value.pointer(pointer));
    }
}
