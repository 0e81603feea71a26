//! Sets of paths: encoding and operations.

use kontiki_json::{Value, json};

use super::*;

fn set(fields: impl Into<Value>) -> Set {
    decode(&fields.into()).expect("FieldsV1")
}

fn text(set: &Set) -> String {
    set.paths().iter().map(|path| format!("{path}\n")).collect()
}

#[test]
fn decoding_and_encoding_preserves_a_set() {
    let fields = json!({
        "f:a": {".": {}, "f:b": {}, "k:{\"name\":\"x\",\"port\":1}": {".": {}, "f:name": {}}},
        "f:list": {"v:\"x\"": {}, "v:3": {}},
        "f:plain": {},
        "i:0": {},
    });
    let set = set(fields.clone());
    expect_test::expect![[r#"
        .a
        .plain
        [0]
        .a.b
        .a[name="x",port=1]
        .a[name="x",port=1].name
        .list[=3]
        .list[="x"]
    "#]]
    .assert_eq(&text(&Set::union(&set, &Set::default())));
    assert_eq!(encode(&set), fields);
    assert_eq!(set.len(), 8);
    for invalid in [json!([]), json!({"x": {}}), json!({"k:{": {}}), json!({"i:x": {}})] {
        assert!(decode(&invalid).is_err(), "{invalid}");
        assert!(check_encoding(&invalid).is_err(), "{invalid}");
    }
}

#[test]
fn set_operations_follow_structured_merge_diff() {
    let a = json!({"f:x": {".": {}, "f:y": {}, "f:z": {}}, "f:only": {}});
    let b = json!({"f:x": {"f:y": {}}, "f:other": {}});
    let (left, right) = (set(a.clone()), set(b.clone()));
    let cases = [
        (
            "union",
            left.union(&right),
            json!({"f:only": {}, "f:other": {}, "f:x": {".": {}, "f:y": {}, "f:z": {}}}),
        ),
        ("intersection", left.intersection(&right), json!({"f:x": {"f:y": {}}})),
        ("difference", left.difference(&right), json!({"f:only": {}, "f:x": {".": {}, "f:z": {}}})),
        (
            "difference keeps members below a removed one",
            left.difference(&set(json!({"f:x": {}}))),
            json!({"f:only": {}, "f:x": {"f:y": {}, "f:z": {}}}),
        ),
        (
            "recursive_difference removes them",
            left.recursive_difference(&set(json!({"f:x": {}}))),
            json!({"f:only": {}}),
        ),
        (
            "recursive_intersection keeps them",
            left.recursive_intersection(&set(json!({"f:x": {}}))),
            json!({"f:x": {".": {}, "f:y": {}, "f:z": {}}}),
        ),
    ];
    for (what, found, expected) in cases {
        assert_eq!(encode(&found), expected, "{what}");
    }
    assert!(contains_all(&a, &set(json!({"f:x": {".": {}, "f:z": {}}}))));
    assert!(!contains_all(&b, &set(json!({"f:x": {}}))));
    assert!(contains_any(&b, &left) && !contains_any(&b, &set(json!({"f:x": {}}))));
}
