//! The TLS configuration of a host, derived from its Ingresses.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kontiki_api::Object;
use kontiki_routing::{Host, ObjectKey, access::Verify};

use crate::{
    backends::Sources,
    canary::is_canary,
    names::{self, tls_hosts, tls_sections},
    paths::{self, PathRule},
    profile::Profile,
};

/// Returns the namespace of the oldest Ingress with rules for `host`. That namespace controls the
/// handshake, which all routes of the host share.
pub(crate) fn owner<'a>(host: &Host, all: impl Iterator<Item = &'a Ingress>) -> Option<&'a str> {
    let serving = all.filter(|ingress| paths::has_host(ingress, host) && !is_canary(ingress));
    serving.min_by_key(|ingress| names::seniority(ingress)).map(Object::namespace)
}

/// Whether a TLS section of an Ingress lists exactly this host.
pub(crate) fn names(ingress: &Ingress, host: &Host) -> bool {
    tls_sections(ingress).flat_map(tls_hosts).any(|named| named == *host)
}

/// Returns the Ingresses that may provide a host's certificate, starting with those that have a
/// rule for the host. If the host has rules, only their namespaces qualify, so an admission policy
/// on rule hosts also protects the certificate.
pub(crate) fn entitled<'a>(host: &Host, all: &[&'a Ingress]) -> Vec<&'a Ingress> {
    let is_served = |ingress: &&Ingress| paths::has_host(ingress, host);
    let (mut served, others): (Vec<&Ingress>, Vec<&Ingress>) =
        all.iter().copied().partition(is_served);
    let is_solver = |ingress: &Ingress| {
        paths::rules_for_host(ingress, host).any(|rule| rule.is_challenge())
            && paths::rules_for_host(ingress, host).all(|rule| rule.is_challenge())
    };
    let namespaces: BTreeSet<&str> = served
        .iter()
        .filter(|ingress| !is_solver(ingress))
        .map(|ingress| ingress.namespace())
        .collect();
    let is_near =
        |ingress: &&Ingress| namespaces.is_empty() || namespaces.contains(ingress.namespace());
    served.extend(others.into_iter().filter(is_near));
    served
}

fn secrets(
    ingress: &Ingress,
    wanted: impl Fn(&IngressTLS) -> bool,
) -> impl Iterator<Item = ObjectKey> {
    let sections = tls_sections(ingress).filter(move |tls| wanted(tls));
    let names = sections.filter_map(|tls| tls.secret_name.as_deref());
    names.filter(|name| !name.is_empty()).map(|name| ObjectKey::new(ingress.namespace(), name))
}

/// For a rule's host that no TLS section lists, returns the Ingress's first Secret with a matching
/// certificate.
pub(crate) fn fitting(ingress: &Ingress, host: &Host, sources: &Sources<'_>) -> Option<ObjectKey> {
    let Host::Exact(name) = host else { return None };
    if names(ingress, host) || !paths::has_host(ingress, host) {
        return None;
    }
    secrets(ingress, |_| true).find(|secret| (sources.certifies)(secret, name))
}

/// The Secrets that an Ingress has for a host.
pub(crate) fn certificates(
    ingress: &Ingress,
    host: &Host,
    sources: &Sources<'_>,
) -> Vec<ObjectKey> {
    let is_served = paths::rules(ingress).next().is_some() && paths::has_host(ingress, host);
    let listed = secrets(ingress, |tls| {
        tls_hosts(tls).any(|named| named == *host) || is_served && tls_hosts(tls).next().is_none()
    });
    let fitting = fitting(ingress, host, sources);
    let others = listed.filter(|secret| Some(secret) != fitting.as_ref());
    fitting.clone().into_iter().chain(others).collect()
}

/// The hosts of TLS sections that the Ingress has no rule for.
pub(crate) fn foreign_hosts(ingress: &Ingress) -> impl Iterator<Item = Host> {
    tls_sections(ingress).flat_map(tls_hosts).filter(|host| !paths::has_host(ingress, host))
}

pub(crate) fn asks_clients(profile: &Profile<'_>) -> bool {
    profile.access.certificate.as_ref().is_some_and(|wanted| wanted.verify != Verify::Off)
}

/// The rule whose backend gets the connections of `ssl-passthrough`. A wildcard has none, because
/// it would take the connections for hosts of other namespaces.
pub(crate) fn passthrough<'a>(profile: &Profile<'a>, host: &Host) -> Option<PathRule<'a>> {
    let is_wanted = profile.passes_tls && matches!(host, Host::Exact(_));
    is_wanted.then(|| paths::rules_for_host(profile.ingress, host).find(|rule| rule.text == "/"))?
}
