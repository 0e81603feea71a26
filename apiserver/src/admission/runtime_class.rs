//! Applies overhead and scheduling of a pod's RuntimeClass.

use kontiki_api::Status;
use kontiki_json::{Value, json};

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

pub(super) struct RuntimeClass;

impl Plugin for RuntimeClass {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, "", "pods") {
            return Ok(());
        }
        let Some(class) = class_of(cluster, attributes)? else { return Ok(()) };
        let mut spec = attributes.object["spec"].take();
        let applied = apply(&mut spec, &class);
        attributes.object["spec"] = spec;
        applied.map_err(|why| attributes.forbidden(&why))
    }

    async fn validate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, "", "pods") {
            return Ok(());
        }
        let class = class_of(cluster, attributes)?;
        let promised = class.as_ref().map_or(&Value::Null, |class| &class["overhead"]["podFixed"]);
        let overhead = &attributes.object["spec"]["overhead"];
        if is_empty(overhead) || overhead == promised {
            return Ok(());
        }
        Err(attributes.forbidden(if is_empty(promised) {
            "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead"
        } else {
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"
        }))
    }
}

fn is_empty(list: &Value) -> bool {
    list.as_object().is_none_or(kontiki_json::Map::is_empty)
}

fn class_of(
    cluster: ClusterReader<'_>,
    attributes: &Attributes<'_>,
) -> Result<Option<Value>, Status> {
    let name = attributes.object["spec"]["runtimeClassName"].as_str().unwrap_or_default();
    if name.is_empty() {
        return Ok(None);
    }
    let class = cluster.caches.get_if_served("node.k8s.io", "runtimeclasses", "", name);
    let class = class.ok_or_else(|| {
        attributes.forbidden(&format!("pod rejected: RuntimeClass {name:?} not found"))
    })?;
    Ok(Some(class.value()))
}

/// Applies a class to the spec of a pod.
fn apply(spec: &mut Value, class: &Value) -> Result<(), String> {
    let overhead = &class["overhead"]["podFixed"];
    if !is_empty(overhead) {
        if !is_empty(&spec["overhead"]) && spec["overhead"] != *overhead {
            return Err(
                "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"
                    .to_owned(),
            );
        }
        spec["overhead"] = overhead.clone();
    }
    let scheduling = &class["scheduling"];
    for (key, value) in scheduling["nodeSelector"].as_object().into_iter().flatten() {
        if !spec["nodeSelector"].is_object() {
            spec["nodeSelector"] = json!({});
        }
        let own = &mut spec["nodeSelector"][key];
        if !own.is_null() && own != value {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {}; \
                 pod.spec.nodeSelector[{key}] = {}",
                text(value),
                text(own)
            ));
        }
        *own = value.clone();
    }
    for toleration in scheduling["tolerations"].as_array().into_iter().flatten() {
        if !spec["tolerations"].is_array() {
            spec["tolerations"] = json!([]);
        }
        if let Some(own) = spec["tolerations"].as_array_mut()
            && !own.contains(toleration)
        {
            own.push(toleration.clone());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_class_sets_overhead_and_scheduling() {
        let class = json!({
            "overhead": {"podFixed": {"cpu": "10m"}},
            "scheduling": {"nodeSelector": {"a": "b"}, "tolerations": [{"key": "k"}]},
        });
        let mut spec = json!({"nodeSelector": {"c": "d"}});
        apply(&mut spec, &class).unwrap();
        assert_eq!(
            spec,
            json!({
                "nodeSelector": {"c": "d", "a": "b"}, "overhead": {"cpu": "10m"},
                "tolerations": [{"key": "k"}],
            })
        );
        assert_eq!(
            apply(&mut json!({"nodeSelector": {"a": "x"}}), &class).unwrap_err(),
            "conflict: runtimeClass.scheduling.nodeSelector[a] = b; pod.spec.nodeSelector[a] = x"
        );
        assert_eq!(
            apply(&mut json!({"overhead": {"cpu": "1"}}), &class).unwrap_err(),
            "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead"
        );
    }
}
