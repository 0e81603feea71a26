//! What the Ingresses of a host say about its TLS connections.

use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kontiki_api::Object;
use kontiki_routing::{Host, ObjectKey, access::Verify};

use crate::{
    canary::is_canary,
    names::{self, tls_sections},
    paths::{self, PathRule},
    profile::Profile,
};

/// The namespace that decides about the handshake, which all routes of a host share: that of the
/// oldest Ingress with rules for it.
pub(crate) fn owner<'a>(host: &Host, all: impl Iterator<Item = &'a Ingress>) -> Option<&'a str> {
    let serving = all.filter(|one| paths::has_host(one, host) && !is_canary(one));
    serving.min_by_key(|one| names::seniority(one)).map(Object::namespace)
}

fn hosts(section: &IngressTLS) -> impl Iterator<Item = Host> {
    section.hosts.iter().flatten().map(|host| Host::parse(host))
}

/// Whether a TLS section of an Ingress has this very host.
pub(crate) fn names(ingress: &Ingress, host: &Host) -> bool {
    tls_sections(ingress).flat_map(hosts).any(|named| named == *host)
}

/// Whether a TLS section is for a host of the rules. Without hosts it is for all of them.
pub(crate) fn covers(ingress: &Ingress, host: &Host) -> bool {
    tls_sections(ingress)
        .any(|tls| hosts(tls).next().is_none() || hosts(tls).any(|one| one.covers(host)))
}

/// The Secrets that an Ingress has for a host.
pub(crate) fn certificates(ingress: &Ingress, host: &Host) -> impl Iterator<Item = ObjectKey> {
    let has_rules = ingress.spec.iter().flat_map(|spec| &spec.rules).any(|all| !all.is_empty());
    let is_served = has_rules && paths::has_host(ingress, host);
    let sections = tls_sections(ingress).filter(move |tls| {
        hosts(tls).any(|named| named == *host) || is_served && hosts(tls).next().is_none()
    });
    let names =
        sections.filter_map(|tls| tls.secret_name.as_deref()).filter(|name| !name.is_empty());
    names.map(|name| ObjectKey::new(ingress.namespace(), name))
}

pub(crate) fn asks_clients(profile: &Profile<'_>) -> bool {
    profile.access.certificate.as_ref().is_some_and(|wanted| wanted.verify != Verify::Off)
}

/// The rule whose backend gets the connections of `ssl-passthrough`. A wildcard has none, because
/// it would take the connections for hosts of other namespaces.
pub(crate) fn passthrough<'a>(profile: &Profile<'a>, host: &Host) -> Option<PathRule<'a>> {
    let is_wanted = profile.passes_tls && matches!(host, Host::Exact(_));
    is_wanted.then(|| paths::of_host(profile.ingress, host).find(|rule| rule.text == "/"))?
}
