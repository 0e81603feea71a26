//! Reads labels and selectable fields of an object, without building the rest of it.

use kontiki_api::catalogue::{Name, SelectableField};
use kontiki_json::Value;
use serde::de::Error;

use super::packed_strings::{Labels, PackedStrings};

/// The path of the labels.
static LABELS: [Name; 2] = [Name::Borrowed("metadata"), Name::Borrowed("labels")];

/// The labels, and the values of the fields in the order of the fields.
pub(super) fn peek(
    json: &[u8],
    fields: &[SelectableField],
) -> Result<(Labels, PackedStrings), serde_json::Error> {
    let paths = fields.iter().flat_map(|field| &field.paths).map(Vec::as_slice);
    let paths: Vec<&[Name]> = paths.chain([LABELS.as_slice()]).collect();
    let object = Value::parse_paths(json, &paths)?;
    if !object["metadata"].is_object() {
        return Err(Error::missing_field("metadata"));
    }
    let labels = match &object["metadata"]["labels"] {
        Value::Null => Labels::default(),
        Value::Object(labels) if labels.values().all(Value::is_string) => {
            let labels = labels.iter();
            Labels::pack(labels.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?))))
        }
        _ => return Err(Error::custom("metadata.labels is not a map of strings")),
    };
    let values: Vec<String> = fields.iter().map(|field| field.value(&object)).collect();
    Ok((labels, PackedStrings::pack(values.iter().map(String::as_str))))
}

#[cfg(test)]
mod tests {
    use kontiki_api::Catalogue;
    use kontiki_json::json;

    use super::*;

    #[test]
    fn peek_equals_parsed_object() {
        let catalogue = Catalogue::builtin();
        let objects = [
            json!({"metadata": {"labels": {"a": "1", "b": ""}, "name": "x"}, "spec": {
                "nodeName": "n", "hostNetwork": true, "containers": [{"nodeName": "y"}],
                "schedulerName": "", "unschedulable": true, "type": "ClusterIP",
            }, "status": {"phase": "Running", "podIP": "1.2.3.4", "replicas": 3},
                "involvedObject": {"name": "p", "kind": "Pod"}, "regarding": {"name": "q"},
                "type": "Opaque", "reason": "because", "source": {"component": "c"}}),
            json!({"spec": null, "status": 5, "metadata": {"labels": null}}),
            json!({"metadata": {}, "spec": {"nodeName": {"x": 1}}, "status": [{"phase": "x"}]}),
        ];
        for row in catalogue.resources() {
            for object in &objects {
                let (labels, fields) =
                    peek(object.to_string().as_bytes(), &row.selectable_fields).unwrap();
                for (at, field) in row.selectable_fields.iter().enumerate() {
                    let expected = field.value(object);
                    assert_eq!(fields.get(at), Some(expected.as_str()), "{} {object}", field.label);
                }
                let expected = object["metadata"]["labels"].as_object();
                let expected: Vec<(&str, &str)> = expected
                    .into_iter()
                    .flatten()
                    .map(|(key, value)| (key.as_str(), value.as_str().unwrap()))
                    .collect();
                assert_eq!(labels.iter().collect::<Vec<_>>(), expected);
            }
        }
    }

    #[test]
    fn peek_refuses_invalid_json() {
        for text in [
            "",
            "1",
            "{}",
            r#"{"metadata":1}"#,
            r#"{"metadata":{}} x"#,
            r#"{"metadata":{"labels":{"a":1}}}"#,
            r#"{"metadata":{"labels":[]}}"#,
            r#"{"metadata":{},"spec":{"a":}}"#,
        ] {
            assert!(peek(text.as_bytes(), &[]).is_err(), "{text}");
        }
        assert!(peek(br#"{"metadata":{}}"#, &[]).is_ok());
    }
}
