//! Sequences of writes by several managers, and the resulting managed fields.

use kontiki_json::{Value, json};

use super::*;
use crate::{fieldpath, meta};

mod properties;
mod scenarios;

/// An object and its writers. Every write is a minute after the previous one.
struct Scenario {
    api_version: &'static str,
    kind: &'static str,
    live: Option<Value>,
    minute: i64,
}

impl Scenario {
    fn new(api_version: &'static str, kind: &'static str) -> Scenario {
        Scenario { api_version, kind, live: None, minute: 0 }
    }

    fn scope<'a>(&self, subresource: &'a str) -> RequestScope<'a> {
        let (group, version) = self.api_version.split_once('/').unwrap_or(("", self.api_version));
        let schema = Schema::builtin();
        RequestScope {
            schema,
            type_id: schema.kind(group, version, self.kind).expect("a kind"),
            api_version: self.api_version,
            kind: self.kind,
            subresource,
            filter: match subresource {
                "status" => FieldFilter::Include(&[&["status"]]),
                _ => FieldFilter::Exclude(&[&["status"]]),
            },
            // The fields in these tests have the same names in all versions.
            convert: &|object: &Value, _: &str, to: &str| {
                let mut object = object.clone();
                object["apiVersion"] = to.into();
                Some(object)
            },
        }
    }

    fn now(&mut self) -> jiff::Timestamp {
        self.minute += 1;
        jiff::Timestamp::from_second(self.minute * 60).expect("a time")
    }

    fn with_identity(&self, mut object: Value) -> Value {
        object["apiVersion"] = self.api_version.into();
        object["kind"] = self.kind.into();
        object["metadata"]["name"] = "a".into();
        object
    }

    /// Updates the object, or creates it.
    fn update(&mut self, manager: &str, object: Value) -> &mut Scenario {
        self.update_subresource(manager, "", object)
    }

    fn update_subresource(
        &mut self,
        manager: &str,
        subresource: &str,
        object: Value,
    ) -> &mut Scenario {
        let now = self.now();
        let mut new = self.with_identity(object);
        update(&self.scope(subresource), self.live.as_ref(), &mut new, manager, now);
        if let Some(live) = &self.live {
            keep_timestamps_if_unchanged(&mut new, live);
        }
        meta::set(&mut new, "uid", Some("u".into()));
        self.live = Some(new);
        self
    }

    fn try_apply(&mut self, manager: &str, config: Value, force: bool) -> Result<(), ApplyError> {
        let now = self.now();
        let config = self.with_identity(config);
        let configuration = ApplyConfiguration { config: &config, manager, force, now };
        let mut new = normalized(apply(&self.scope(""), self.live.as_ref(), &configuration)?);
        if let Some(live) = &self.live {
            keep_timestamps_if_unchanged(&mut new, live);
        }
        meta::set(&mut new, "uid", Some("u".into()));
        self.live = Some(new);
        Ok(())
    }

    fn apply(&mut self, manager: &str, config: Value) -> &mut Scenario {
        self.try_apply(manager, config, false).expect("no conflict");
        self
    }

    fn force(&mut self, manager: &str, config: Value) -> &mut Scenario {
        self.try_apply(manager, config, true).expect("forced");
        self
    }

    /// The error message of an apply.
    fn apply_error(&mut self, manager: &str, config: Value) -> String {
        let apply_error = self.try_apply(manager, config, false).expect_err("an error");
        apply_error.status().message
    }

    /// The object without the fields that identify it.
    fn object(&self) -> Value {
        let mut object = self.live.clone().expect("an object");
        let map = object.as_object_mut().expect("an object");
        map.shift_remove("apiVersion");
        map.shift_remove("kind");
        let metadata = meta::metadata_mut(&mut object);
        for field in ["managedFields", "name", "uid"] {
            metadata.shift_remove(field);
        }
        if metadata.is_empty() {
            object.as_object_mut().expect("an object").shift_remove("metadata");
        }
        object
    }

    /// `MANAGER OPERATION[/SUBRESOURCE] @MINUTE: PATHS`, a line each.
    fn managers(&self) -> String {
        let live = self.live.as_ref().expect("an object");
        let entries = live["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
        let lines = entries.iter().map(|entry| {
            let text = |field: &str| entry[field].as_str().unwrap_or_default();
            let subresource = match text("subresource") {
                "" => String::new(),
                name => format!("/{name}"),
            };
            let minute = meta::parse_time(text("time"))
                .map_or("-".to_owned(), |time| (time.as_second() / 60).to_string());
            let set = fieldpath::decode(&entry["fieldsV1"]).expect("a set");
            let paths: Vec<String> = set.paths().iter().map(ToString::to_string).collect();
            format!(
                "{} {}{subresource} @{minute}: {}",
                text("manager"),
                text("operation"),
                paths.join(" ")
            )
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Removes nulls, empty lists, labels and specs, as decoding into an object does.
fn normalized(value: Value) -> Value {
    let nothing = |key: &str, value: &Value| match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => matches!(key, "labels" | "spec") && map.is_empty(),
        _ => false,
    };
    match value {
        Value::Object(map) => map
            .into_iter()
            .map(|(key, value)| (key, normalized(value)))
            .filter(|(key, value)| !nothing(key, value))
            .collect(),
        Value::Array(items) => items.into_iter().map(normalized).collect(),
        plain => plain,
    }
}

fn config_map(data: impl Into<Value>) -> Value {
    json!({"data": data.into()})
}
