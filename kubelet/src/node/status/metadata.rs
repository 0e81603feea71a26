//! The Node's labels, annotations and taints at its registration.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::api::core::v1::{Node, NodeSpec, NodeStatus};
use kontiki_api::local_volumes::DIRECTORY_ANNOTATION;

use crate::{options::Options, runtime::import::architecture};

/// Returns the labels that the kubelet sets on its node.
pub fn default_labels(options: &Options) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::from([
        ("kubernetes.io/hostname".to_owned(), options.node_name.clone()),
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("kubernetes.io/arch".to_owned(), architecture().to_owned()),
        ("beta.kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("beta.kubernetes.io/arch".to_owned(), architecture().to_owned()),
    ]);
    labels.extend(options.node_labels.clone());
    labels
}

/// Returns the annotations that the kubelet sets on its Node. A value of `None` removes the
/// annotation.
pub fn annotations(
    options: &Options,
    local_volumes: Option<&Path>,
) -> BTreeMap<String, Option<String>> {
    let directory = local_volumes.map(|directory| directory.display().to_string());
    [
        (DIRECTORY_ANNOTATION.to_owned(), directory),
        options.cloud.annotation(&options.node_addresses),
    ]
    .into()
}

/// Returns whether any annotation in `wanted` has to be added to the Node, changed or removed.
pub fn needs_annotations(node: &Node, wanted: &BTreeMap<String, Option<String>>) -> bool {
    let known = node.metadata.annotations.as_ref();
    wanted.iter().any(|(key, value)| known.and_then(|known| known.get(key)) != value.as_ref())
}

/// Returns the Node object to register.
pub fn registration(
    options: &Options,
    annotations: BTreeMap<String, Option<String>>,
    status: NodeStatus,
) -> Node {
    let mut node = Node {
        spec: Some(NodeSpec {
            provider_id: options.cloud.provider_id.clone(),
            taints: Some(options.cloud.taints(&options.node_taints))
                .filter(|taints| !taints.is_empty()),
            ..NodeSpec::default()
        }),
        status: Some(status),
        ..Node::default()
    };
    node.metadata.name = Some(options.node_name.clone());
    node.metadata.labels = Some(default_labels(options));
    let annotations = annotations.into_iter().filter_map(|(key, value)| Some((key, value?)));
    let annotations = annotations.chain(options.first_annotations.clone());
    node.metadata.annotations =
        Some(annotations.collect()).filter(|all: &BTreeMap<_, _>| !all.is_empty());
    node
}
