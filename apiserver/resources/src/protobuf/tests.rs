//! Tests of Kubernetes' protobuf encoding.

use super::*;
use kontiki_json::json;

fn field(number: u64, data: &[u8]) -> Vec<u8> {
    let mut out = message::Message::default();
    out.bytes(number, data);
    out.0
}

fn number(number: u64, value: u64) -> Vec<u8> {
    let mut out = message::Message::default();
    out.number(number, value);
    out.0
}

fn body(api_version: &str, kind: &str, raw: &[u8]) -> Vec<u8> {
    let meta = [field(1, api_version.as_bytes()), field(2, kind.as_bytes())].concat();
    [MAGIC, &field(1, &meta), &field(2, raw)].concat()
}

#[test]
fn deployment_decodes_to_its_json() {
    let label = [field(1, b"app"), field(2, b"web")].concat();
    let metadata = [field(1, b"web"), field(8, b""), field(11, &label)].concat();
    let surge = [number(1, 1), number(2, 0), field(3, b"25%")].concat();
    let strategy = field(2, &field(2, &surge));
    let spec = [number(1, 0), number(5, 0), field(4, &strategy)].concat();
    let deployment = [field(1, &metadata), field(2, &spec)].concat();
    assert_eq!(
        to_json(&body("apps/v1", "Deployment", &deployment)).unwrap(),
        json!({
            "kind": "Deployment",
            "apiVersion": "apps/v1",
            "metadata": {"name": "web", "labels": {"app": "web"}},
            "spec": {"replicas": 0, "strategy": {"rollingUpdate": {"maxSurge": "25%"}}},
        })
    );
}

#[test]
fn embedded_structs_are_flattened() {
    let selector = [field(1, &field(1, b"cfg")), field(2, b"key")].concat();
    let source = field(3, &selector);
    let env = [field(1, b"A"), field(3, &source)].concat();
    let pod = field(2, &field(2, &field(7, &env)));
    assert_eq!(
        to_json(&body("v1", "Pod", &pod)).unwrap()["spec"]["containers"][0]["env"][0],
        json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "cfg", "key": "key"}}})
    );
}

#[test]
fn malformed_bodies_are_rejected() {
    assert_eq!(to_json(b"{}"), Err(Error::Prefix));
    assert_eq!(to_json(b"k8s\0\xff"), Err(Error::Malformed));
    assert!(matches!(to_json(&body("v1", "Nix", b"")), Err(Error::UnknownKind { .. })));
}

#[test]
fn every_referenced_message_has_fields() {
    for (message, fields) in MESSAGES.iter() {
        for field in fields {
            if let Type::Message(inner) | Type::Union(inner) = field.of {
                // Messages without fields are not in the table.
                let empty = inner.ends_with("FieldsV1");
                assert!(empty || MESSAGES.contains_key(inner), "{message} -> {inner}");
            }
        }
    }
}

#[test]
fn empty_storage_class_means_no_class() {
    let claim = field(2, &[field(3, b""), field(5, b"")].concat());
    let claim = to_json(&body("v1", "PersistentVolumeClaim", &claim)).unwrap();
    assert_eq!(claim["spec"], json!({"storageClassName": ""}));
}

fn definition(version: &Value) -> Value {
    json!({
        "kind": "CustomResourceDefinition", "apiVersion": "apiextensions.k8s.io/v1",
        "spec": {"versions": [version]},
    })
}

#[test]
fn definition_decodes_as_go_writes_it() {
    let property =
        |name: &[u8], schema: &[u8]| field(29, &[field(1, name), field(2, schema)].concat());
    let text = [field(1, b""), field(5, b"string"), number(37, 0)].concat();
    let schema = [
        property(b"list", &field(24, &field(1, &text))),
        property(b"map", &field(30, &[number(1, 1), field(2, &text)].concat())),
        property(b"closed", &field(30, &number(1, 0))),
        property(b"choice", &[field(20, &field(1, b"1")), field(20, b"")].concat()),
    ];
    let version = [
        field(1, b"v1"),
        number(2, 1),
        number(3, 0),
        field(4, &field(1, &schema.concat())),
        field(5, &field(1, b"")),
        number(7, 0),
    ];
    let raw = field(2, &field(7, &version.concat()));
    let decoded = to_json(&body("apiextensions.k8s.io/v1", "CustomResourceDefinition", &raw));
    let properties = json!({
        "list": {"items": {"type": "string"}},
        "map": {"additionalProperties": {"type": "string"}},
        "closed": {"additionalProperties": false},
        "choice": {"enum": [1, null]},
    });
    let version = json!({
        "name": "v1", "served": true, "storage": false,
        "schema": {"openAPIV3Schema": {"properties": properties}},
        "subresources": {"status": {}},
    });
    assert_eq!(decoded.unwrap(), definition(&version));
}

#[test]
fn every_shape_of_a_schema_survives_encoding() {
    let schema = json!({
        "default": {"a": [1]}, "minimum": 0, "maximum": 1.5, "minLength": 0, "enum": ["a", null],
        "items": [{"type": "string"}], "additionalItems": true,
        "additionalProperties": {"items": {"x-kubernetes-preserve-unknown-fields": true}},
        "dependencies": {"a": ["b"], "c": {"required": ["d"]}},
        "x-kubernetes-validations": [{"rule": "true", "optionalOldSelf": false}],
    });
    let object =
        definition(&json!({"schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}));
    assert_eq!(to_json(&encode::from_json(&object).unwrap()).unwrap(), object);
}
