//! All objects of a cluster, and how two such inventories differ.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use kontiki_json::Value;
use kontiki_lab::Host;

use super::site::Site;
use crate::server::{items, text};

/// Lists every kind that is stored, except events. Widgets are asked for in their stored version,
/// which needs no webhook. Discovery reports an error if an aggregated API is down.
const LIST: &str = r#"
    export KUBECONFIG=$1
    kinds=$(kubectl api-resources --verbs=list,watch --output=name 2>/dev/null |
        sed '/^events/d; s/^widgets/&.v1alpha1/' | paste -sd,)
    kubectl get "$kinds" --all-namespaces --output=json
"#;

/// Objects by `KIND NAMESPACE/NAME` or `KIND NAME`, without what changes by itself: status,
/// resource version and managed fields.
#[derive(Clone, Debug, Default)]
pub(super) struct Inventory(BTreeMap<String, Value>);

/// One way in which an object differs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) object: String,
    /// `added`, `removed`, or the path of a field, such as `/spec/taints`.
    pub(super) change: String,
    values: Option<(Value, Value)>,
}

impl Inventory {
    pub(super) fn read(site: &Site, from: &Host, kubeconfig: &str) -> Result<Inventory> {
        let mut inventory = Inventory::default();
        inventory.insert(&site.script(from, LIST, &[kubeconfig])?.parse()?);
        Ok(inventory)
    }

    /// Adds or replaces the objects of a list.
    pub(super) fn insert(&mut self, list: &Value) {
        for object in items(&list["items"]) {
            let kind = text(&object["kind"]);
            let name = text(&object["metadata"]["name"]);
            let key = match object["metadata"]["namespace"].as_str() {
                Some(namespace) => format!("{kind} {namespace}/{name}"),
                // The name of a volume does not tell whose it is.
                None if kind == "PersistentVolume" => {
                    format!("{kind} {name} of {}", text(&object["spec"]["claimRef"]["name"]))
                }
                None => format!("{kind} {name}"),
            };
            let mut object = object.clone();
            object["status"].take();
            object["metadata"]["resourceVersion"].take();
            object["metadata"]["managedFields"].take();
            self.0.insert(key, object);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn differences(&self, later: &Inventory) -> Vec<Difference> {
        let whole = |object: &String, change: &str| Difference {
            object: object.clone(),
            change: change.to_owned(),
            values: None,
        };
        let added = later.0.keys().filter(|key| !self.0.contains_key(*key));
        let mut found = Vec::from_iter(added.map(|key| whole(key, "added")));
        for (key, before) in &self.0 {
            match later.0.get(key) {
                None => found.push(whole(key, "removed")),
                Some(after) if before["metadata"]["uid"] != after["metadata"]["uid"] => {
                    found.extend([whole(key, "removed"), whole(key, "added")]);
                }
                Some(after) => compare(key, "", before, after, &mut found),
            }
        }
        found
    }
}

/// Descends into maps, so that a difference names its field. Lists are compared as a whole.
fn compare(object: &str, path: &str, before: &Value, after: &Value, found: &mut Vec<Difference>) {
    if before == after {
        return;
    }
    let is_map = |value: &Value| value.is_object() || value.is_null();
    if !is_map(before) || !is_map(after) {
        let values = Some((before.clone(), after.clone()));
        found.push(Difference { object: object.to_owned(), change: path.to_owned(), values });
        return;
    }
    let maps = [before, after].into_iter().filter_map(Value::as_object);
    let mut keys = Vec::from_iter(maps.flat_map(|map| map.iter().map(|(key, _)| key.as_str())));
    keys.sort_unstable();
    keys.dedup();
    for key in keys {
        compare(object, &format!("{path}/{key}"), &before[key], &after[key], found);
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.object, self.change)?;
        let Some((before, after)) = &self.values else { return Ok(()) };
        write!(formatter, " was {:.200}, is {:.200}", before.to_string(), after.to_string())
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    fn inventory(jobs: &[(&str, &str, u32)]) -> Inventory {
        let job = |&(name, uid, parallelism): &(&str, &str, u32)| {
            json!({
                "kind": "Job", "metadata": {"name": name, "namespace": "shop", "uid": uid},
                "spec": {"parallelism": parallelism}, "status": {"active": parallelism},
            })
        };
        let mut inventory = Inventory::default();
        inventory.insert(&json!({"items": Value::from_iter(jobs.iter().map(job))}));
        inventory
    }

    #[test]
    fn an_object_with_another_uid_is_another_object() {
        let before = inventory(&[("changed", "1", 1), ("kept", "2", 1), ("replaced", "3", 1)]);
        let after = inventory(&[("changed", "1", 2), ("kept", "2", 1), ("replaced", "4", 1)]);
        let found = Vec::from_iter(before.differences(&after).iter().map(Difference::to_string));
        let expected = [
            "Job shop/changed: /spec/parallelism was 1, is 2",
            "Job shop/replaced: removed",
            "Job shop/replaced: added",
        ];
        assert_eq!(found, expected);
    }
}
