//! The problems that Events report to the owner of an Ingress.

use std::{
    borrow::Borrow,
    collections::{BTreeSet, HashSet},
};

use k8s_openapi::api::{
    core::v1::Service,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::{
    Object,
    ingress::{backends, class},
};
use kontiki_routing::{Host, normal_path};

use crate::{
    canary::is_canary,
    client_certificates::{self, HostCertificates},
    foreign, names, paths, pcre,
    profile::Profile,
    reader::{Problem, Reader, is_set, quote},
    references::default_backend,
    snippet::PER_HOST_MAX,
    tls,
};

/// The maximum number of reported problems. Each problem becomes an Event.
pub(crate) const PROBLEMS_MAX: usize = 20;

/// Returns the problems of an Ingress and of the defaults that it inherits from its class.
pub fn problems(ingress: &Ingress, class: Option<&IngressClass>) -> Vec<Problem> {
    let profile = Profile::read(ingress, class);
    let invalid = paths::all(ingress).filter(|rule| profile.wants_regex(rule)).filter_map(|rule| {
        let error = rule.pattern().err()?;
        let path = quote(rule.text);
        let start = quote(rule.literal_start().text);
        let message = format!("path {path} is invalid, so requests for {start} get 503: {error}");
        Some(Problem { reason: "InvalidPath", message })
    });
    // Another Ingress of the host may turn these paths into expressions, so all are examined.
    let restricts = profile.restricts();
    let warnings = paths::all(ingress).filter(|_| restricts).filter_map(|rule| {
        let warning = rule.guard_warning()?;
        let path = quote(rule.text);
        let message = format!("the expression {path} {warning}");
        Some(Problem { reason: "InvalidPath", message })
    });
    let inheriting = paths::all(ingress).filter_map(|rule| {
        let is_unreadable = !restricts && rule.is_unreadable() && rule.pattern().is_ok();
        let as_expression = is_unreadable.then(|| pcre::UNREADABLE.to_owned());
        let is_unmatched = !profile.wants_regex(&rule) && !rule.is_normalized();
        let as_text = is_unmatched
            .then(|| format!("nginx would not match it; write {}", quote(&normal_path(rule.text))));
        let reason = as_expression.or(as_text)?;
        let path = quote(rule.text);
        let message =
            format!("path {path} also gets any guards of the next rule that matches: {reason}");
        Some(Problem { reason: "InvalidPath", message })
    });
    let all: BTreeSet<Problem> =
        profile.problems.iter().cloned().chain(invalid).chain(warnings).chain(inheriting).collect();
    all.into_iter().take(PROBLEMS_MAX).collect()
}

/// Returns the problems that annotations of its Services cause an Ingress. `service` finds one of its
/// namespace by name.
pub fn backend_problems<Found: Borrow<Service>>(
    ingress: &Ingress,
    service: impl Fn(&str) -> Option<Found>,
) -> Vec<Problem> {
    let named =
        backends(ingress).filter_map(|backend| Some(backend.service.as_ref()?.name.as_str()));
    let names: BTreeSet<&str> = named.chain(default_backend(ingress)).collect();
    let mut problems = Vec::new();
    for name in names {
        let Some(found) = service(name) else { continue };
        let restrictions = foreign::on_service(found.borrow());
        problems.extend(restrictions.iter().map(|restriction| restriction.problem(Some(name))));
    }
    problems.truncate(PROBLEMS_MAX);
    problems
}

/// Whether an Ingress can have [`conflicts`].
pub fn may_conflict(ingress: &Ingress) -> bool {
    let for_whole_hosts = ["auth-tls-secret", "server-snippet", "ssl-passthrough"];
    for_whole_hosts.iter().any(|name| is_set(ingress, name)) || may_conflict_by_rules(ingress)
}

/// Whether the [`conflicts`] of an Ingress can depend on any rule of its neighbors.
pub fn may_conflict_by_rules(ingress: &Ingress) -> bool {
    ["canary", "from-to-www-redirect", "server-alias"].iter().any(|name| is_set(ingress, name))
        || tls::foreign_hosts(ingress).next().is_some()
}

/// Whether older Ingresses already decide all that `ingress` says about whole hosts. It then matters
/// only to the neighbors that [may conflict by rules](may_conflict_by_rules).
pub fn is_outranked(ingress: &Ingress, neighbors: &[&Ingress]) -> bool {
    let snippet = Reader::new(ingress).text("server-snippet");
    let asks_clients = is_set(ingress, "auth-tls-secret");
    let outranks = |older: &Ingress, host: &Host| {
        names::created(older) < names::created(ingress)
            && older.namespace() == ingress.namespace()
            && class(older) == class(ingress)
            && !is_canary(older)
            && paths::rules_for_host(older, host).any(|rule| rule.kind.is_some())
            && (snippet.is_none() || Reader::new(older).text("server-snippet") == snippet)
            && (!asks_clients
                || is_set(older, "auth-tls-secret")
                    && tls::asks_clients(&Profile::read(older, None)))
    };
    paths::hosts(ingress).all(|host| neighbors.iter().any(|older| outranks(older, &host)))
}

/// Returns the problems that arise because other Ingresses use the same hosts. `served` has all
/// Ingresses of the served classes, and `is_bound_alike` says whose class has the same binding.
pub fn conflicts<'a>(
    ingress: &Ingress,
    served: impl Iterator<Item = &'a Ingress>,
    is_bound_alike: &dyn Fn(&Ingress) -> bool,
) -> Vec<Problem> {
    if may_conflict(ingress) { find_conflicts(ingress, served, is_bound_alike) } else { Vec::new() }
}

/// Like [`conflicts`], but also for an Ingress that only suffers from the annotations of others.
/// This reads all neighbors of every Ingress, so Events go only to the Ingresses that are the cause.
pub fn all_conflicts(ingress: &Ingress, served: &[&Ingress]) -> Vec<Problem> {
    let mut problems = find_conflicts(ingress, served.iter().copied(), &|_| true);
    let closing = served.iter().find(|other| {
        other.namespace() == ingress.namespace()
            && other.name() != ingress.name()
            && paths::hosts(other).any(|host| paths::has_host(ingress, &host))
            && Profile::read(other, None).closes_neighbors()
    });
    problems.extend(closing.map(|other| Problem {
        reason: "HostConflict",
        message: format!("the Ingress {} closes their host, so requests get 503", other.name()),
    }));
    problems
}

fn find_conflicts<'a>(
    ingress: &Ingress,
    served: impl Iterator<Item = &'a Ingress>,
    is_bound_alike: &dyn Fn(&Ingress) -> bool,
) -> Vec<Problem> {
    let own = names::hosts(ingress);
    let near: Vec<&Ingress> = served
        .filter(|candidate| paths::hosts(candidate).any(|host| own.contains(&host)))
        .collect();
    let profile = Profile::read(ingress, None);
    let hosts: BTreeSet<Host> = paths::hosts(ingress).collect();
    let alike: Vec<&Ingress> = near.iter().copied().filter(|other| is_bound_alike(other)).collect();
    let of_rules =
        hosts.into_iter().filter_map(|host| Some((on_host(&profile, &host, &near, &alike)?, host)));
    let other_names = names::other_names(ingress, &mut Reader::new(ingress)).into_iter();
    let taken = other_names.filter(|other| near.iter().any(|neighbour| other.yields(neighbour)));
    let why = "it has rules of its own, so it is no alias and is not redirected";
    let taken = taken.map(|other| (why.to_owned(), other.name));
    let with_own: Vec<&Ingress> = near.iter().copied().chain([ingress]).collect();
    let uncertified = tls::foreign_hosts(ingress).filter(|host| {
        tls::entitled(host, &with_own)
            .iter()
            .all(|holder| holder.namespace() != ingress.namespace())
    });
    let why = "its rules are in another namespace, so it gets no certificate from this Ingress";
    let all = of_rules.chain(taken).chain(uncertified.map(|host| (why.to_owned(), host)));
    let problem = |(why, host)| {
        let host = match host {
            Host::Exact(name) => name,
            Host::Wildcard(parent) | Host::Suffix(parent) => format!("*.{parent}"),
            Host::Any => "*".to_owned(),
        };
        Problem { reason: "HostConflict", message: format!("host {host}: {why}") }
    };
    all.take(PROBLEMS_MAX).map(problem).collect()
}

fn on_host(
    profile: &Profile<'_>,
    host: &Host,
    near: &[&Ingress],
    alike: &[&Ingress],
) -> Option<String> {
    let mains = || {
        near.iter().copied().filter(|ingress| paths::has_host(ingress, host) && !is_canary(ingress))
    };
    let namespace = profile.ingress.namespace();
    if profile.canary.is_some() {
        let own = mains().filter(|ingress| ingress.namespace() == namespace);
        let places: HashSet<_> = own
            .flat_map(|ingress| paths::rules_for_host(ingress, host))
            .map(|rule| rule.path_and_type())
            .collect();
        let lone = paths::rules_for_host(profile.ingress, host)
            .find(|rule| !places.contains(&rule.path_and_type()))?;
        return Some(format!(
            "the canary gets no requests for {}; another Ingress of its namespace needs the same \
             path and pathType",
            quote(lone.text)
        ));
    }
    let own =
        mains().filter(|main| main.namespace() == namespace && is_set(main, "server-snippet"));
    let snippets: HashSet<&str> =
        own.filter_map(|main| Reader::new(main).text("server-snippet")).collect();
    if snippets.len() > PER_HOST_MAX {
        return Some(format!(
            "it has more than {PER_HOST_MAX} different server-snippets, so requests get 503; join them"
        ));
    }
    let owner = tls::owner(host, mains())?;
    let owner_asks = || {
        near.iter().any(|ingress| {
            ingress.namespace() == owner
                && paths::has_host(ingress, host)
                && tls::asks_clients(&Profile::read(ingress, None))
        })
    };
    let why = if profile.passes_tls && owner != namespace {
        "ssl-passthrough would take it from an older Ingress of another namespace, so requests get 503"
    } else if profile.passes_tls && owner_asks() {
        "ssl-passthrough would bypass auth-tls-secret, so connections are closed"
    } else if profile.passes_tls && tls::passthrough(profile, host).is_none() {
        "ssl-passthrough has no effect; it needs a host without wildcard, and the path /"
    } else if tls::asks_clients(profile) && !owner_asks() {
        "clients are not asked for certificates, because the oldest Ingress is of another namespace \
         that has no auth-tls-secret"
    } else {
        return certificate_conflict(profile, host, alike);
    };
    Some(why.to_owned())
}

fn certificate_conflict(profile: &Profile<'_>, host: &Host, near: &[&Ingress]) -> Option<String> {
    let asks = |other: &&Ingress| {
        other.namespace() == profile.ingress.namespace()
            && paths::has_host(other, host)
            && is_set(other, "auth-tls-secret")
    };
    let asking: Vec<&Ingress> = near.iter().copied().filter(asks).collect();
    // Only these two are read in full, because this runs for every Ingress of the host.
    let oldest = client_certificates::oldest(host, &asking, |ingress| ingress)?;
    HostCertificates::new(host, &oldest.map(|ingress| Profile::read(ingress, None)))?
        .conflict(host, profile)
}
