//! The node authorizer: a node may access its own Node, Lease and pods, and the objects that they
//! refer to. It may also read other Nodes and get their Leases.
//!
//! The ClusterRole `system:node` is narrowed to the node that sends the request, so that stolen
//! node credentials do not expose the Secrets of other nodes. The admission plugin NodeRestriction
//! checks request bodies.
//!
//! Nodes may also read and change the local volumes that they create, and read the objects needed
//! to serve Ingresses and Gateways. No ClusterRole grants these rights.

mod gateway;
mod ingress;
#[cfg(test)]
mod tests;
mod volumes;

use std::{collections::BTreeSet, sync::LazyLock};

use k8s_openapi::api::{core::v1::Pod, rbac::v1::PolicyRule};
use kontiki_api::{
    Object, PodReferences,
    ingress::{GATEWAY_VERSIONS, GATEWAY_VERSIONS_NAMESPACE},
    pod_network,
};
use kontiki_routing::challenges;

use super::{attributes::Attributes, bootstrap_policy, rbac::rule_allows};
use crate::ObjectReader;

const MIRROR: &str = "kubernetes.io/config.mirror";

/// The ConfigMap with the settings of each node's DNS server, by namespace and name.
const DNS_SETTINGS: (&str, &str) = ("kube-system", "kube-dns");

/// The ConfigMap with the mode of the pod network.
const POD_NETWORK: (&str, &str) = (pod_network::NAMESPACE, pod_network::CONFIG_MAP);

/// The ConfigMap with the installed versions of Gateway API.
const GATEWAY_API: (&str, &str) = (GATEWAY_VERSIONS_NAMESPACE, GATEWAY_VERSIONS);

/// The ConfigMap with the answers to ACME challenges, which are public.
const ACME_CHALLENGES: (&str, &str) = (challenges::NAMESPACE, challenges::CONFIG_MAP);

static RULES: LazyLock<Vec<PolicyRule>> =
    LazyLock::new(|| bootstrap_policy::rules_of("system:node"));

/// Whether the user is a node and the request is allowed.
pub fn allows(attributes: &Attributes<'_>, objects: &dyn ObjectReader) -> bool {
    let Some(node) = attributes.user.node_name() else { return false };
    if volumes::is_of_own_local_volume(node, attributes, objects)
        || ingress::reads_rules(attributes)
        || gateway::reads_rules(attributes)
    {
        return true;
    }
    if (attributes.group, attributes.resource) == ("resource.k8s.io", "resourceslices") {
        return is_own_resource_slice(node, attributes, objects);
    }
    if !RULES.iter().any(|rule| rule_allows(rule, attributes)) {
        return false;
    }
    let reads = matches!(attributes.verb, "get" | "list" | "watch");
    let pods_refer_to = |names: fn(&PodReferences) -> &BTreeSet<String>| {
        references(node, attributes.namespace, objects)
            .any(|references| names(&references).contains(attributes.name))
    };
    let is_for_routes = || {
        !attributes.namespace.is_empty()
            && !attributes.name.is_empty()
            && ingress::serves(node, objects)
            && (ingress::needs(attributes, objects) || gateway::needs(attributes, objects))
    };
    match (attributes.group, attributes.resource, attributes.subresource) {
        ("", "nodes", _) => reads || attributes.verb == "create" || attributes.name == node,
        ("coordination.k8s.io", "leases", _) => {
            // Unlike in Kubernetes, a node may get the Leases of other nodes. It uses them to
            // distinguish a node that is down from a network path that drops packets.
            attributes.namespace == "kube-node-lease"
                && (matches!(attributes.verb, "create" | "get") || attributes.name == node)
        }
        ("", "configmaps", _) => {
            [DNS_SETTINGS, POD_NETWORK, GATEWAY_API, ACME_CHALLENGES]
                .contains(&(attributes.namespace, attributes.name))
                || pods_refer_to(|references| &references.config_maps)
                || is_for_routes()
        }
        ("", "persistentvolumeclaims", _) => {
            pods_refer_to(|references| &references.persistent_volume_claims)
        }
        ("", "persistentvolumes", _) => volumes::is_used(node, attributes.name, objects),
        ("", "secrets", _) => {
            pods_refer_to(|references| &references.secrets)
                || volumes::need_secret(node, attributes.namespace, attributes.name, objects)
                || is_for_routes()
        }
        ("", "serviceaccounts", _) => pods_refer_to(|references| &references.service_accounts),
        ("resource.k8s.io", "resourceclaims", _) => {
            pods_refer_to(|references| &references.resource_claims)
        }
        ("storage.k8s.io", "csinodes", _) => attributes.verb == "create" || attributes.name == node,
        ("storage.k8s.io", "volumeattachments", _) => {
            objects.node_of_attachment(attributes.name).as_deref() == Some(node)
        }
        _ => true,
    }
}

/// Whether a request is about the node's own ResourceSlices, which drivers publish with the
/// kubelet's identity. Creates are checked later, by the NodeRestriction admission plugin.
fn is_own_resource_slice(
    node: &str,
    attributes: &Attributes<'_>,
    objects: &dyn ObjectReader,
) -> bool {
    match attributes.verb {
        _ if !attributes.subresource.is_empty() => false,
        "create" => true,
        "get" | "update" | "patch" | "delete" => {
            objects.node_of_resource_slice(attributes.name).as_deref() == Some(node)
        }
        "list" | "watch" | "deletecollection" => attributes.field_selector.split(',').any(|term| {
            let value = term.trim().strip_prefix("spec.nodeName=");
            value.is_some_and(|value| value.trim_start_matches('=') == node)
        }),
        _ => false,
    }
}

/// What the node's pods in a namespace refer to.
fn references(
    node: &str,
    namespace: &str,
    objects: &dyn ObjectReader,
) -> impl Iterator<Item = PodReferences> {
    pods(node, namespace, objects).map(|pod| PodReferences::for_pod(&pod))
}

/// The node's pods in a namespace. Mirror pods do not count: nodes create them, and could give
/// themselves access to any object.
fn pods(node: &str, namespace: &str, objects: &dyn ObjectReader) -> impl Iterator<Item = Pod> {
    let pods = objects.pods_on_node(namespace, node).into_iter();
    pods.filter_map(|pod| Pod::decode(&pod).ok()).filter(|pod| !is_mirror(pod))
}

fn is_mirror(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|annotations| annotations.contains_key(MIRROR))
}
