//! Sets the default tolerations for not-ready and unreachable nodes.

use std::time::Duration;

use kontiki_api::Status;
use kontiki_json::{Value, json};

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

pub(super) struct DefaultTolerationSeconds;

impl Plugin for DefaultTolerationSeconds {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        let bare = attributes.subresource.is_empty();
        let pods =
            attributes.resource.row.resource == "pods" && attributes.resource.row.group.is_empty();
        if !bare || !pods || attributes.operation == Operation::Delete {
            return Ok(());
        }
        let options = &cluster.options;
        tolerate(
            attributes.object,
            "node.kubernetes.io/not-ready",
            options.default_not_ready_toleration,
        );
        tolerate(
            attributes.object,
            "node.kubernetes.io/unreachable",
            options.default_unreachable_toleration,
        );
        Ok(())
    }
}

fn tolerate(pod: &mut Value, key: &str, period: Duration) {
    let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) else { return };
    let list = spec.entry("tolerations").or_insert_with(|| json!([]));
    let Some(list) = list.as_array_mut() else { return };
    let covered = list.iter().any(|toleration| {
        let own = toleration["key"].as_str().unwrap_or_default();
        let effect = toleration["effect"].as_str().unwrap_or_default();
        (own == key || own.is_empty()) && matches!(effect, "NoExecute" | "")
    });
    if !covered {
        list.push(json!({
            "key": key, "operator": "Exists", "effect": "NoExecute",
            "tolerationSeconds": period.as_secs(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_tolerations_are_honoured() {
        let tolerations = |pod: Value| {
            let mut pod = pod;
            tolerate(&mut pod, "a", Duration::from_secs(5));
            pod["spec"]["tolerations"].as_array().unwrap().len()
        };
        assert_eq!(tolerations(json!({"spec": {}})), 1);
        assert_eq!(tolerations(json!({"spec": {"tolerations": [{"operator": "Exists"}]}})), 1);
        let other = json!({"key": "a", "operator": "Exists", "effect": "NoSchedule"});
        assert_eq!(tolerations(json!({"spec": {"tolerations": [other]}})), 2);
    }
}
