//! What nodes may read to serve Ingress: the Ingresses, their classes, and the TLS Secrets that those
//! of our class name.

use kontiki_api::{Object, ingress, k8s_openapi::api::networking::v1};

use crate::{ObjectReader, authz::attributes::Attributes};

const GROUP: &str = "networking.k8s.io";

/// Whether a request is about Ingresses or their classes, which all nodes may read.
pub(super) fn reads_rules(attributes: &Attributes<'_>) -> bool {
    attributes.group == GROUP
        && matches!(attributes.resource, "ingresses" | "ingressclasses")
        && attributes.subresource.is_empty()
        && matches!(attributes.verb, "get" | "list" | "watch")
}

/// Whether an Ingress that the node serves names a Secret.
pub(super) fn needs_secret(
    node: &str,
    namespace: &str,
    name: &str,
    objects: &dyn ObjectReader,
) -> bool {
    if namespace.is_empty() || name.is_empty() {
        return false;
    }
    let all = objects.list(GROUP, "ingresses", namespace);
    // Most do not name it, and need not be decoded.
    let quoted = format!("\"{name}\"");
    let all = all.iter().filter(|json| contains(json, quoted.as_bytes()));
    let mut naming = all.filter_map(|json| v1::Ingress::decode(json).ok()).filter(|one| {
        ingress::secrets(one).any(|secret| secret == name)
            && ingress::class(one).is_some_and(|class| is_ours(class, objects))
    });
    naming.next().is_some() && serves(node, objects)
}

fn contains(text: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(text, part).is_some()
}

fn is_ours(class: &str, objects: &dyn ObjectReader) -> bool {
    let all = objects.list(GROUP, "ingressclasses", "");
    let mut all = all.iter().filter_map(|json| v1::IngressClass::decode(json).ok());
    all.any(|one| one.name() == class && ingress::is_ours(&one))
}

/// Whether the node was chosen to serve Ingress.
fn serves(node: &str, objects: &dyn ObjectReader) -> bool {
    let chosen = objects.nodes_with_label(ingress::NODE_LABEL);
    chosen.is_empty() || chosen.iter().any(|name| name == node)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kontiki_api::user::UserInfo;
    use kontiki_json::json;

    use super::*;
    use crate::authz::node::allows;

    /// A cluster with an Ingress of our class and one of another, and nodes that were chosen.
    struct Cluster(Vec<String>);

    impl ObjectReader for Cluster {
        fn get(&self, _: &str, _: &str, _: &str) -> Option<Bytes> {
            None
        }

        fn list(&self, _: &str, resource: &str, namespace: &str) -> Vec<Bytes> {
            let class = |name: &str, controller: &str| json!({"metadata": {"name": name}, "spec": {"controller": controller}});
            let ingress = |class: &str, secret: &str| json!({"spec": {"ingressClassName": class, "tls": [{"secretName": secret}]}});
            let objects = match (resource, namespace) {
                ("ingressclasses", _) => {
                    vec![class("kontiki", ingress::CONTROLLER), class("x", "x")]
                }
                ("ingresses", "shop") => vec![ingress("kontiki", "ours"), ingress("x", "theirs")],
                _ => Vec::new(),
            };
            objects.into_iter().map(|object| object.to_string().into()).collect()
        }

        fn nodes_with_label(&self, _: &str) -> Vec<String> {
            self.0.clone()
        }

        fn pods_on_node(&self, _: &str, _: &str) -> Vec<Bytes> {
            Vec::new()
        }

        fn node_of_attachment(&self, _: &str) -> Option<String> {
            None
        }

        fn node_of_resource_slice(&self, _: &str) -> Option<String> {
            None
        }
    }

    #[test]
    fn serving_nodes_read_the_secrets_of_our_ingresses_and_no_others() {
        let user = UserInfo::new("system:node:n1", &["system:nodes"]);
        for (chosen, verb, resource, namespace, name, expected) in [
            ("", "list", "ingresses", "", "", true),
            ("", "watch", "ingressclasses", "", "", true),
            ("", "update", "ingresses", "shop", "a", false),
            ("", "get", "secrets", "shop", "ours", true),
            ("", "watch", "secrets", "shop", "ours", true),
            ("", "delete", "secrets", "shop", "ours", false),
            ("", "get", "secrets", "shop", "theirs", false),
            ("", "get", "secrets", "other", "ours", false),
            ("", "list", "secrets", "shop", "", false),
            ("n1 n2", "get", "secrets", "shop", "ours", true),
            ("n2", "get", "secrets", "shop", "ours", false),
        ] {
            let attributes = Attributes {
                user: &user,
                verb,
                is_resource: true,
                namespace,
                group: if resource == "secrets" { "" } else { GROUP },
                resource,
                subresource: "",
                name,
                label_selector: "",
                field_selector: "",
                path: "",
            };
            let cluster = Cluster(chosen.split_whitespace().map(str::to_owned).collect());
            let text = format!("{verb} {resource} {namespace}/{name}, chosen: {chosen:?}");
            assert_eq!(allows(&attributes, &cluster), expected, "{text}");
        }
    }
}
