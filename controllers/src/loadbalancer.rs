//! Addresses for Services of type LoadBalancer.
//!
//! Without a configured pool, the addresses of nodes serve ([`nodes`]). With one, each Service gets
//! its own ([`pool`]). A key for each Service takes it over and cleans up after it. One key for all
//! plans their addresses, so no address or port is given twice: the next plan starts after the cache
//! shows the writes of the last, and the writes of a former leader are refused by its fence.
//!
//! Services with a `loadBalancerClass`, and those to which another controller has given an address,
//! are not touched. A Service that another controller wants later is left to it ([`rivals`]).

mod nodes;
mod outcome;
mod pool;
mod rivals;

use std::{cmp::Reverse, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use kontiki_api::{
    Object,
    load_balancer::{ADDRESSES_ANNOTATION, FINALIZER, FROM_NODES, FROM_POOL},
    time::elapsed,
};
use kontiki_json::json;
use tokio::time::Instant;

use self::rivals::Rivals;
use crate::{
    AddressRange, Options,
    action::{Action, Concurrency, Context, EventNote, Plan},
    cluster_cache::{Change, ClusterCache, Delta, Key},
    controller::{Controller, Keys},
    endpointslice,
};

/// Maximum number of Services that one plan changes.
const BATCH_MAX: usize = 100;
/// The annotation of a Service that is left to another controller, even while it has no address.
const LEFT_ANNOTATION: &str = "kontiki.dev/other-load-balancer";
/// How long a new Service is left alone in a cluster where another controller gives addresses.
const HEAD_START: Duration = Duration::from_secs(5);

pub(crate) struct LoadBalancerController {
    pool: Vec<AddressRange>,
    gateways: Vec<std::net::IpAddr>,
    rivals: Rivals,
}

impl LoadBalancerController {
    pub(crate) fn new(options: &Options) -> LoadBalancerController {
        LoadBalancerController {
            pool: options.load_balancer_pool.clone(),
            gateways: options.gateways.clone(),
            rivals: Rivals::default(),
        }
    }
}

/// The key under which the addresses of all Services are planned.
fn all_addresses() -> Key {
    Key::new("", "addresses")
}

impl Controller for LoadBalancerController {
    fn name(&self) -> &'static str {
        "service-lb-controller"
    }

    fn queue_name(&self) -> &'static str {
        "service"
    }

    fn event_source(&self) -> &'static str {
        "service-controller"
    }

    fn wake(&self, cache: &ClusterCache, change: &Change<'_>, keys: &mut Keys) {
        match change {
            Change::Service(delta) if delta.sides().any(is_relevant) => {
                let is_ours = |address: std::net::IpAddr| {
                    self.pool.iter().any(|range| range.contains(address))
                        || cache
                            .nodes
                            .iter()
                            .any(|node| nodes::all_addresses(node).contains(&address))
                };
                self.rivals.observe(delta, is_ours, Instant::now());
                keys.extend(delta.new.map(Key::from_object));
                keys.insert(all_addresses());
            }
            Change::Node(delta) if nodes::matters(delta) => {
                keys.insert(all_addresses());
            }
            Change::EndpointSlice(delta) => {
                let named = delta.latest().and_then(|slice| {
                    Some(Key::new(slice.namespace(), endpointslice::service_name(slice)?))
                });
                let service = named.and_then(|key| cache.services.get(&key));
                if service.is_some_and(|service| is_managed(service) && nodes::is_local(service)) {
                    keys.insert(all_addresses());
                }
            }
            _ => {}
        }
    }

    fn begin_term(&self) {
        self.rivals.clear();
    }

    fn all(&self, cache: &ClusterCache, keys: &mut Keys) {
        let services = cache.services.iter();
        let balanced = services.filter(|service| is_relevant(service));
        keys.extend(balanced.map(|service| Key::from_object(&**service)));
        keys.insert(all_addresses());
    }

    fn plan(&self, cache: &ClusterCache, key: &Key, context: Context<'_>) -> Plan {
        if *key == all_addresses() {
            return plan_addresses(self, cache, context);
        }
        let Some(service) = cache.services.get(key) else {
            return Plan::nothing("it does not exist");
        };
        if is_managed(service)
            && wants_balancer(service)
            && let Some(interference) = self.rivals.interference(service)
        {
            return step_back(service, &self.rivals.own_addresses(service), interference);
        }
        if let Some(remaining) = head_start(cache, service, context) {
            let mut plan = Plan::nothing("another controller may give it an address");
            plan.recheck(remaining);
            return plan;
        }
        plan_service(&self.pool, service)
    }
}

/// Whether the Service has type LoadBalancer, has no `loadBalancerClass` and is not being deleted.
fn wants_balancer(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    !service.is_deleting()
        && spec.is_some_and(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
        })
}

/// Where the addresses of a Service come from; `None` if this controller has none to give.
fn source(service: &Service) -> Option<&str> {
    let annotations = service.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(ADDRESSES_ANNOTATION)).map(String::as_str)
}

fn is_managed(service: &Service) -> bool {
    source(service).is_some()
}

fn is_relevant(service: &Service) -> bool {
    wants_balancer(service) || is_managed(service) || !ingress(service).is_empty()
}

/// Whether a Service has addresses of the pool, which no other controller gives and nobody announces
/// without the annotation.
fn has_lost_annotation(pool: &[AddressRange], service: &Service) -> bool {
    let is_in_pool = |point: &LoadBalancerIngress| {
        address_of(point).is_some_and(|address| pool.iter().any(|range| range.contains(address)))
    };
    let points = ingress(service);
    !points.is_empty()
        && points.iter().all(is_in_pool)
        && !is_left_to_other(service)
        && service.spec.as_ref().is_some_and(|spec| spec.load_balancer_class.is_none())
}

fn is_left_to_other(service: &Service) -> bool {
    service.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(LEFT_ANNOTATION))
}

fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}

fn address_of(point: &LoadBalancerIngress) -> Option<std::net::IpAddr> {
    point.ip.as_ref()?.parse().ok()
}

/// Takes a Service over, or gives it back.
fn plan_service(pool: &[AddressRange], service: &Service) -> Plan {
    if !wants_balancer(service) {
        return if is_managed(service) || has_lost_annotation(pool, service) {
            clean_up(service)
        } else if is_left_to_other(service) && !service.is_deleting() {
            let mut plan = Plan::default();
            plan.then([Action::patch_object(
                service,
                &json!({"annotations": {LEFT_ANNOTATION: null}}),
            )]);
            plan
        } else {
            Plan::nothing("it needs no load balancer from here")
        };
    }
    let has_address = !ingress(service).is_empty();
    let wanted = match source(service) {
        None if is_left_to_other(service) => {
            return Plan::nothing("it is left to another controller");
        }
        None if has_address && !has_lost_annotation(pool, service) => {
            return Plan::nothing("another controller has given it an address");
        }
        // Keep pool addresses from a previous leader, even if this leader has no pool configured.
        Some(FROM_POOL) if has_address => FROM_POOL,
        _ if pool.is_empty() => FROM_NODES,
        _ => FROM_POOL,
    };
    let mut updated = service.clone();
    let metadata = &mut updated.metadata;
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(ADDRESSES_ANNOTATION.to_owned(), wanted.to_owned());
    let finalizers = metadata.finalizers.get_or_insert_default();
    if !finalizers.iter().any(|one| one == FINALIZER) {
        finalizers.push(FINALIZER.to_owned());
    }
    let mut plan = Plan::default();
    let note = EventNote::normal(service, "EnsuringLoadBalancer", "Ensuring load balancer");
    plan.then(Action::update(service, &updated).map(|action| action.note(note)));
    plan
}

/// Returns how long a new Service has yet to wait for another controller. Without this, clients
/// and DNS records could get an address that is replaced a moment later.
fn head_start(cache: &ClusterCache, service: &Service, context: Context<'_>) -> Option<Duration> {
    if !wants_balancer(service) || is_managed(service) || !ingress(service).is_empty() {
        return None;
    }
    let age = elapsed(service.metadata.creation_timestamp.as_ref()?.0, context.now);
    let is_foreign = |other: &Arc<Service>| {
        wants_balancer(other) && !is_managed(other) && !ingress(other).is_empty()
    };
    (age < HEAD_START && cache.services.iter().any(is_foreign)).then(|| HEAD_START - age)
}

/// Leaves a Service to another controller. The `own` addresses are removed, because nodes will no
/// longer announce them.
fn step_back(service: &Service, own: &[std::net::IpAddr], interference: &str) -> Plan {
    let mut released = service.clone();
    if let Some(status) = &mut released.status {
        outcome::remove_condition(status);
        if let Some(points) = status.load_balancer.as_mut().and_then(|all| all.ingress.as_mut()) {
            points.retain(|point| address_of(point).is_none_or(|address| !own.contains(&address)));
        }
    }
    let annotations = released.metadata.annotations.get_or_insert_default();
    annotations.remove(ADDRESSES_ANNOTATION);
    annotations.insert(LEFT_ANNOTATION.to_owned(), "true".to_owned());
    if let Some(finalizers) = &mut released.metadata.finalizers {
        finalizers.retain(|finalizer| finalizer != FINALIZER);
    }
    let message = format!("Kontiki leaves this Service to another controller: {interference}");
    let note = EventNote::normal(service, "LeftToOtherController", message);
    let marks = Action::update(service, &released).map(|action| action.note(note));
    let mut plan = Plan::default();
    plan.then(Action::update_status(service, &released).into_iter().chain(marks));
    plan
}

/// Removes the addresses, then what marks the Service as ours.
fn clean_up(service: &Service) -> Plan {
    let mut without_addresses = service.clone();
    if let Some(status) = &mut without_addresses.status {
        status.load_balancer = Some(LoadBalancerStatus::default());
        outcome::remove_condition(status);
    }
    let mut released = without_addresses.clone();
    if let Some(annotations) = &mut released.metadata.annotations {
        annotations.remove(ADDRESSES_ANNOTATION);
    }
    if let Some(finalizers) = &mut released.metadata.finalizers {
        finalizers.retain(|one| one != FINALIZER);
    }
    let (deleting, deleted) = (
        EventNote::normal(service, "DeletingLoadBalancer", "Deleting load balancer"),
        EventNote::normal(service, "DeletedLoadBalancer", "Deleted load balancer"),
    );
    let mut plan = Plan { notes: vec![deleting], ..Plan::default() };
    let addresses = Action::update_status(service, &without_addresses);
    let marks = Action::update(service, &released).map(|action| action.note(deleted));
    plan.then(addresses.filter(|_| !service.is_deleting()).into_iter().chain(marks));
    plan
}

/// Plans the addresses of all Services that were taken over.
fn plan_addresses(
    controller: &LoadBalancerController,
    cache: &ClusterCache,
    context: Context<'_>,
) -> Plan {
    let LoadBalancerController { pool, gateways, rivals } = controller;
    let all = cache.services.iter().filter(|service| wants_balancer(service));
    let mut managed: Vec<&Arc<Service>> = all.filter(|service| is_managed(service)).collect();
    if managed.is_empty() {
        return Plan::default();
    }
    // Services that have an address sort first, so that they keep it. Ties go to the oldest.
    managed.sort_by_cached_key(|service| {
        let created = service.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (Reverse(!ingress(service).is_empty()), created, Key::from_object(&***service))
    });
    let is_from_pool = |service: &&&Arc<Service>| source(service) == Some(FROM_POOL);
    let (own, shared): (Vec<_>, Vec<_>) = managed.iter().partition(is_from_pool);
    let mut plan = Plan::default();
    let assigned =
        pool::assign(pool, gateways, cache, &own).into_iter().chain(nodes::assign(cache, &shared));
    let uncontested = assigned.filter(|(service, _)| rivals.interference(service).is_none());
    let actions = uncontested.filter_map(|(service, outcome)| {
        let addresses = outcome.addresses();
        let action = outcome.action(service, context, &mut plan)?;
        rivals.expect(service, addresses?);
        Some(action)
    });
    let actions: Vec<Action> = actions.take(BATCH_MAX).collect();
    plan.step(actions, Concurrency::Together);
    plan
}

/// The addresses of a type that a node has.
fn addresses_of(node: &Node, kind: &str) -> impl Iterator<Item = std::net::IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    let of_kind = all.filter(move |address| address.type_ == kind);
    of_kind.filter_map(|address| address.address.parse().ok())
}

/// The address families of a Service, primary first.
fn families(service: &Service) -> Vec<&str> {
    let families = service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref());
    let families: Vec<&str> = families.into_iter().flatten().map(String::as_str).collect();
    if families.is_empty() { vec!["IPv4"] } else { families }
}

fn is_of_family(address: std::net::IpAddr, family: &str) -> bool {
    address.is_ipv4() == (family == "IPv4")
}

/// Whether a part of a node has changed.
fn differs<T: PartialEq>(delta: &Delta<'_, Node>, part: impl Fn(&Node) -> T) -> bool {
    delta.old.map(&part) != delta.new.map(&part)
}

#[cfg(test)]
mod tests;
