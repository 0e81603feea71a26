//! The hosts that an Ingress affects: rule hosts, TLS hosts, aliases and www redirects.

use std::{cmp::Reverse, collections::BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{Ingress, IngressTLS};
use kontiki_api::Object;
use kontiki_routing::Host;

use crate::{canary::is_canary, paths, reader::Reader, values};

const ALIASES_MAX: usize = 100;

/// Returns all hosts whose [`site`](crate::site()) depends on an Ingress.
pub fn hosts(ingress: &Ingress) -> BTreeSet<Host> {
    let certified = tls_sections(ingress).flat_map(|tls| &tls.hosts).flatten();
    let others =
        other_names(ingress, &mut Reader::new(ingress)).into_iter().map(|other| other.name);
    paths::hosts(ingress).chain(certified.map(|host| Host::parse(host))).chain(others).collect()
}

pub(crate) fn tls_sections(ingress: &Ingress) -> impl Iterator<Item = &IngressTLS> {
    ingress.spec.iter().flat_map(|spec| &spec.tls).flatten()
}

pub(crate) fn tls_hosts(section: &IngressTLS) -> impl Iterator<Item = Host> {
    section.hosts.iter().flatten().map(|host| Host::parse(host))
}

/// Whether a TLS section covers a rule's host. A section without hosts covers the hosts of all
/// rules.
pub(crate) fn has_tls_for(ingress: &Ingress, host: &Host) -> bool {
    tls_sections(ingress).any(|tls| {
        tls_hosts(tls).next().is_none() || tls_hosts(tls).any(|listed| listed.covers(host))
    })
}

pub(crate) fn created(ingress: &Ingress) -> Option<Timestamp> {
    ingress.metadata.creation_timestamp.as_ref().map(|time| time.0)
}

/// Sorts the oldest Ingress first, in the same way on all nodes.
pub(crate) fn seniority(ingress: &Ingress) -> (Option<Timestamp>, &str, &str) {
    (created(ingress), ingress.namespace(), ingress.name())
}

/// Sorts the Ingresses of a namespace as ingress-nginx does: within a second, the last name first.
pub(crate) fn seniority_in_nginx(ingress: &Ingress) -> (Option<Timestamp>, Reverse<&str>) {
    (created(ingress), Reverse(ingress.name()))
}

/// A name from `server-alias` or `from-to-www-redirect`.
pub(crate) struct OtherName {
    pub(crate) name: Host,
    pub(crate) of: Host,
    pub(crate) redirects: bool,
}

impl OtherName {
    /// Whether the Ingress `to` has rules for this name and so takes precedence. An ACME challenge
    /// solver does not count.
    pub(crate) fn yields(&self, to: &Ingress) -> bool {
        paths::rules_for_host(to, &self.name).any(|rule| !rule.is_challenge()) && !is_canary(to)
    }
}

pub(crate) fn other_names(ingress: &Ingress, reader: &mut Reader<'_>) -> Vec<OtherName> {
    if reader.flag("canary") == Some(true) {
        return Vec::new();
    }

    let aliases = reader.parse("server-alias", "a list of up to 100 DNS names", |text| {
        let host = |name: &str| {
            values::dns_name(name.strip_prefix("*.").unwrap_or(name)).map(|_| Host::parse(name))
        };
        let all: Option<Vec<Host>> =
            values::list(text).flat_map(str::split_whitespace).map(host).collect();
        all.filter(|all| all.len() <= ALIASES_MAX)
    });
    let alias =
        |name| Some(OtherName { name, of: paths::hosts(ingress).next()?, redirects: false });
    let mut names: Vec<OtherName> = aliases.into_iter().flatten().filter_map(alias).collect();
    if reader.flag("from-to-www-redirect") == Some(true) {
        names.extend(paths::hosts(ingress).filter_map(|of| {
            let Host::Exact(host) = &of else { return None };
            let name =
                host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            Some(OtherName { name: Host::Exact(name), of, redirects: true })
        }));
    }
    names
}
