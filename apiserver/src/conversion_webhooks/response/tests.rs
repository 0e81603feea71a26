//! The errors are those of a real kube-apiserver for the same answers.

use kontiki_api::patch;
use kontiki_json::json;

use super::*;

/// The first converted object, or the error. `changes` is merged into the right answer.
fn answer_in(review_version: &str, changes: &Value) -> Result<Value, String> {
    let object = |version: &str| {
        let metadata = json!({"name": "a", "uid": "1", "labels": {"a": "b"}, "generation": 1});
        json!({"apiVersion": version, "kind": "Hat", "metadata": metadata})
    };
    let mut body = json!({
        "apiVersion": format!("apiextensions.k8s.io/{review_version}"), "kind": "ConversionReview",
        "response": {"uid": "u", "result": {"status": "Success"}},
    });
    let change = |part: &str| changes.get(part).cloned().unwrap_or_else(|| json!({}));
    let mut converted = object("e.com/v2");
    patch::merge(&mut converted, &change("object"));
    body["response"]["convertedObjects"] = json!([converted]);
    patch::merge(&mut body, &change("review"));
    let body = body.to_string();
    let read = read(body.as_bytes(), review_version, "u", &[object("e.com/v1")], "e.com/v2");
    read.map(|mut objects| objects.remove(0)).map_err(|failure| failure.message)
}

#[test]
fn webhook_changes_labels_and_annotations_and_no_other_metadata() {
    let metadata = json!({"labels": null, "annotations": {"x": "y"}, "generation": 7,
        "finalizers": ["a.b/c"]});
    let converted = answer_in("v1", &json!({"object": {"metadata": metadata}})).unwrap();
    let expected = json!({"name": "a", "uid": "1", "generation": 1, "annotations": {"x": "y"}});
    assert_eq!(converted["metadata"], expected);
}

#[test]
fn wrong_answers_are_refused_as_upstream() {
    let object = |object: Value| json!({ "object": object });
    let metadata = |metadata: Value| json!({"object": {"metadata": metadata}});
    let response = |response: Value| json!({"review": {"response": response}});
    for (changes, expected) in [
        (response(json!({"convertedObjects": []})), "returned 0 objects, expected 1"),
        (response(json!({"uid": "x"})), "failed: expected response.uid=\"u\", got \"x\""),
        (response(Value::Null), "failed: no response provided"),
        (response(json!({"result": {"status": "Failure", "message": "no"}})), "failed: no"),
        (response(json!({"result": null})), "failed: response.result.status was '', not 'Success'"),
        (
            response(json!({"result": {"status": "Failure"}})),
            "failed: response.result.status was 'Failure', not 'Success'",
        ),
        (
            json!({"review": {"kind": "Pod"}}),
            "failed: no kind \"Pod\" is registered for version \"apiextensions.k8s.io/v1\"",
        ),
        (
            json!({"review": {"kind": null, "apiVersion": null}}),
            "failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, \
             got /, Kind=",
        ),
        (
            object(json!({"apiVersion": "e.com/v1"})),
            "returned invalid object at index 0: invalid groupVersion (expected e.com/v2, received \
             e.com/v1)",
        ),
        (
            object(json!({"kind": "Cap"})),
            "returned invalid object at index 0: invalid kind (expected Hat, received Cap)",
        ),
        (
            metadata(json!({"name": "b"})),
            "returned invalid object: must have the same name: a != b",
        ),
        (metadata(json!({"uid": "2"})), "returned invalid object: must have the same UID: 1 != 2"),
        (
            metadata(json!({"labels": {"a": 1}})),
            "returned invalid metadata: metadata.labels[a] must be a string, but is int64 in \
             converted object",
        ),
        (
            metadata(json!({"labels": ["a"]})),
            "returned invalid metadata: invalid metadata.labels of type []interface {} in converted \
             object",
        ),
    ] {
        assert_eq!(answer_in("v1", &changes), Err(expected.to_owned()), "{changes}");
    }
}

#[test]
fn older_reviews_need_no_uid_and_no_kind() {
    let changes = json!({"review": {"kind": null, "apiVersion": null, "response": {"uid": null}}});
    assert!(answer_in("v1beta1", &changes).is_ok());
}
