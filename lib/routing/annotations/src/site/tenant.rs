//! A tenant: the Ingresses that one namespace has for one host, in classes with the same binding.
//! Host-wide annotations apply only within their tenant.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kontiki_api::Object;
use kontiki_routing::{
    Host, Kind, ListenerId, Match, ObjectKey, Path, Pattern, Route, Rule, Source,
    access::Access,
    action::{Action, Canary, Filter},
    listener::IngressTls,
};

use super::{locations, widening};
use crate::{
    access,
    backends::Sources,
    class,
    client_certificates::HostCertificates,
    names,
    paths::{self, PathRule, Ranking},
    profile::Profile,
    snippet::{PER_HOST_MAX, Snippet},
    tls,
};

pub(super) struct Tenant<'a> {
    /// The host of the rules, which may be served under an alias.
    host: &'a Host,
    has_tls: bool,
    asks_clients: bool,
    /// The Ingresses that are not canaries. They are sorted oldest first, as are the canaries.
    mains: Vec<Profile<'a>>,
    canaries: Vec<Profile<'a>>,
}

/// A rule that is being translated into a route.
pub(super) struct Entry<'a> {
    pub(super) profile: &'a Profile<'a>,
    pub(super) rule: PathRule<'a>,
    pub(super) pattern: Option<Pattern>,
    /// The length that orders regular expressions. The longest expression is tried first.
    length: usize,
    /// The additional paths that the rule matches because it restricts access.
    widened: Vec<Path>,
    pub(super) action: Action,
}

impl<'a> Entry<'a> {
    pub(super) fn precedence(&self) -> Reverse<(usize, &'a str)> {
        Reverse((self.length, self.rule.text))
    }
}

impl<'a> Tenant<'a> {
    pub(super) fn new(
        host: &'a Host,
        ingresses: &[&'a Ingress],
        has_tls: bool,
        classes: &'a [Arc<IngressClass>],
    ) -> Tenant<'a> {
        let profiles: Vec<_> = ingresses
            .iter()
            .map(|ingress| Profile::read(ingress, class::find(ingress, classes)))
            .collect();
        let certificates = HostCertificates::new(host, &profiles);
        let has_unenforced_guard = profiles.iter().any(Profile::closes_neighbors);
        let asks_clients = profiles.iter().any(tls::asks_clients);
        let (mut canaries, mut mains): (Vec<_>, Vec<_>) =
            profiles.into_iter().partition(|profile| profile.canary.is_some());
        canaries.retain(|canary| !canary.is_closed);
        let snippets = server_snippets(&mains);
        let is_closed = has_unenforced_guard || snippets.len() > PER_HOST_MAX;
        for main in &mut mains {
            main.add_server_snippets(&snippets);
            main.is_closed |= is_closed;
            if let Some(certificates) = &certificates {
                certificates.apply(host, main);
            }
        }
        Tenant { host, has_tls, asks_clients, mains, canaries }
    }

    /// Whether the tenant is in the namespace `owner` and asks for client certificates.
    pub(super) fn asks_clients(&self, owner: Option<&str>) -> bool {
        self.asks_clients && self.mains.first().map(|main| main.ingress.namespace()) == owner
    }

    /// Applies the tenant's client CAs and TLS passthrough to the handshake of the host `served`.
    /// Only the namespace `owner` may do so. An Ingress that asks for passthrough is closed if it
    /// is in another namespace or the host uses client certificates.
    pub(super) fn shape_handshake(
        &mut self,
        served: &Host,
        owner: Option<&str>,
        asks_clients: bool,
        handshake: &mut IngressTls,
        sources: &Sources<'_>,
    ) {
        for main in &mut self.mains {
            if owner != Some(main.ingress.namespace()) {
                main.is_closed |= main.passes_tls;
                continue;
            }
            // A connection has one certificate. If the handshake named more CAs, clients could choose
            // one that the oldest Ingress refuses.
            if let Some(wanted) = &main.access.certificate
                && handshake.client_authorities.is_none()
            {
                handshake.client_authorities.clone_from(&wanted.secret);
            }
            main.is_closed |= main.passes_tls && asks_clients;
            // All addresses share the handshake, so a class that is limited to some addresses
            // cannot take it over.
            if !main.binding.limits_addresses()
                && let Some(rule) = tls::passthrough(main, served)
            {
                handshake.passthrough.get_or_insert_with(|| main.destination(&rule, sources));
            }
        }
    }

    pub(super) fn app_root(&self) -> Option<(&Ingress, &Filter)> {
        let mut open = self.mains.iter().filter(|main| !main.is_closed);
        open.find_map(|main| Some((main.ingress, main.app_root.as_ref()?)))
    }

    /// Builds the route that serves the `location` blocks of server snippets for paths without a
    /// rule.
    pub(super) fn locations(&self, served: &Host, sources: &Sources<'_>) -> Option<Route> {
        let main = self.mains.iter().find(|main| main.server_text.is_some())?;
        let mut paths = main.server.locations().map(|pattern| Path::Ranked(pattern.clone(), 0));
        let filters = main.server.filters_for(None);
        let action = Action { closed: main.is_closed, ..main.answer(filters) };
        let mut route = route(main.ingress, served, paths.next()?, action, sources);
        route.rules[0].matches.extend(paths.map(Match::from));
        // The matches above miss bytes that are not UTF-8, and a wildcard must not get such paths.
        let raw = locations::for_raw_bytes(main.server.locations(), route.rules.len());
        let matches = vec![Match::from(Path::Locations(Arc::new(raw)))];
        let addresses = route.rules[0].action.addresses.clone();
        let action = Action { closed: true, addresses, ..Action::default() };
        route.rules.push(Rule { matches, action });
        // This route ranks like the prefix `/` and must lose that tie, so it counts as the newest.
        route.created = Some(Timestamp::MAX);
        Some(route)
    }

    /// Builds the routes for requests that match no path of the host. Normally these go on to the
    /// rules of a wildcard. That would bypass a restriction or redirect of the whole host.
    pub(super) fn remainder(&self, served: &Host, sources: &Sources<'_>) -> Vec<Route> {
        let mut answer = None;
        let mut restricting = None;
        for main in &self.mains {
            let has_rules = self.rules(main).next().is_some();
            if answer.is_none() {
                answer = main.answer_without_rule(has_rules).map(|action| (main.ingress, action));
            }
            let has_default = self.rules(main).any(|rule| rule.kind.is_none());
            let covers_host = !has_rules || has_default;
            let restricts_host = self.asks_clients || !main.server.sources.is_empty();
            if answer.is_some()
                || restricts_host
                || has_default && main.force_ssl_redirect
                || covers_host && (main.restricts() || main.redirects())
            {
                restricting.get_or_insert(main.ingress);
            }
        }
        let answer = answer.map(|(ingress, action)| Route {
            // The route counts as the newest, so that a default backend wins the tie.
            created: Some(Timestamp::MAX),
            ..route(ingress, served, Path::Default, action, sources)
        });
        let boundary = restricting
            .map(|ingress| route(ingress, served, Path::Boundary, Action::default(), sources));
        answer.into_iter().chain(boundary).collect()
    }

    pub(super) fn routes(
        &self,
        served: &Host,
        is_shared: bool,
        sources: &Sources<'_>,
    ) -> Vec<Route> {
        let uses_regex =
            self.mains.iter().any(|main| self.rules(main).any(|rule| main.wants_regex(&rule)));
        let mut entries: Vec<Entry<'_>> =
            self.mains.iter().flat_map(|main| self.entries(main, uses_regex, sources)).collect();
        self.add_canaries(&mut entries, sources);
        if uses_regex {
            entries.sort_by_key(Entry::precedence);
        } else {
            widen(&mut entries, is_shared);
        }
        let guards = self.guards_of_nginx(&entries, served, is_shared, sources);
        let since = self.mains.first().and_then(|oldest| names::created(oldest.ingress));
        let app_root = self.app_root();
        let mut ranking = Ranking::default();
        let finish = |(Entry { profile, rule, pattern, widened, mut action, .. }, position)| {
            let path = pattern.map_or_else(|| rule.plain(), |pattern| ranking.rank(pattern));
            if let Some((_, filter)) = app_root.filter(|_| matches_root(&path)) {
                action.filters.insert(0, filter.clone());
            }
            let is_ranked = matches!(path, Path::Ranked(..));
            let mut route = route(profile.ingress, served, path, action, sources);
            route.rules[0].matches.extend(widened.into_iter().map(Match::from));
            // Ties are broken by creation time, which the API stores in whole seconds. The fraction
            // of a second encodes the order within the namespace.
            if is_ranked {
                route.created =
                    since.unwrap_or_default().checked_add(Duration::from_nanos(position)).ok();
            }
            route
        };
        let mut routes: Vec<Route> = entries.into_iter().zip(0..).map(finish).collect();
        routes.dedup_by(|next, kept| {
            let is_same = (&next.source, next.created) == (&kept.source, kept.created);
            if is_same {
                kept.rules.append(&mut next.rules);
            }
            is_same
        });
        routes.extend(guards);
        routes
    }

    /// Builds the route that adds the guards of the rule that nginx would choose for a request.
    fn guards_of_nginx(
        &self,
        entries: &[Entry<'_>],
        served: &Host,
        is_shared: bool,
        sources: &Sources<'_>,
    ) -> Option<Route> {
        let oldest = self.mains.first()?;
        let (locations, guards) = locations::build(entries, &self.mains, is_shared)?;
        let mut guards = guards.into_iter();
        let path = Path::Locations(Arc::new(locations));
        let mut route = route(oldest.ingress, served, path, guards.next()?, sources);
        route.rules.extend(guards.map(|action| Rule { matches: Vec::new(), action }));
        Some(route)
    }

    fn rules(&self, profile: &Profile<'a>) -> impl Iterator<Item = PathRule<'a>> {
        paths::rules_for_host(profile.ingress, self.host)
    }

    fn entries<'b>(
        &self,
        profile: &'b Profile<'a>,
        uses_regex: bool,
        sources: &Sources<'_>,
    ) -> Vec<Entry<'b>> {
        let shared = |access: Access| (access != Access::default()).then(|| Arc::new(access));
        let access = shared(profile.access.clone());
        let has_tls = self.has_tls
            || names::has_tls_for(profile.ingress, self.host)
            || tls::fitting(profile.ingress, self.host, sources).is_some();
        let entry = |rule: PathRule<'a>| {
            let compiled = (uses_regex && rule.kind.is_some()).then(|| rule.pattern());
            let is_invalid = matches!(compiled, Some(Err(_)));
            let pattern =
                compiled.and_then(|own| own.or_else(|_| rule.literal_start().pattern()).ok());
            let mut action = profile.action(&rule, pattern.as_ref(), sources);
            // An invalid path that may restrict access keeps its precedence over shorter paths.
            let steps_back = is_invalid && access.is_none() && !profile.is_closed;
            let length = if steps_back { rule.literal_start().text.len() } else { rule.text.len() };
            action.closed |= is_invalid;
            // An ACME server fetches its token before a certificate exists, so challenges are not
            // redirected.
            action.https_redirect = profile.redirects_to_https(has_tls) && !rule.is_challenge();
            action.access.clone_from(&access);
            if rule.is_challenge() {
                let mut open = profile.access.clone();
                access::for_path(&mut open, rule.text);
                action.access = shared(open);
            }
            Entry { profile, rule, pattern, length, widened: Vec::new(), action }
        };
        self.rules(profile).map(entry).collect()
    }

    /// Gives each rule the oldest canary for its path. The canary uses the transport settings of
    /// the rule's own backend.
    fn add_canaries(&self, entries: &mut [Entry<'_>], sources: &Sources<'_>) {
        let mut by_place = HashMap::new();
        for canary in &self.canaries {
            for rule in self.rules(canary) {
                by_place.entry(rule.path_and_type()).or_insert((canary, rule.backend));
            }
        }
        let find = |entry: &Entry<'_>| -> Option<Canary> {
            let found = by_place.get(&entry.rule.path_and_type());
            let (canary, backend) =
                found.filter(|(candidate, _)| candidate.binding == entry.profile.binding)?;
            let backend = entry.profile.transport.backend(backend, sources)?;
            let main = &entry.action.settings.balance;
            let own = &canary.settings.balance;
            Some(canary.canary.as_ref()?.canary(backend, main, own))
        };
        for entry in entries.iter_mut().filter(|entry| !entry.action.closed) {
            entry.action.canary = find(entry).map(Box::new);
        }
    }
}

/// Returns the distinct server snippets, oldest first, up to one more than a host may have.
fn server_snippets(mains: &[Profile<'_>]) -> Vec<Snippet> {
    let mut mains = Vec::from_iter(mains);
    mains.sort_by_key(|main| names::seniority_in_nginx(main.ingress));
    let mut seen = HashSet::new();
    let different =
        mains.iter().filter(|main| main.server_text.is_some_and(|text| seen.insert(text)));
    different.take(PER_HOST_MAX + 1).map(|main| main.server.clone()).collect()
}

fn widen(entries: &mut [Entry<'_>], is_shared: bool) {
    let rules: Vec<_> = entries.iter().map(|entry| (entry.rule, &entry.action)).collect();
    let paths = widening::paths(&rules, is_shared);
    // The rules of an Ingress keep sharing one copy of their restrictions, which may be large.
    let mut marked = HashMap::new();
    for (entry, paths) in entries.iter_mut().zip(paths).filter(|(_, paths)| !paths.is_empty()) {
        entry.widened = paths;
        if let Some(access) = &mut entry.action.access {
            let mark = || Arc::new(Access { is_widened: true, ..(**access).clone() });
            *access = marked.entry(Arc::as_ptr(access)).or_insert_with(mark).clone();
        }
    }
}

pub(super) fn matches_root(path: &Path) -> bool {
    match path {
        Path::Exact(exact) => exact == "/",
        Path::Ranked(pattern, _) => pattern.is_match(b"/"),
        Path::Default => true,
        other => other.rest("/").is_some(),
    }
}

pub(super) fn route(
    ingress: &Ingress,
    host: &Host,
    path: Path,
    mut action: Action,
    sources: &Sources<'_>,
) -> Route {
    action.addresses = class::binding_of(ingress, sources.classes).addresses;
    Route {
        source: Source { kind: Kind::Ingress, key: ObjectKey::from_object(ingress) },
        created: names::created(ingress),
        hosts: vec![(ListenerId::Ingress, host.clone())],
        rules: vec![Rule { matches: vec![path.into()], action }],
    }
}
