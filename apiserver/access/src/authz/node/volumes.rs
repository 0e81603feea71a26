//! Which PersistentVolumes and claims a node may access: those that its pods use, and the local
//! volumes that it makes itself.

use kontiki_api::{Object, PodReferences, local_volumes::NODE_LABEL, replicated_volumes::copy_key};
use kontiki_json::Value;

use super::{pods, references};
use crate::{ObjectReader, authz::attributes::Attributes, object_reader::read};

/// Fields of a CSI volume with Secrets that the kubelet passes to the driver.
const NODE_SECRETS: [&str; 3] =
    ["nodeExpandSecretRef", "nodePublishSecretRef", "nodeStageSecretRef"];

/// Whether a request is about the node's local volumes, the volumes of which it has a copy, or
/// their claims. The kubelet provisions, expands and deletes these even while no pod uses them.
pub(super) fn is_of_own_local_volume(
    node: &str,
    attributes: &Attributes<'_>,
    objects: &dyn ObjectReader,
) -> bool {
    if !attributes.group.is_empty() {
        return false;
    }
    let belongs_to_node = |name: &str| {
        let volume = read(objects, "persistentvolumes", "", name);
        let labels = &volume["metadata"]["labels"];
        labels[NODE_LABEL] == node || labels[copy_key(node).as_str()].is_string()
    };
    match (attributes.resource, attributes.subresource, attributes.verb) {
        ("persistentvolumes", "", "list" | "watch") => {
            attributes.label_selector == format!("{NODE_LABEL}={node}")
                || attributes.label_selector == copy_key(node)
        }
        ("persistentvolumes", "", "get" | "patch" | "update") => belongs_to_node(attributes.name),
        ("persistentvolumeclaims", "", "get")
        | ("persistentvolumeclaims", "status", "patch" | "update") => {
            let claim = read(objects, attributes.resource, attributes.namespace, attributes.name);
            volume_of(&claim, objects).is_some_and(|volume| belongs_to_node(text(&volume, "name")))
        }
        _ => false,
    }
}

/// Whether a pod of the node uses a PersistentVolume.
pub(super) fn is_used(node: &str, name: &str, objects: &dyn ObjectReader) -> bool {
    let volume = read(objects, "persistentvolumes", "", name);
    let bound = &volume["spec"]["claimRef"];
    let (Some(namespace), Some(claim)) = (bound["namespace"].as_str(), bound["name"].as_str())
    else {
        return false;
    };
    references(node, namespace, objects)
        .any(|references| references.persistent_volume_claims.contains(claim))
}

/// Whether a driver needs a Secret for a volume that a pod of the node uses. The Secret may be in
/// any namespace.
pub(super) fn need_secret(
    node: &str,
    namespace: &str,
    name: &str,
    objects: &dyn ObjectReader,
) -> bool {
    let pods = pods(node, "", objects);
    let claims = pods.flat_map(|pod| {
        let names = PodReferences::for_volumes(&pod).persistent_volume_claims.into_iter();
        names.map(move |name| read(objects, "persistentvolumeclaims", pod.namespace(), &name))
    });
    let mut volumes = claims.filter_map(|claim| volume_of(&claim, objects));
    volumes.any(|volume| {
        let mut secrets = NODE_SECRETS.iter().map(|field| &volume["spec"]["csi"][field]);
        secrets.any(|secret| secret["namespace"] == namespace && secret["name"] == name)
    })
}

/// Returns the volume that a claim is bound to, if the volume's `claimRef` points back to the
/// claim.
fn volume_of(claim: &Value, objects: &dyn ObjectReader) -> Option<Value> {
    let volume = read(objects, "persistentvolumes", "", claim["spec"]["volumeName"].as_str()?);
    let uid = &claim["metadata"]["uid"];
    (uid.is_string() && volume["spec"]["claimRef"]["uid"] == *uid).then_some(volume)
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use kontiki_api::user::UserInfo;
    use kontiki_json::json;

    use crate::{GatewayCache, ObjectReader, authz::attributes::Attributes, authz::node::allows};

    /// Objects by `RESOURCE NAMESPACE/NAME`.
    struct Cluster(BTreeMap<String, Bytes>, GatewayCache);

    impl ObjectReader for Cluster {
        fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<Bytes> {
            self.0.get(&format!("{resource} {namespace}/{name}")).cloned()
        }

        fn list(&self, _: &str, _: &str, _: &str) -> Vec<Bytes> {
            Vec::new()
        }

        fn nodes_with_label(&self, _: &str) -> Vec<String> {
            Vec::new()
        }

        fn pods_on_node(&self, namespace: &str, node: &str) -> Vec<Bytes> {
            let namespace = if namespace.is_empty() { "shop" } else { namespace };
            self.get("pods", namespace, node).into_iter().collect()
        }

        fn gateway_cache(&self) -> &GatewayCache {
            &self.1
        }

        fn node_of_attachment(&self, _: &str) -> Option<String> {
            None
        }

        fn node_of_resource_slice(&self, name: &str) -> Option<String> {
            name.split_once('-').map(|(node, _)| node.to_owned())
        }
    }

    fn cluster() -> Cluster {
        let claim = |name: &str| json!({"metadata": {"uid": name}, "spec": {"volumeName": name}});
        let volume = |name: &str, label: &str| {
            let bound = json!({"namespace": "shop", "name": name, "uid": name});
            let secret = json!({"namespace": "drivers", "name": name});
            json!({
                "metadata": {"name": name, "labels": {"kontiki.dev/node": label}},
                "spec": {"claimRef": bound, "csi": {"nodeStageSecretRef": secret}},
            })
        };
        let copied_to = |node: &str| {
            let label = format!("copy.kontiki.dev/{node}");
            json!({"metadata": {"labels": {label.as_str(): "second"}}})
        };
        let pod = |claim: &str| {
            let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": claim}});
            json!({"metadata": {"namespace": "shop"}, "spec": {"containers": [], "volumes": [volume]}})
        };
        let objects = [
            ("pods shop/n1", pod("used")),
            ("pods shop/n2", pod("other")),
            ("persistentvolumeclaims shop/used", claim("used")),
            ("persistentvolumeclaims shop/other", claim("other")),
            ("persistentvolumeclaims shop/local", claim("local")),
            (
                "persistentvolumeclaims shop/thief",
                json!({"metadata": {"uid": "thief"}, "spec": {"volumeName": "local"}}),
            ),
            ("persistentvolumes /used", volume("used", "")),
            ("persistentvolumes /other", volume("other", "n2")),
            ("persistentvolumes /local", volume("local", "n1")),
            ("persistentvolumes /copied", copied_to("n1")),
            ("persistentvolumes /elsewhere", copied_to("n10")),
        ];
        let objects = objects.map(|(key, value)| (key.to_owned(), value.to_string().into()));
        Cluster(objects.into(), GatewayCache::default())
    }

    #[test]
    fn node_accesses_volumes_of_its_pods_and_its_own_local_ones() {
        let (user, cluster) = (UserInfo::new("system:node:n1", &["system:nodes"]), cluster());
        for (verb, resource, namespace, name, selector, expected) in [
            ("get", "persistentvolumeclaims", "shop", "used", "", true),
            ("get", "persistentvolumeclaims", "shop", "local", "", true),
            ("get", "persistentvolumeclaims", "shop", "other", "", false),
            ("get", "persistentvolumeclaims", "shop", "thief", "", false),
            ("list", "persistentvolumeclaims", "shop", "", "", false),
            ("patch", "persistentvolumeclaims", "shop", "used", "", false),
            ("patch", "persistentvolumeclaims/status", "shop", "used", "", true),
            ("patch", "persistentvolumeclaims/status", "shop", "local", "", true),
            ("patch", "persistentvolumeclaims/status", "shop", "other", "", false),
            ("get", "persistentvolumes", "", "used", "", true),
            ("get", "persistentvolumes", "", "local", "", true),
            ("get", "persistentvolumes", "", "other", "", false),
            ("patch", "persistentvolumes", "", "local", "", true),
            ("patch", "persistentvolumes", "", "used", "", false),
            ("patch", "persistentvolumes", "", "other", "", false),
            ("delete", "persistentvolumes", "", "local", "", false),
            ("watch", "persistentvolumes", "", "", "kontiki.dev/node=n1", true),
            ("list", "persistentvolumes", "", "", "kontiki.dev/node=n1", true),
            ("list", "persistentvolumes", "", "", "kontiki.dev/node=n2", false),
            ("list", "persistentvolumes", "", "", "", false),
            ("patch", "persistentvolumes", "", "copied", "", true),
            ("delete", "persistentvolumes", "", "copied", "", false),
            ("patch", "persistentvolumes", "", "elsewhere", "", false),
            ("watch", "persistentvolumes", "", "", "copy.kontiki.dev/n1", true),
            ("watch", "persistentvolumes", "", "", "copy.kontiki.dev/n2", false),
            ("get", "secrets", "drivers", "used", "", true),
            ("get", "secrets", "drivers", "other", "", false),
        ] {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let attributes = Attributes {
                user: &user,
                verb,
                is_resource: true,
                namespace,
                group: "",
                version: "*",
                resource,
                subresource,
                name,
                label_selector: selector,
                field_selector: "",
                path: "",
            };
            let text = format!("{verb} {resource}/{subresource} {namespace}/{name} {selector}");
            assert_eq!(allows(&attributes, &cluster), expected, "{text}");
        }
    }

    #[test]
    fn node_accesses_only_its_own_resource_slices() {
        let (user, cluster) = (UserInfo::new("system:node:n1", &["system:nodes"]), cluster());
        for (verb, name, selector, expected) in [
            ("create", "", "", true),
            ("get", "n1-gpu", "", true),
            ("update", "n2-gpu", "", false),
            ("delete", "n1-gpu", "", true),
            ("list", "", "", false),
            ("watch", "", "spec.nodeName=n1", true),
            ("deletecollection", "", "spec.driver=d,spec.nodeName==n1", true),
            ("deletecollection", "", "spec.nodeName=n2", false),
        ] {
            let attributes = Attributes {
                user: &user,
                verb,
                is_resource: true,
                namespace: "",
                group: "resource.k8s.io",
                version: "*",
                resource: "resourceslices",
                subresource: "",
                name,
                label_selector: "",
                field_selector: selector,
                path: "",
            };
            assert_eq!(allows(&attributes, &cluster), expected, "{verb} {name} {selector}");
        }
    }
}
