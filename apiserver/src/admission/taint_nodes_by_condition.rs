//! Taints new nodes as not ready; a controller removes the taint.

use kontiki_api::Status;
use kontiki_json::json;

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

const NOT_READY: &str = "node.kubernetes.io/not-ready";

pub(super) struct TaintNodesByCondition;

impl Plugin for TaintNodesByCondition {
    async fn mutate(
        &self,
        _: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if !attributes.is(Operation::Create, "", "nodes") {
            return Ok(());
        }
        if !attributes.object["spec"].is_object() {
            attributes.object["spec"] = json!({});
        }
        let taints = &mut attributes.object["spec"]["taints"];
        if !taints.is_array() {
            *taints = json!([]);
        }
        if let Some(taints) = taints.as_array_mut()
            && !taints.iter().any(|t| t["key"] == NOT_READY && t["effect"] == "NoSchedule")
        {
            taints.push(json!({"key": NOT_READY, "effect": "NoSchedule"}));
        }
        Ok(())
    }
}
