//! What nodes may read to serve Gateway API: its objects, and the Secrets and ConfigMaps that Gateways
//! of our classes use. Nodes find these by the same function, which respects ReferenceGrants.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::api::core::v1::{Namespace, Service};
use kontiki_api::{
    Object,
    ingress::{GATEWAY_VERSIONS, GATEWAY_VERSIONS_NAMESPACE},
};
use kontiki_client::ObjectKey;
use kontiki_gateway::{Addresses, Cluster, GROUP, Gateways, Objects, types::Gateway};

use super::ingress::decode_naming;
use crate::{ObjectReader, authz::attributes::Attributes};

/// Whether a request is about objects of Gateway API, which all nodes may read.
pub(super) fn reads_rules(attributes: &Attributes<'_>) -> bool {
    attributes.group == GROUP
        && attributes.subresource.is_empty()
        && matches!(attributes.verb, "get" | "list" | "watch")
}

/// Whether a served Gateway uses the Secret or ConfigMap of a request.
pub(super) fn needs(attributes: &Attributes<'_>, objects: &dyn ObjectReader) -> bool {
    if objects.get("configmaps", GATEWAY_VERSIONS_NAMESPACE, GATEWAY_VERSIONS).is_none() {
        return false;
    }
    let (namespace, name) = (attributes.namespace, attributes.name);
    let listener_sets = decode_naming(name, "", objects);
    let policies = decode_naming(name, namespace, objects);
    // These two need a Gateway that does not name the object itself.
    let is_direct = listener_sets.is_empty() && policies.is_empty();
    let concerned = Objects {
        classes: decode_naming("", "", objects),
        gateways: decode_naming(if is_direct { name } else { "" }, "", objects),
        grants: decode_naming("", namespace, objects),
        listener_sets,
        policies,
    };
    let readable = Gateways::new(&concerned, &Namespaces(objects)).readable();
    let keys =
        if attributes.resource == "secrets" { &readable.secrets } else { &readable.config_maps };
    keys.contains(&ObjectKey::new(namespace, name))
}

/// What is readable depends on nothing else of the cluster.
struct Namespaces<'a>(&'a dyn ObjectReader);

impl Cluster for Namespaces<'_> {
    fn namespace_labels(&self, name: &str) -> Option<BTreeMap<String, String>> {
        Namespace::decode(&self.0.get("namespaces", "", name)?).ok()?.metadata.labels
    }

    fn service(&self, _: &ObjectKey) -> Option<Arc<Service>> {
        None
    }

    fn addresses(&self, _: &Gateway) -> Addresses {
        Addresses::Own(Vec::new())
    }
}
