//! Builds the routes and certificates of one host.

mod locations;
mod tenant;
mod widening;

use std::{collections::BTreeMap, sync::Arc};

use http::StatusCode;
use k8s_openapi::api::networking::v1::Ingress;
use kontiki_api::Object;
use kontiki_routing::{
    Host, ObjectKey, Path, Route,
    action::{Action, Filter, Redirect},
    listener::IngressTls,
};

use self::tenant::{Tenant, matches_root, route};
use crate::{
    backends::Sources,
    class::{Binding, binding_of},
    names::{self, OtherName},
    paths,
    reader::Reader,
    tls,
};

/// The routes and certificates of a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    pub routes: Vec<Route>,
    pub tls: Option<IngressTls>,
}

/// Translates the Ingresses of a host. For the same path, the oldest one wins.
pub fn site(host: &Host, sources: &Sources<'_>) -> Site {
    let all = oldest_first(host, sources);
    let (certificates, has_tls) = certificates(host, &all, sources);
    let mut handshake = IngressTls { certificates, ..IngressTls::default() };
    let mut owner = tls::owner(host, all.iter().map(|ingress| &**ingress));
    let mut routes = Vec::new();
    let mut tenants = tenants(host, &all, has_tls, sources);

    let other_name = other_name(host, &all);
    let mut originals;
    if let Some((asks, other)) = &other_name {
        originals = oldest_first(&other.of, sources);
        originals.retain(|ingress| ingress.namespace() == asks.namespace());
        let (shared, original_has_tls) = self::certificates(&other.of, &originals, sources);
        handshake.certificates.extend(shared);
        if other.redirects {
            routes.extend(www_redirect(asks, other, sources));
        } else {
            // The original host's other Ingresses are included, because they may restrict some of
            // its paths.
            let bindings = bindings_with_alias(host, &originals, sources);
            originals.retain(|original| bindings.contains(&binding_of(original, sources.classes)));
            let has_tls = has_tls || original_has_tls;
            tenants.extend(self::tenants(&other.of, &originals, has_tls, sources));
            owner = Some(asks.namespace());
        }
    }
    // All bindings share the TLS handshake, so passthrough in one would bypass client certificate
    // checks in another.
    let asks_clients = tenants.iter().any(|tenant| tenant.asks_clients(owner));
    let is_shared = tenants.len() > 1;
    for tenant in &mut tenants {
        tenant.shape_handshake(host, owner, asks_clients, &mut handshake, sources);
        routes.extend(tenant.routes(host, is_shared, sources));
    }
    let mut matches = routes.iter().flat_map(|route| &route.rules).flat_map(|rule| &rule.matches);
    if !matches.any(|matcher| matches_root(&matcher.path))
        && let Some((ingress, filter)) = tenants.iter().find_map(Tenant::app_root)
    {
        routes.push(route(ingress, host, Path::exact("/"), answer(filter.clone()), sources));
    }
    routes.extend(tenants.iter().filter_map(|tenant| tenant.locations(host, sources)));
    routes.extend(tenants.iter().flat_map(|tenant| tenant.remainder(host, sources)));
    let created = all.first().and_then(|oldest| names::created(oldest));
    let tls = (handshake != IngressTls::default()).then_some(IngressTls { created, ..handshake });
    Site { routes, tls }
}

fn oldest_first(host: &Host, sources: &Sources<'_>) -> Vec<Arc<Ingress>> {
    let mut all = (sources.ingresses)(host);
    all.sort_by(|a, b| names::seniority(a).cmp(&names::seniority(b)));
    all
}

/// The Secrets for a host, and whether its Ingresses say that it has HTTPS.
fn certificates(
    host: &Host,
    all: &[Arc<Ingress>],
    sources: &Sources<'_>,
) -> (Vec<ObjectKey>, bool) {
    let all: Vec<&Ingress> = all.iter().map(|ingress| &**ingress).collect();
    let entitled = tls::entitled(host, &all);
    let secrets = entitled.iter().flat_map(|ingress| tls::certificates(ingress, host, sources));
    (secrets.collect(), entitled.iter().any(|ingress| tls::names(ingress, host)))
}

fn tenants<'a>(
    host: &'a Host,
    all: &'a [Arc<Ingress>],
    has_tls: bool,
    sources: &Sources<'a>,
) -> Vec<Tenant<'a>> {
    let mut groups = BTreeMap::<(&str, Binding), Vec<&Ingress>>::new();
    for ingress in all.iter().filter(|ingress| paths::has_host(ingress, host)) {
        let binding = binding_of(ingress, sources.classes);
        groups.entry((ingress.namespace(), binding)).or_default().push(ingress);
    }
    groups.values().map(|own| Tenant::new(host, own, has_tls, sources.classes)).collect()
}

/// The bindings of the Ingresses that ask for an alias.
fn bindings_with_alias(alias: &Host, all: &[Arc<Ingress>], sources: &Sources<'_>) -> Vec<Binding> {
    let asking = all.iter().filter(|ingress| {
        let names = names::other_names(ingress, &mut Reader::new(ingress));
        names.iter().any(|other| other.name == *alias)
    });
    asking.map(|ingress| binding_of(ingress, sources.classes)).collect()
}

/// Returns the oldest Ingress that claims `host` as an alias or www redirect, unless the host has
/// its own rules.
fn other_name<'a>(host: &Host, all: &'a [Arc<Ingress>]) -> Option<(&'a Ingress, OtherName)> {
    all.iter().find_map(|asks| {
        let names = names::other_names(asks, &mut Reader::new(asks));
        let other = names.into_iter().find(|other| other.name == *host)?;
        (!all.iter().any(|ingress| other.yields(ingress))).then_some((&**asks, other))
    })
}

fn www_redirect(ingress: &Ingress, other: &OtherName, sources: &Sources<'_>) -> Option<Route> {
    let Host::Exact(to) = &other.of else { return None };
    let status = StatusCode::PERMANENT_REDIRECT;
    let redirect = Redirect { status, https: None, host: Some(to.clone()), port: None, path: None };
    let action = answer(Filter::Redirect(redirect.into()));
    Some(route(ingress, &other.name, Path::prefix("/"), action, sources))
}

fn answer(filter: Filter) -> Action {
    Action { filters: vec![filter], ..Action::default() }
}
