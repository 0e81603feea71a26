//! What API servers, controllers and workers have to agree on to serve Ingress.
//!
//! ```text
//! API server   creates the IngressClass CLASS; lets serving nodes read the TLS Secrets of its Ingresses
//! worker       serves the Ingresses whose class has CONTROLLER
//! controller   writes the addresses of the serving nodes into their status
//! ```

use std::collections::BTreeSet;

use k8s_openapi::api::{
    core::v1::{Node, Service, ServicePort},
    networking::v1::{Ingress, IngressBackend, IngressClass, ServiceBackendPort},
};

use crate::Object;

/// The IngressClass that the API servers create.
pub const CLASS: &str = "kontiki";

/// `spec.controller` of the classes that workers serve.
pub const CONTROLLER: &str = "kontiki.dev/ingress";

/// Label of the nodes that serve Ingress. While no node has it, all do. Kubelets cannot set it on
/// their own nodes.
pub const NODE_LABEL: &str = "node-role.kubernetes.io/ingress";

/// The ConfigMap in which the leader publishes the API version of each Gateway API resource, so
/// that nodes need not watch CRDs. It exists only while Gateway API is served.
pub const GATEWAY_VERSIONS: &str = "kontiki-gateway-api";
pub const GATEWAY_VERSIONS_NAMESPACE: &str = "kube-system";

/// The hop limit (TTL) of all packets that the proxy sends to backends. By it, a node's network
/// policies tell the proxy from the node's other programs, such as probes. Unlike a packet mark, a
/// socket gets it without a capability. Systems begin with 64, 128 or 255.
pub const PROXY_HOP_LIMIT: u32 = 99;

/// The annotation that named the class before the field existed.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// The class that an Ingress names.
#[must_use]
pub fn class(ingress: &Ingress) -> Option<&str> {
    let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_deref());
    named.or_else(|| ingress.annotation(CLASS_ANNOTATION))
}

/// Whether workers serve the Ingresses of a class.
#[must_use]
pub fn is_ours(class: &IngressClass) -> bool {
    class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER)
}

/// Names of the Secrets with certificates that an Ingress refers to.
pub fn secrets(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let tls = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    tls.filter_map(|tls| tls.secret_name.as_deref()).filter(|name| !name.is_empty())
}

/// All backends of an Ingress.
pub fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressBackend> {
    let spec = ingress.spec.as_ref();
    let rules = spec.into_iter().flat_map(|spec| spec.rules.iter().flatten());
    let paths = rules.filter_map(|rule| rule.http.as_ref()).flat_map(|http| &http.paths);
    spec.and_then(|spec| spec.default_backend.as_ref())
        .into_iter()
        .chain(paths.map(|path| &path.backend))
}

/// The port of a Service that a backend names.
#[must_use]
pub fn service_port<'a>(
    service: &'a Service,
    wanted: &ServiceBackendPort,
) -> Option<&'a ServicePort> {
    let mut ports = service.spec.as_ref()?.ports.iter().flatten();
    ports.find(|port| match (&wanted.name, wanted.number) {
        (Some(name), _) if !name.is_empty() => port.name.as_ref() == Some(name),
        (_, number) => Some(port.port) == number,
    })
}

/// The nodes that serve Ingress: those with [`NODE_LABEL`], or all if none has it.
pub fn serving_nodes<'a>(nodes: impl Iterator<Item = &'a Node> + Clone) -> BTreeSet<&'a str> {
    let has_label =
        |node: &&Node| node.metadata.labels.as_ref().is_some_and(|l| l.contains_key(NODE_LABEL));
    let any = nodes.clone().any(|node| has_label(&node));
    nodes.filter(|node| !any || has_label(node)).map(Object::name).collect()
}

#[cfg(test)]
mod tests {
    use kontiki_json::json;

    use super::*;

    fn node(name: &str, labels: &[&str]) -> Node {
        let mut node = Node::default();
        node.metadata.name = Some(name.to_owned());
        let labels = labels.iter().map(|label| ((*label).to_owned(), String::new()));
        node.metadata.labels = Some(labels.collect());
        node
    }

    #[test]
    fn all_nodes_serve_until_one_has_the_label() {
        let (plain, chosen) = (node("a", &["x"]), node("b", &[NODE_LABEL]));
        assert_eq!(serving_nodes([&plain].into_iter()), BTreeSet::from(["a"]));
        assert_eq!(serving_nodes([&plain, &chosen].into_iter()), BTreeSet::from(["b"]));
    }

    #[test]
    fn class_is_named_by_the_field_or_by_the_old_annotation() {
        let ingress = |value: kontiki_json::Value| Ingress::from_value(value).unwrap();
        let named = ingress(json!({"spec": {"ingressClassName": "kontiki"}}));
        let annotated =
            ingress(json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "nginx"}}}));
        assert_eq!(class(&named), Some("kontiki"));
        assert_eq!(class(&annotated), Some("nginx"));
        assert_eq!(class(&ingress(json!({}))), None);
    }
}
