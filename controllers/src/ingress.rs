//! The status of Ingresses that the nodes serve: their addresses. Events tell what an Ingress lacks.

use std::{collections::BTreeSet, time::Duration};

use k8s_openapi::{
    api::{
        core::v1::{Node, Service},
        networking::v1::{
            Ingress, IngressBackend, IngressLoadBalancerIngress, IngressLoadBalancerStatus,
            IngressStatus,
        },
    },
    jiff::Timestamp,
};
use kontiki_api::{
    Object,
    ingress::{self, annotations},
};

use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    nodes,
};

/// Addresses in a status.
const ADDRESSES_MAX: usize = 50;
/// How long a new Ingress may lack something without an Event: its objects are often created together.
const COMPLETE_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct IngressController;

impl Controller for IngressController {
    fn name(&self) -> &'static str {
        "ingress-controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Ingress(delta) => keys.extend(delta.new.map(Key::from_object)),
            Change::IngressClass(_) => self.all(cache, keys),
            Change::Node(delta) if delta.old.map(place) == delta.new.map(place) => {}
            Change::Node(_) => self.all(cache, keys),
            Change::Service(delta) => {
                let ports =
                    |service: &Service| service.spec.as_ref().map(|spec| spec.ports.clone());
                if delta.old.map(ports) != delta.new.map(ports) {
                    let service = delta.latest().map(Key::from_object).unwrap_or_default();
                    let names = |ingress: &Ingress| services(ingress).any(|n| n == service.name);
                    naming(cache, &service.namespace, names, keys);
                }
            }
            _ if change.kind() == Kind::Secret => {
                let delta = change.metadata();
                if delta.old.is_none() || delta.new.is_none() {
                    let secret = delta.latest();
                    let namespace = secret.and_then(|it| it.namespace.as_deref());
                    let name = secret.and_then(|it| it.name.as_deref()).unwrap_or_default();
                    let names = |one: &Ingress| ingress::secrets(one).any(|secret| secret == name);
                    naming(cache, namespace.unwrap_or_default(), names, keys);
                }
            }
            _ => {}
        }
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        keys.extend(cache.ingresses.keys().cloned());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        let Some(ingress) = cache.ingresses.get(key) else {
            return Plan::nothing("it does not exist");
        };
        let name = ingress::class(ingress);
        let class = name.and_then(|name| cache.ingress_classes.get(&Key::new("", name)));
        if !class.is_some_and(|class| ingress::is_ours(class)) {
            let mut plan = Plan::nothing("nodes do not serve its class");
            // Controllers that go by the old annotation need no IngressClass.
            let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
            if let Some(name) = named.filter(|_| class.is_none()) {
                let message = format!(
                    "IngressClass {name:?} not found; install its controller, or name a class of \
                     `kubectl get ingressclass`"
                );
                let note = EventNote::warning(&**ingress, "ClassNotFound", message);
                report_missing(ingress, vec![note], context, &mut plan);
            }
            return plan;
        }
        let mut plan = Plan::default();
        let addresses = addresses(cache);
        if addresses.is_empty() {
            plan.because("no node that serves Ingress is ready");
        } else {
            plan.then(update_status(ingress, addresses));
        }
        report(cache, ingress, context, &mut plan);
        plan
    }
}

/// Adds the Ingresses of a namespace that name an object.
fn naming(
    cache: &ClusterCache,
    namespace: &str,
    names: impl Fn(&Ingress) -> bool,
    keys: &mut Keys,
) {
    let all = cache.ingresses.in_namespace(namespace).filter(|ingress| names(ingress));
    keys.extend(all.map(|ingress| Key::from_object(&**ingress)));
}

fn services(ingress: &Ingress) -> impl Iterator<Item = &str> {
    ingress::backends(ingress).filter_map(|one| one.service.as_ref().map(|s| s.name.as_str()))
}

/// What the status depends on: whether the node serves, and its addresses.
fn place(node: &Node) -> (bool, bool, Vec<String>) {
    let labels = node.metadata.labels.as_ref();
    let is_chosen = labels.is_some_and(|labels| labels.contains_key(ingress::NODE_LABEL));
    (is_chosen, nodes::takes_traffic(node), addresses_of(node))
}

/// Its external addresses, or the internal ones if it has none.
fn addresses_of(node: &Node) -> Vec<String> {
    let all = node.status.as_ref().and_then(|status| status.addresses.as_deref());
    let of_type = |wanted: &str| {
        let all = all.unwrap_or_default().iter().filter(|address| address.type_ == wanted);
        all.map(|address| address.address.clone()).collect::<Vec<String>>()
    };
    let external = of_type("ExternalIP");
    if external.is_empty() { of_type("InternalIP") } else { external }
}

/// The addresses at which Ingresses are served.
fn addresses(cache: &ClusterCache) -> BTreeSet<String> {
    let nodes: Vec<&Node> = cache.nodes.iter().map(|node| &**node).collect();
    let serving = ingress::serving_nodes(nodes.iter().copied());
    let usable = nodes.into_iter().filter(|node| {
        serving.contains(node.name()) && nodes::takes_traffic(node) && !node.is_deleting()
    });
    usable.flat_map(addresses_of).take(ADDRESSES_MAX).collect()
}

fn update_status(old: &Ingress, addresses: BTreeSet<String>) -> Option<Action> {
    let address =
        |ip| IngressLoadBalancerIngress { ip: Some(ip), ..IngressLoadBalancerIngress::default() };
    let list = Some(addresses.into_iter().map(address).collect());
    let mut new = old.clone();
    new.status =
        Some(IngressStatus { load_balancer: Some(IngressLoadBalancerStatus { ingress: list }) });
    Action::update_status(old, &new)
}

/// Adds Events about what the Ingress lacks.
fn report(cache: &ClusterCache, ingress: &Ingress, context: Context<'_>, plan: &mut Plan) {
    let warn = |reason, message: String| EventNote::warning(ingress, reason, message);
    let (_, invalid) = annotations::read(ingress);
    let invalid = invalid.into_iter().map(|problem| warn("InvalidAnnotation", problem));
    let mut missing: Vec<EventNote> = Vec::new();
    for backend in ingress::backends(ingress) {
        if let Some(problem) = backend_problem(cache, ingress, backend) {
            missing.push(warn("BackendNotFound", problem));
        }
    }
    for name in ingress::secrets(ingress) {
        let key = Key::new(ingress.namespace(), name);
        if cache.graph.get(Kind::Secret, &key).is_none() {
            let message =
                format!("Secret {name:?} not found; its hosts get a self-signed certificate");
            missing.push(warn("SecretNotFound", message));
        }
    }
    missing.dedup();
    plan.notes.extend(invalid);
    let unsupported = annotations::unsupported(ingress);
    plan.notes.extend(unsupported.map(|one| warn("UnsupportedAnnotation", one.to_string())));
    report_missing(ingress, missing, context, plan);
}

fn report_missing(
    ingress: &Ingress,
    missing: Vec<EventNote>,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let created =
        ingress.metadata.creation_timestamp.as_ref().map_or(Timestamp::MIN, |time| time.0);
    let age = Duration::try_from(context.now.duration_since(created)).unwrap_or_default();
    if age >= COMPLETE_WITHIN {
        plan.notes.extend(missing);
    } else if !missing.is_empty() {
        plan.recheck(COMPLETE_WITHIN - age);
    }
}

/// Why requests for a backend get an error.
fn backend_problem(
    cache: &ClusterCache,
    ingress: &Ingress,
    backend: &IngressBackend,
) -> Option<String> {
    let Some(named) = &backend.service else {
        return Some("only Services are supported as backends".to_owned());
    };
    let name = &named.name;
    let Some(service) = cache.services.get(&Key::new(ingress.namespace(), name)) else {
        return Some(format!("Service {name:?} not found"));
    };
    let spec = service.spec.as_ref()?;
    if spec.type_.as_deref() == Some("ExternalName") {
        return Some(format!("Service {name:?} has no pods: its type is ExternalName"));
    }
    let wanted = named.port.as_ref()?;
    let found = ingress::service_port(service, wanted).is_some();
    let port = wanted.name.clone().filter(|name| !name.is_empty());
    let port = port.unwrap_or_else(|| wanted.number.unwrap_or_default().to_string());
    (!found).then(|| format!("Service {name:?} has no port {port}"))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::testing;

    const CLUSTER: &str = r#"
        IngressClass kontiki {"spec": {"controller": "kontiki.dev/ingress"}}
        IngressClass other {"spec": {"controller": "example.com/x"}}
        Node a {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "ExternalIP", "address": "192.0.2.1"}]}}
        Node b {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.2"}]}}
        Node c {"status": {"conditions": [{"type": "Ready", "status": "False"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.3"}]}}
        Service web {"spec": {"ports": [{"port": 80}]}}
    "#;

    fn check(cluster: &str, expected: &expect_test::Expect) {
        let cache = testing::cache(&format!("{CLUSTER}\n{cluster}"));
        let plan = IngressController.plan(&cache, &testing::key("shop"), testing::context());
        testing::check(&plan, expected);
    }

    #[test]
    fn status_has_the_addresses_of_ready_nodes_that_serve() {
        let ingress = r#"Ingress shop {"spec": {"ingressClassName": "kontiki", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}"#;
        check(
            ingress,
            &expect![
                "status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}"
            ],
        );
        let chosen = r#"Node d labels=node-role.kubernetes.io/ingress:yes {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.4"}]}}"#;
        check(
            &format!("{ingress}\n{chosen}"),
            &expect!["status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.4}]}}}"],
        );
    }

    #[test]
    fn event_tells_why_an_ingress_is_closed() {
        check(
            r#"Ingress shop {"metadata": {"annotations": {"nginx.ingress.kubernetes.io/auth-type": "basic"}}, "spec": {"ingressClassName": "kontiki"}}"#,
            &expect![[r#"
            status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
            UnsupportedAnnotation: annotation nginx.ingress.kubernetes.io/auth-type is not supported and may restrict access, so all requests get 503; remove it, or use another controller"#]],
        );
    }

    #[test]
    fn other_classes_are_left_alone() {
        check(
            r#"Ingress shop {"spec": {"ingressClassName": "other"}}"#,
            &expect!["because nodes do not serve its class"],
        );
        check("Ingress shop", &expect!["because nodes do not serve its class"]);
    }

    #[test]
    fn events_tell_what_is_missing_unless_the_ingress_is_new() {
        let ingress = |age: u32| {
            let backend = |name: &str, port: u16| {
                format!(
                    r#"{{"path": "/", "pathType": "Prefix", "backend": {{"service": {{"name": "{name}", "port": {{"number": {port}}}}}}}}}"#
                )
            };
            let paths = [backend("web", 81), backend("gone", 80)].join(", ");
            format!(
                r#"Ingress shop age={age} {{"metadata": {{"annotations": {{"kontiki.dev/proxy-body-size": "big"}}}}, "spec": {{"ingressClassName": "kontiki", "tls": [{{"secretName": "shop-tls"}}], "rules": [{{"http": {{"paths": [{paths}]}}}}]}}}}"#
            )
        };
        check(
            &ingress(100),
            &expect![[r#"
            status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
            InvalidAnnotation: annotation kontiki.dev/proxy-body-size: "big" is not a size like 8m
            BackendNotFound: Service "web" has no port 81
            BackendNotFound: Service "gone" not found
            SecretNotFound: Secret "shop-tls" not found; its hosts get a self-signed certificate"#]],
        );
        check(
            &ingress(4),
            &expect![[r#"
            status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
            InvalidAnnotation: annotation kontiki.dev/proxy-body-size: "big" is not a size like 8m
            recheck after 6 s"#]],
        );
    }

    #[test]
    fn event_tells_of_a_class_that_does_not_exist() {
        check(
            r#"Ingress shop age=100 {"spec": {"ingressClassName": "nginx"}}"#,
            &expect![[r#"
            ClassNotFound: IngressClass "nginx" not found; install its controller, or name a class of `kubectl get ingressclass`
            because nodes do not serve its class"#]],
        );
    }
}
