//! Tests of the objects that nodes may read for Ingresses and Gateways.

use std::sync::Arc;

use bytes::Bytes;
use kontiki_api::user::UserInfo;
use kontiki_json::{Value, json};

use super::allows;
use crate::{GatewayCache, ObjectReader, authz::attributes::Attributes};

struct Cluster {
    /// The objects, each with the name of its resource.
    objects: Vec<(&'static str, Value)>,
    chosen: Vec<String>,
    gateways: GatewayCache,
}

impl ObjectReader for Cluster {
    fn get(&self, resource: &str, namespace: &str, name: &str) -> Option<Bytes> {
        let mut all = self.list("", resource, namespace).into_iter();
        all.find(|json| Value::parse(json).unwrap()["metadata"]["name"] == name)
    }

    fn list(&self, _: &str, resource: &str, namespace: &str) -> Vec<Bytes> {
        let all = self.objects.iter().filter(|(own, object)| {
            *own == resource
                && (namespace.is_empty() || object["metadata"]["namespace"] == namespace)
        });
        all.map(|(_, object)| object.to_string().into()).collect()
    }

    fn nodes_with_label(&self, _: &str) -> Vec<String> {
        self.chosen.clone()
    }

    fn pods_on_node(&self, _: &str, _: &str) -> Vec<Bytes> {
        Vec::new()
    }

    fn gateway_cache(&self) -> &GatewayCache {
        &self.gateways
    }

    fn node_of_attachment(&self, _: &str) -> Option<String> {
        None
    }

    fn node_of_resource_slice(&self, _: &str) -> Option<String> {
        None
    }
}

impl Cluster {
    /// Adds an object and returns its metadata for further changes.
    fn add(&mut self, resource: &'static str, key: &str, spec: &Value) -> &mut Value {
        let (namespace, name) = key.split_once('/').unwrap();
        let metadata = json!({"namespace": namespace, "name": name, "labels": {"name": name}});
        self.objects.push((resource, json!({"metadata": metadata, "spec": spec})));
        &mut self.objects.last_mut().unwrap().1["metadata"]
    }

    /// Returns whether the node `n1` may make a request, written as `VERB RESOURCE[.GROUP]
    /// NAMESPACE/NAME`.
    fn allows(&self, request: &str) -> bool {
        let words: Vec<&str> = request.split([' ', '/']).collect();
        let (resource, group) = words[1].split_once('.').unwrap_or((words[1], ""));
        let user = UserInfo::new("system:node:n1", &["system:nodes"]);
        let attributes = Attributes {
            user: &user,
            verb: words[0],
            is_resource: true,
            namespace: words[2],
            group,
            version: "*",
            resource,
            subresource: "",
            name: words[3],
            label_selector: "",
            field_selector: "",
            path: "",
        };
        allows(&attributes, self)
    }
}

fn listeners(namespace: &str, secret: &str) -> Value {
    let tls = json!({"certificateRefs": [{"namespace": namespace, "name": secret}]});
    json!([{"name": "tls", "hostname": secret, "port": 443, "protocol": "HTTPS", "tls": tls}])
}

fn cluster() -> Cluster {
    let mut cluster =
        Cluster { objects: Vec::new(), chosen: Vec::new(), gateways: GatewayCache::default() };
    cluster.add("configmaps", "kube-system/kontiki-gateway-api", &json!({}));
    for (class, domain) in [("ours", "kontiki.dev"), ("theirs", "other.example")] {
        let key = format!("/{class}");
        cluster.add("ingressclasses", &key, &json!({"controller": format!("{domain}/ingress")}));
        cluster.add(
            "gatewayclasses",
            &key,
            &json!({"controllerName": format!("{domain}/gateway")}),
        );
        let spec = json!({"ingressClassName": class, "tls": [{"secretName": class}]});
        cluster.add("ingresses", &format!("shop/{class}"), &spec)["annotations"] = json!({
            "nginx.ingress.kubernetes.io/auth-type": "basic",
            "nginx.ingress.kubernetes.io/auth-secret": format!("shop/users-{class}"),
            "nginx.ingress.kubernetes.io/custom-headers": format!("shop/headers-{class}"),
        });
    }
    let teams = json!({"from": "Selector", "selector": {"matchLabels": {"name": "team"}}});
    for (class, namespace, secret) in [
        ("ours", "edge", "own"),
        ("theirs", "edge", "foreign"),
        ("ours", "vault", "granted"),
        ("ours", "vault", "private"),
    ] {
        let spec = json!({
            "gatewayClassName": class,
            "listeners": listeners(namespace, secret),
            "allowedListeners": {"namespaces": teams},
        });
        cluster.add("gateways", &format!("edge/{secret}"), &spec);
    }
    let from =
        json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "namespace": "edge"});
    let to = json!({"group": "", "kind": "Secret", "name": "granted"});
    cluster.add("referencegrants", "vault/edge", &json!({"from": [from], "to": [to]}));
    for namespace in ["team", "outsider"] {
        cluster.add("namespaces", &format!("/{namespace}"), &json!({}));
        let parent = json!({"namespace": "edge", "name": "own"});
        let spec = json!({"parentRef": parent, "listeners": listeners(namespace, "added")});
        cluster.add("listenersets", &format!("{namespace}/set"), &spec);
    }
    let roots = json!([{"group": "", "kind": "ConfigMap", "name": "roots"}]);
    let policy = json!({
        "targetRefs": [{"group": "", "kind": "Service", "name": "web"}],
        "validation": {"hostname": "web", "caCertificateRefs": roots},
    });
    cluster.add("backendtlspolicies", "team/web", &policy);
    cluster
}

#[test]
fn nodes_read_what_our_ingresses_and_gateways_use_and_nothing_else() {
    let cluster = cluster();
    for (request, expected) in [
        ("list ingresses.networking.k8s.io /", true),
        ("watch ingressclasses.networking.k8s.io /", true),
        ("update ingresses.networking.k8s.io shop/ours", false),
        ("watch httproutes.gateway.networking.k8s.io /", true),
        ("create referencegrants.gateway.networking.k8s.io vault/", false),
        ("watch configmaps kube-system/kontiki-gateway-api", true),
        ("update configmaps kube-system/kontiki-gateway-api", false),
        ("get configmaps kube-system/kontiki-acme-challenges", true),
        ("watch secrets shop/ours", true),
        ("delete secrets shop/ours", false),
        ("get secrets shop/theirs", false),
        ("get secrets other/ours", false),
        ("list secrets shop/", false),
        ("list secrets /ours", false),
        ("get secrets shop/users-ours", true),
        ("get secrets shop/users-theirs", false),
        ("get configmaps shop/headers-ours", true),
        ("get secrets shop/headers-ours", false),
        ("get secrets edge/own", true),
        ("get configmaps edge/own", false),
        ("get secrets edge/foreign", false),
        ("get secrets vault/granted", true),
        ("get secrets vault/private", false),
        ("get secrets team/added", true),
        ("get secrets outsider/added", false),
        ("get configmaps team/roots", true),
        ("get secrets team/roots", false),
    ] {
        assert_eq!(cluster.allows(request), expected, "{request}");
    }
}

#[test]
fn nodes_read_the_passwords_of_routes_that_our_gateways_serve() {
    let mut cluster = cluster();
    for (namespace, gateway) in [("edge", "own"), ("edge", "foreign"), ("outsider", "own")] {
        let spec = json!({"parentRefs": [{"namespace": "edge", "name": gateway}]});
        cluster.add("httproutes", &format!("{namespace}/{gateway}"), &spec)["annotations"] = json!({
            "kontiki.dev/auth-type": "basic",
            "kontiki.dev/auth-secret": format!("users-{gateway}"),
        });
    }
    let secrets = ["edge/users-own", "edge/users-foreign", "outsider/users-own"];
    let allowed = secrets.map(|secret| cluster.allows(&format!("get secrets {secret}")));
    assert_eq!(allowed, [true, false, false]);
}

#[test]
fn only_nodes_that_serve_read_certificates() {
    let reads = |cluster: &Cluster| {
        ["get secrets shop/ours", "get secrets edge/own"].map(|request| cluster.allows(request))
    };
    let mut cluster = cluster();
    cluster.chosen.push("n2".to_owned());
    assert_eq!(reads(&cluster), [false, false]);
    cluster.chosen.push("n1".to_owned());
    assert_eq!(reads(&cluster), [true, true]);
    cluster.objects.retain(|(resource, _)| *resource != "configmaps");
    assert_eq!(reads(&cluster), [true, false], "Gateway API is switched off");
}

#[test]
fn listener_that_loses_a_conflict_makes_nothing_readable() {
    let mut cluster = cluster();
    let spec = json!({"gatewayClassName": "ours", "listeners": listeners("later", "own")});
    cluster.add("gateways", "later/same-host", &spec);
    assert!(!cluster.allows("get secrets later/own"));
    cluster.objects[0].1["data"] = json!({"addresses": "pool"});
    assert!(cluster.allows("get secrets later/own"), "with a pool they share no port");
}

#[test]
fn unchanged_gateways_are_resolved_once() {
    let cluster = cluster();
    let first = cluster.gateways.resolve(&cluster, false);
    let second = cluster.gateways.resolve(&cluster, false);
    assert!(Arc::ptr_eq(&first, &second));
}

#[test]
fn permission_ends_and_returns_with_each_object_that_it_depends_on() {
    for (removed, request) in [
        ("gatewayclasses", "get secrets edge/own"),
        ("gateways", "get secrets edge/own"),
        ("listenersets", "get secrets team/added"),
        ("namespaces", "get secrets team/added"),
        ("referencegrants", "get secrets vault/granted"),
        ("backendtlspolicies", "get configmaps team/roots"),
    ] {
        let mut cluster = cluster();
        let complete = cluster.objects.clone();
        assert!(cluster.allows(request), "with {removed}");
        cluster.objects.retain(|(resource, _)| *resource != removed);
        assert!(!cluster.allows(request), "without {removed}");
        cluster.objects = complete;
        assert!(cluster.allows(request), "with {removed} again");
    }
}
