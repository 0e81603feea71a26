//! The status of Ingresses that the nodes serve: their addresses. Events tell what an Ingress lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use k8s_openapi::{
    api::{
        core::v1::{Node, Service},
        networking::v1::{
            Ingress, IngressBackend, IngressClass, IngressLoadBalancerIngress,
            IngressLoadBalancerStatus, IngressSpec, IngressStatus,
        },
    },
    jiff::Timestamp,
};
use kontiki_annotations::{self as annotations, Binding};
use kontiki_api::{Object, ingress, taints};

use crate::{
    action::{Action, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Key, Kind},
    controller::{Controller, Keys},
    nodes,
};

/// The maximum number of addresses in an Ingress status.
const ADDRESSES_MAX: usize = 50;
/// The grace period before problems of a new Ingress are reported as Events. The objects that it
/// references are often created at about the same time.
const COMPLETE_WITHIN: Duration = Duration::from_secs(10);

pub(crate) struct IngressController;

impl Controller for IngressController {
    fn name(&self) -> &'static str {
        "ingress-controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Ingress(delta) => {
                keys.extend(delta.new.map(Key::from_object));
                if delta.old.map(conflict_inputs) != delta.new.map(conflict_inputs) {
                    for changed in delta.old.into_iter().chain(delta.new) {
                        neighbors(cache, changed, keys);
                        keys.extend(cache.ingress_index.rivals(changed).cloned());
                    }
                }
            }
            Change::IngressClass(_) => self.all(cache, keys),
            Change::Node(delta) if delta.old.map(status_inputs) == delta.new.map(status_inputs) => {
            }
            Change::Node(_) => self.all(cache, keys),
            Change::Service(delta) => {
                if delta.old.map(backend_inputs) != delta.new.map(backend_inputs) {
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
                    let names = |ingress: &Ingress| {
                        annotations::secrets(ingress).any(|secret| secret == name)
                    };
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
        let Some(ours) = class.filter(|class| ingress::is_ours(class)) else {
            let mut plan = Plan::nothing("nodes do not serve its class");
            // Controllers that use the old annotation need no IngressClass.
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
        };
        let mut plan = Plan::default();
        let binding = annotations::binding(ours);
        let addresses = addresses(cache, &binding);
        // A class with a binding gets even an empty list, because stale addresses would send
        // clients to nodes that do not serve the class.
        if addresses.is_empty() && binding == Binding::default() {
            plan.because("no node that serves Ingress is ready");
        } else {
            plan.then(update_status(ingress, addresses));
        }
        report(cache, ingress, ours, context, &mut plan);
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
    let named = ingress::backends(ingress).filter_map(|backend| backend.service.as_ref());
    named.map(|service| service.name.as_str()).chain(annotations::default_backend(ingress))
}

/// Returns the parts of a Service that Events of its Ingresses depend on.
fn backend_inputs(service: &Service) -> impl PartialEq {
    (service.spec.as_ref().map(|spec| &spec.ports), annotations::foreign::on_service(service))
}

/// Returns the parts of an Ingress that can cause conflicts with other Ingresses.
fn conflict_inputs(ingress: &Ingress) -> (&Option<IngressSpec>, &Option<BTreeMap<String, String>>) {
    (&ingress.spec, &ingress.metadata.annotations)
}

/// Adds the Ingresses that share a host with a changed Ingress and may conflict with it.
fn neighbors(cache: &ClusterCache, changed: &Ingress, keys: &mut Keys) {
    let of_namespace: Vec<&Ingress> =
        cache.ingresses.in_namespace(changed.namespace()).map(|ingress| &**ingress).collect();
    // Each plan reads all Ingresses of its hosts, so waking them all costs the square of their number.
    let is_concerned = if annotations::is_outranked(changed, &of_namespace) {
        annotations::may_conflict_by_rules
    } else {
        annotations::may_conflict
    };
    let hosts = annotations::hosts(changed);
    let all = cache.ingresses.iter().map(|ingress| &**ingress);
    let concerned = all.filter(|ingress| {
        is_concerned(ingress) && !annotations::hosts(ingress).is_disjoint(&hosts)
    });
    keys.extend(concerned.map(Key::from_object));
}

/// Returns the Ingresses that nodes serve, from the classes that `is_wanted` accepts.
fn served(
    cache: &ClusterCache,
    is_wanted: impl Fn(&IngressClass) -> bool,
) -> impl Iterator<Item = &Ingress> {
    let ours =
        cache.ingress_classes.iter().filter(|class| ingress::is_ours(class) && is_wanted(class));
    let ours: BTreeSet<&str> = ours.map(|class| class.name()).collect();
    let all = cache.ingresses.iter().map(|ingress| &**ingress);
    all.filter(move |ingress| ingress::class(ingress).is_some_and(|class| ours.contains(class)))
}

/// Returns the parts of a node that Ingress statuses depend on: whether and what it serves, and its
/// addresses.
fn status_inputs(node: &Node) -> impl PartialEq {
    let group = node.metadata.labels.as_ref().and_then(|labels| labels.get(ingress::NODE_LABEL));
    let addresses = node.status.as_ref().and_then(|status| status.addresses.as_ref());
    (group, is_up(node), nodes::takes_traffic(node), addresses)
}

fn is_up(node: &Node) -> bool {
    nodes::is_ready(node) && !taints::is_unreachable(node)
}

/// Returns a class's external addresses on a node or, if there are none, its internal addresses.
fn addresses_of(node: &Node, binding: &Binding) -> Vec<String> {
    let all = node.status.as_ref().and_then(|status| status.addresses.as_deref());
    let of_type = |wanted: &str| {
        let all = all.unwrap_or_default().iter().filter(|address| address.type_ == wanted);
        let bound =
            all.filter(|address| address.address.parse().is_ok_and(|ip| binding.has_address(ip)));
        bound.map(|address| address.address.clone()).collect::<Vec<String>>()
    };
    let external = of_type("ExternalIP");
    if external.is_empty() { of_type("InternalIP") } else { external }
}

/// Returns the addresses at which the Ingresses of a class are served.
fn addresses(cache: &ClusterCache, binding: &Binding) -> BTreeSet<String> {
    let nodes: Vec<&Node> = cache.nodes.iter().map(|node| &**node).collect();
    let serving = ingress::serving_nodes(nodes.iter().copied());
    let usable = nodes
        .into_iter()
        .filter(|node| serving.contains(node.name()) && is_up(node) && !node.is_deleting());
    let bound = usable.filter(|node| binding.has_node(node));
    let (current, stale): (Vec<&Node>, Vec<&Node>) =
        bound.partition(|node| nodes::takes_traffic(node));
    let addresses_on = |nodes: &[&Node]| -> BTreeSet<String> {
        nodes.iter().flat_map(|node| addresses_of(node, binding)).take(ADDRESSES_MAX).collect()
    };
    let preferred = addresses_on(&current);
    // A node with stale rules still serves, which is better than no address at all.
    if preferred.is_empty() { addresses_on(&stale) } else { preferred }
}

fn update_status(old: &Ingress, addresses: BTreeSet<String>) -> Option<Action> {
    let address =
        |ip| IngressLoadBalancerIngress { ip: Some(ip), ..IngressLoadBalancerIngress::default() };
    let list = (!addresses.is_empty()).then(|| addresses.into_iter().map(address).collect());
    let mut new = old.clone();
    new.status =
        Some(IngressStatus { load_balancer: Some(IngressLoadBalancerStatus { ingress: list }) });
    Action::update_status(old, &new)
}

/// Adds Events about what the Ingress lacks.
fn report(
    cache: &ClusterCache,
    ingress: &Ingress,
    class: &IngressClass,
    context: Context<'_>,
    plan: &mut Plan,
) {
    let warn = |reason, message: String| EventNote::warning(ingress, reason, message);
    let note = |problem: annotations::Problem| warn(problem.reason, problem.message);
    plan.notes.extend(annotations::problems(ingress, Some(class)).into_iter().map(note));
    let service =
        |name: &str| cache.services.get(&Key::new(ingress.namespace(), name)).map(|found| &**found);
    plan.notes.extend(annotations::backend_problems(ingress, service).into_iter().map(note));
    let binding = annotations::binding(class);
    let alike = cache.ingress_classes.iter().filter(|other| annotations::binding(other) == binding);
    let alike: BTreeSet<&str> = alike.map(|other| other.name()).collect();
    let is_bound_alike =
        |other: &Ingress| ingress::class(other).is_some_and(|name| alike.contains(name));
    let mut conflicts = annotations::conflicts(ingress, served(cache, |_| true), &is_bound_alike);
    conflicts.extend(hidden_paths(cache, ingress, class));
    let mut missing: Vec<EventNote> = conflicts.into_iter().map(note).collect();
    if let Some(name) = annotations::default_backend(ingress)
        && cache.services.get(&Key::new(ingress.namespace(), name)).is_none()
    {
        missing.push(warn("BackendNotFound", format!("Service {name:?} not found")));
    }
    plan.notes.extend(external_names(cache, ingress));
    for backend in ingress::backends(ingress) {
        if let Some(problem) = backend_problem(cache, ingress, backend) {
            missing.push(warn("BackendNotFound", problem));
        }
    }
    for name in annotations::secrets(ingress) {
        let key = Key::new(ingress.namespace(), name);
        if cache.graph.get(Kind::Secret, &key).is_none() {
            let consequence = match ingress::secrets(ingress).any(|of_tls| of_tls == name) {
                true => "its hosts get a self-signed certificate",
                false => "the requests that need it are refused",
            };
            let message = format!("Secret {name:?} not found; {consequence}");
            missing.push(warn("SecretNotFound", message));
        }
    }
    missing.dedup();
    report_missing(ingress, missing, context, plan);
}

/// Returns the paths of an Ingress that another namespace serves instead.
fn hidden_paths(
    cache: &ClusterCache,
    ingress: &Ingress,
    class: &IngressClass,
) -> Vec<annotations::Problem> {
    // Few Ingresses have rivals, so the index saves most scans of all Ingresses.
    if cache.ingress_index.rivals(ingress).next().is_none() {
        return Vec::new();
    }
    let binding = annotations::binding(class);
    let competes = |other: &IngressClass| binding.overlaps(&annotations::binding(other));
    let competitors: Vec<&Ingress> = served(cache, competes).collect();
    annotations::hidden_paths(ingress, &competitors)
}

/// Returns an Event about ExternalName backends. It is not a warning, because servers do not know
/// whether the nodes allow such backends.
fn external_names(cache: &ClusterCache, ingress: &Ingress) -> Option<EventNote> {
    let name = services(ingress).find(|name| {
        let service = cache.services.get(&Key::new(ingress.namespace(), *name));
        service.and_then(|service| service.spec.as_ref()?.type_.as_deref()) == Some("ExternalName")
    })?;
    let message = format!("Service {name:?} is served only by nodes with --ingress-external-names");
    Some(EventNote::normal(ingress, "ExternalName", message))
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
        // Each node's own flag decides whether it allows ExternalName backends.
        return None;
    }
    let wanted = named.port.as_ref()?;
    let found = ingress::service_port(service, wanted).is_some();
    let port = wanted.name.clone().filter(|name| !name.is_empty());
    let port = port.unwrap_or_else(|| wanted.number.unwrap_or_default().to_string());
    (!found).then(|| format!("Service {name:?} has no port {port}"))
}

#[cfg(test)]
mod tests;
