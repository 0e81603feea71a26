//! Copies the zone and region of a node to its pods, which can read them by the downward API.

use kontiki_api::{Status, meta, selector::Labels};
use kontiki_json::Value;

use super::{Attributes, Operation, Plugin};
use crate::cluster_reader::ClusterReader;

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

pub(super) struct PodTopologyLabels;

impl Plugin for PodTopologyLabels {
    async fn mutate(
        &self,
        cluster: ClusterReader<'_>,
        attributes: &mut Attributes<'_>,
    ) -> Result<(), Status> {
        if attributes.is(Operation::Create, "", "pods")
            && let Some(node) = attributes.object["spec"]["nodeName"].as_str().map(str::to_owned)
        {
            copy(cluster, &node, attributes.object);
        }
        Ok(())
    }
}

pub(super) fn label_binding(cluster: ClusterReader<'_>, binding: &mut Value) {
    if binding["target"]["kind"] == "Node"
        && let Some(node) = binding["target"]["name"].as_str().map(str::to_owned)
    {
        copy(cluster, &node, binding);
    }
}

fn copy(cluster: ClusterReader<'_>, node: &str, object: &mut Value) {
    let Some(node) = cluster.caches.get("", "nodes", "", node) else { return };
    for key in LABELS {
        if let Some(value) = node.labels.label(key) {
            meta::set_label(object, key, value);
        }
    }
}
