//! Applies LimitRanges: default requests and limits, and their minimum and maximum.

mod constraints;

use kontiki_api::{Status, meta, quantity::Quantity, quota::ComputeResources};
use kontiki_json::{Map, Value, json};

use self::constraints::check_limit;
use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

/// The annotation in which upstream records the defaults it has set.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";

pub(super) struct LimitRanger;

impl Plugin for LimitRanger {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, "", "pods") {
            return Ok(());
        }
        for range in cluster.caches.in_namespace("", "limitranges", attributes.namespace) {
            set_defaults(attributes.object, &range.value());
        }
        Ok(())
    }

    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        let row = &attributes.resource.row;
        let pods = row.group.is_empty() && row.resource == "pods";
        let claims = row.group.is_empty() && row.resource == "persistentvolumeclaims";
        let applies = match attributes.operation {
            Operation::Create => (pods || claims) && attributes.subresource.is_empty(),
            // Resources change only through `resize`.
            Operation::Update => {
                pods && attributes.subresource == "resize"
                    || claims && attributes.subresource.is_empty()
            }
            Operation::Delete | Operation::Connect => false,
        };
        if !applies {
            return Ok(());
        }
        for range in cluster.caches.in_namespace("", "limitranges", attributes.namespace) {
            let found = violations(attributes.object, &range.value(), pods);
            match found.as_slice() {
                [] => {}
                [one] => return Err(attributes.forbidden(one)),
                all => return Err(attributes.forbidden(&format!("[{}]", all.join(", ")))),
            }
        }
        Ok(())
    }
}

fn limits(range: &Value) -> impl Iterator<Item = &Value> {
    range["spec"]["limits"].as_array().into_iter().flatten()
}

fn quantities(list: &Value) -> impl Iterator<Item = (&str, &str)> {
    let mut all: Vec<(&str, &str)> = list
        .as_object()
        .into_iter()
        .flatten()
        .filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)))
        .collect();
    all.sort_unstable();
    all.into_iter()
}

/// Sets the default requests and limits of a pod's containers, and records them in the annotation.
fn set_defaults(pod: &mut Value, range: &Value) {
    let (mut requests, mut wanted) = (Map::new(), Map::new());
    for limit in limits(range).filter(|limit| limit["type"] == "Container") {
        let copy = |from: &Value, to: &mut Map| {
            for (name, value) in from.as_object().into_iter().flatten() {
                to.insert(name.clone(), value.clone());
            }
        };
        copy(&limit["defaultRequest"], &mut requests);
        copy(&limit["default"], &mut wanted);
    }
    if requests.is_empty() && wanted.is_empty() {
        return;
    }
    let mut defaulted = Vec::new();
    for (field, word) in [("initContainers", "init container"), ("containers", "container")] {
        let containers = pod["spec"].get_mut(field).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let name = meta_name(container);
            for (list, defaults, what) in
                [("requests", &requests, "request"), ("limits", &wanted, "limit")]
            {
                let set = set_missing(container, list, defaults);
                if !set.is_empty() {
                    defaulted.push(format!("{} {what} for {word} {name}", set.join(", ")));
                }
            }
        }
    }
    if !defaulted.is_empty() {
        let text = format!("LimitRanger plugin set: {}", defaulted.join("; "));
        meta::set_annotation(pod, ANNOTATION, &text);
    }
}

fn meta_name(container: &Value) -> String {
    container["name"].as_str().unwrap_or_default().to_owned()
}

/// Sets missing values; returns their names in order.
fn set_missing(container: &mut Value, list: &str, defaults: &Map) -> Vec<String> {
    let Some(container) = container.as_object_mut() else { return Vec::new() };
    let mut set = Vec::new();
    if defaults.is_empty() {
        return set;
    }
    let resources = container.entry("resources").or_insert_with(|| json!({}));
    let Some(resources) = resources.as_object_mut() else { return set };
    let amounts = resources.entry(list).or_insert_with(|| json!({}));
    let Some(amounts) = amounts.as_object_mut() else { return set };
    for (name, value) in defaults {
        if !amounts.contains_key(name) {
            amounts.insert(name.clone(), value.clone());
            set.push(name.to_string());
        }
    }
    set.sort_unstable();
    set
}

/// The violations of a LimitRange.
fn violations(object: &Value, range: &Value, pod: bool) -> Vec<String> {
    let mut found = Vec::new();
    for limit in limits(range) {
        match limit["type"].as_str() {
            Some("Container") if pod => {
                for field in ["containers", "initContainers"] {
                    for container in object["spec"][field].as_array().into_iter().flatten() {
                        let asked = ComputeResources::from_resources(&container["resources"]);
                        found.extend(check_limit("Container", limit, &asked));
                    }
                }
            }
            Some("Pod") if pod => {
                found.extend(check_limit(
                    "Pod",
                    limit,
                    &ComputeResources::for_containers(&object["spec"]),
                ));
            }
            Some("PersistentVolumeClaim") if !pod => {
                let asked = ComputeResources::from_resources(&object["spec"]["resources"]);
                found.extend(constraints::check_claim_limit(limit, &asked));
            }
            _ => {}
        }
    }
    found
}

fn parsed(text: &str) -> Quantity {
    Quantity::parse(text).unwrap_or_default()
}

#[cfg(test)]
mod tests;
