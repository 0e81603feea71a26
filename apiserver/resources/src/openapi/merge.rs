//! Adds the documents of other API servers to that of this one, in version 2.

use std::collections::BTreeMap;

use kontiki_api::catalogue::GroupVersion;
use kontiki_json::{CompactString, Map, Value};

const DEFINITION: &str = "#/definitions/";
const PARAMETER: &str = "#/parameters/";

/// Adds the paths that another document has for a version of a group, and the definitions that they
/// need. Paths that this document has for it are removed.
pub(super) fn add(document: &mut Value, mut other: Value, version: &GroupVersion) {
    let prefix = format!("/apis/{version}/");
    let mut paths = take(&mut other, "paths");
    paths.retain(|path, _| path.starts_with(&prefix));
    let shared = take(&mut other, "parameters");
    paths.values_mut().for_each(|path| insert_shared(path, &shared));
    let mut added = reachable(&mut paths, &take(&mut other, "definitions"));
    let mut merged = take(document, "definitions");
    let names = free_names(&merged, &added);
    let mut rename = |reference: &mut CompactString| {
        let name = reference.strip_prefix(DEFINITION).and_then(|name| names.get(name));
        if let Some(name) = name {
            *reference = format!("{DEFINITION}{name}").into();
        }
    };
    added.values_mut().for_each(|definition| references(definition, &mut rename));
    paths.values_mut().for_each(|path| references(path, &mut rename));
    merged.extend(added.into_iter().map(|(name, definition)| match names.get(&name) {
        Some(other) => (other.into(), definition),
        None => (name, definition),
    }));
    document["definitions"] = merged.into();
    let mut all = take(document, "paths");
    all.retain(|path, _| !path.starts_with(&prefix));
    all.extend(paths);
    document["paths"] = all.into();
}

fn take(document: &mut Value, field: &str) -> Map {
    match document.get_mut(field).map(Value::take) {
        Some(Value::Object(map)) => map,
        _ => Map::new(),
    }
}

/// Replaces references to shared parameters with the parameters.
fn insert_shared(path: &mut Value, shared: &Map) {
    let Some(path) = path.as_object_mut() else { return };
    for (field, value) in path {
        let list = if field == "parameters" { Some(value) } else { value.get_mut("parameters") };
        for parameter in list.and_then(Value::as_array_mut).into_iter().flatten() {
            let name = parameter["$ref"].as_str().and_then(|name| name.strip_prefix(PARAMETER));
            if let Some(found) = name.and_then(|name| shared.get(name)) {
                *parameter = found.clone();
            }
        }
    }
}

/// The definitions that paths refer to, directly or through others.
fn reachable(paths: &mut Map, definitions: &Map) -> Map {
    let mut found = Map::new();
    let mut pending = Vec::new();
    let collect = |value: &mut Value, pending: &mut Vec<String>| {
        references(value, &mut |reference| {
            pending.extend(reference.strip_prefix(DEFINITION).map(str::to_owned));
        });
    };
    paths.values_mut().for_each(|path| collect(path, &mut pending));
    while let Some(name) = pending.pop() {
        if found.contains_key(&name) {
            continue;
        }
        let Some(definition) = definitions.get(&name) else { continue };
        let mut definition = definition.clone();
        collect(&mut definition, &mut pending);
        found.insert(name, definition);
    }
    found
}

/// New names for definitions that exist with other contents, as upstream: `NAME_v2` and so on.
fn free_names(existing: &Map, added: &Map) -> BTreeMap<CompactString, String> {
    let differs = |(name, definition): &(&CompactString, &Value)| {
        existing.get(name).is_some_and(|known| known != *definition)
    };
    let rename = |(name, definition): (&CompactString, &Value)| {
        let mut names = (2_u64..).map(|number| format!("{name}_v{number}"));
        let is_free = |name: &String| match existing.get(name) {
            Some(known) => known == definition,
            None => !added.contains_key(name),
        };
        Some((name.clone(), names.find(is_free)?))
    };
    added.iter().filter(differs).filter_map(rename).collect()
}

/// Calls `visit` for all references.
fn references(value: &mut Value, visit: &mut impl FnMut(&mut CompactString)) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                match value {
                    Value::String(reference) if key == "$ref" => visit(reference),
                    value => references(value, visit),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| references(item, visit)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    #[test]
    fn document_gets_the_paths_of_one_version_with_their_definitions() {
        let path = |name: &str| json!({"get": {"schema": {"$ref": format!("{DEFINITION}{name}")}}});
        let mut document = json!({
            "paths": {"/apis/a/v1/own": path("Own"), "/apis/b/v1/former": path("Own")},
            "definitions": {"Own": {"type": "object"}, "Time": {"format": "date-time"}},
        });
        let mut flunders = path("Flunder");
        flunders["parameters"] = json!([{"$ref": "#/parameters/pretty"}]);
        let other = json!({
            "paths": {"/apis/b/v1/flunders": flunders, "/apis/b/v2/other": path("Other")},
            "parameters": {"pretty": {"name": "pretty", "in": "query"}},
            "definitions": {
                "Flunder": {"properties": {
                    "own": {"$ref": "#/definitions/Own"}, "time": {"$ref": "#/definitions/Time"},
                }},
                "Own": {"type": "string"}, "Time": {"format": "date-time"}, "Other": {},
            },
        });
        let version = GroupVersion::parse("b/v1");
        add(&mut document, other.clone(), &version);
        let mut flunders = path("Flunder");
        flunders["parameters"] = json!([{"name": "pretty", "in": "query"}]);
        let expected = json!({
            "paths": {"/apis/a/v1/own": path("Own"), "/apis/b/v1/flunders": flunders},
            "definitions": {
                "Own": {"type": "object"}, "Time": {"format": "date-time"},
                "Flunder": {"properties": {
                    "own": {"$ref": "#/definitions/Own_v2"}, "time": {"$ref": "#/definitions/Time"},
                }},
                "Own_v2": {"type": "string"},
            },
        });
        assert_eq!(document, expected);
        let version = GroupVersion::parse("b/v3");
        add(&mut document, other, &version);
        assert_eq!(document, expected);
    }

    #[test]
    fn document_without_paths_adds_nothing() {
        let mut document = json!({"paths": {}, "definitions": {}});
        let before = document.clone();
        for other in [json!(null), json!([]), json!({"paths": [], "definitions": "none"})] {
            add(&mut document, other, &GroupVersion::parse("b/v1"));
            assert_eq!(document, before);
        }
    }
}
