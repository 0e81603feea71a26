//! The table columns of a custom resource.

use jiff::Timestamp;
use kontiki_api::{age::age, jsonpath::JsonPath, meta};
use kontiki_json::{Value, json};

/// The columns after the name.
#[derive(Debug)]
pub(super) struct Columns(Vec<Column>);

#[derive(Debug)]
struct Column {
    definition: Value,
    kind: Kind,
    path: JsonPath,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Boolean,
    Date,
    Integer,
    Number,
    String,
}

impl Columns {
    /// Reads `additionalPrinterColumns`; without any, there is the age. Columns after one whose path
    /// is not valid are left out.
    pub(super) fn new(declared: &Value) -> Columns {
        let age =
            json!([{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}]);
        let declared = declared.as_array().filter(|columns| !columns.is_empty());
        let columns = declared.or_else(|| age.as_array()).into_iter().flatten();
        Columns(columns.map_while(Column::new).collect())
    }

    pub(super) fn definitions(&self) -> Value {
        let name = json!({
            "name": "Name", "type": "string", "format": "name", "description": "", "priority": 0,
        });
        let columns = self.0.iter().map(|column| column.definition.clone());
        std::iter::once(name).chain(columns).collect()
    }

    pub(super) fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let columns = self.0.iter().map(|column| column.cell(object, now));
        std::iter::once(meta::name(object).into()).chain(columns).collect()
    }
}

impl Column {
    fn new(declared: &Value) -> Option<Column> {
        let text = |field: &str| declared[field].as_str().unwrap_or_default();
        let path = text("jsonPath");
        let description = match text("description") {
            "" => format!("Custom resource definition column (in JSONPath format): {path}"),
            own => own.to_owned(),
        };
        let kind = match text("type") {
            "boolean" => Kind::Boolean,
            "date" => Kind::Date,
            "integer" => Kind::Integer,
            "number" => Kind::Number,
            _ => Kind::String,
        };
        Some(Column {
            definition: json!({
                "name": text("name"),
                "type": text("type"),
                "format": text("format"),
                "description": description,
                "priority": declared["priority"].as_i64().unwrap_or_default(),
            }),
            kind,
            path: JsonPath::parse(path).ok()?,
        })
    }

    /// The first value at the path; null if there is none, or one of another type.
    fn cell(&self, object: &Value, now: Timestamp) -> Value {
        let found = self.path.find(object).unwrap_or_default();
        let Some(value) = found.first() else { return Value::Null };
        match self.kind {
            Kind::String => shown(value).into(),
            Kind::Boolean => value.as_bool().into(),
            Kind::Integer => whole(value).into(),
            Kind::Number => value.as_f64().into(),
            Kind::Date => match value.as_str() {
                None => Value::Null,
                Some("") => "<unknown>".into(),
                Some(text) if meta::parse_time(text).is_none() => "<invalid>".into(),
                Some(text) => age(text, now).into(),
            },
        }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "fractions are cut off")]
fn whole(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_f64().map(|number| number as i64))
}

/// A value as text; objects and lists as JSON.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "<no value>".to_owned(),
        Value::String(text) => text.to_string(),
        Value::Object(_) | Value::Array(_) => {
            let mut sorted = value.clone();
            sorted.sort_all_objects();
            sorted.to_string()
        }
        plain => plain.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_the_values_at_the_paths_of_the_columns() {
        let now: Timestamp = "2026-01-01T00:02:00Z".parse().unwrap();
        let object = json!({
            "metadata": {"name": "one", "creationTimestamp": "2026-01-01T00:00:30Z"},
            "spec": {"size": 3, "ratio": 0.5, "on": true, "map": {"b": 1, "a": "x"}, "none": null,
                "when": "soon"},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        let cases = [
            ("string", ".status.conditions[?(@.type==\"Ready\")].status", json!("True")),
            ("string", ".status.conditions[?(@.type==\"Other\")].status", json!(null)),
            ("string", ".spec.size", json!("3")),
            ("string", ".spec.map", json!("{\"a\":\"x\",\"b\":1}")),
            ("string", ".spec.none", json!("<no value>")),
            ("integer", ".spec.size", json!(3)),
            ("integer", ".spec.ratio", json!(0)),
            ("integer", ".spec.on", json!(null)),
            ("number", ".spec.ratio", json!(0.5)),
            ("boolean", ".spec.on", json!(true)),
            ("date", ".metadata.creationTimestamp", json!("90s")),
            ("date", ".spec.when", json!("<invalid>")),
            ("date", ".spec.missing", json!(null)),
        ];
        for (kind, path, expected) in cases {
            let columns = Columns::new(&json!([{"name": "X", "type": kind, "jsonPath": path}]));
            assert_eq!(columns.cells(&object, now), [json!("one"), expected], "{kind} {path}");
        }
    }

    #[test]
    fn definition_without_columns_shows_the_age() {
        let names = |declared: &Value| {
            let definitions = Columns::new(declared).definitions();
            let names = definitions.as_array().unwrap().iter().map(|column| column["name"].clone());
            names.collect::<Value>()
        };
        assert_eq!(names(&Value::Null), json!(["Name", "Age"]));
        let broken = json!([{"name": "A", "type": "string", "jsonPath": ".a"},
            {"name": "B", "type": "string", "jsonPath": ".b["}, {"name": "C", "jsonPath": ".c"}]);
        assert_eq!(names(&broken), json!(["Name", "A"]));
    }
}
