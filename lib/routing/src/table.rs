//! The route table, which finds the rule for a request.
//!
//! A copy shares the rules of each host until they change. So the proxy changes its own table route
//! by route, and publishes copies that requests read without a lock.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use crate::{
    hosts::{Host, HostMap},
    locations::{LocationPath, Locations},
    matches::{Match, Path},
    request::{Request, Unroutable},
    route::{Kind, ListenerId, Route},
};

/// The rules of all routes, each with a target.
pub struct Table<T> {
    /// The entries of each host, in the order in which they are tried.
    hosts: HostMap<Arc<Vec<Slot<T>>>>,
}

/// An entry with a prefilter: a position and the byte that a matching path has there. The prefilter
/// rejects most paths without reading the entry, which matters for a host with thousands of paths.
type Slot<T> = (Option<(u16, u8)>, Arc<Entry<T>>);

/// One match of a route, for one host.
struct Entry<T> {
    route: Arc<Route<Arc<T>>>,
    listeners: Arc<[ListenerId]>,
    /// The index of the rule, and the index of the match within the rule.
    place: (usize, usize),
}

/// A handle for removing a route from a table.
pub struct Inserted<T>(Arc<Route<Arc<T>>>);

/// The hosts whose rules may get a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// All hosts that match the request's host name.
    AllHosts,
    /// Only the most specific host that has rules. Nothing is found if a hidden rule (one that
    /// `is_visible` rejects) matches better than every visible rule. Used for requests to an
    /// authentication service, where falling back to another rule might admit everyone.
    OwnHost,
    /// Like `OwnHost`, for a host other than the client's. The name may refer to a hidden rule, so
    /// a hidden rule also wins a tie.
    NamedHost,
}

/// The rule of a request.
pub struct Found<'a, T> {
    pub target: &'a Arc<T>,
    /// The path of the match that the request satisfies.
    pub path: &'a Path,
    pub listener: &'a ListenerId,
    /// The guards that nginx would apply. They may be the same as those of the target.
    pub guards: Vec<&'a Arc<T>>,
}

impl<T> Entry<T> {
    fn condition(&self) -> &Match {
        &self.route.rules[self.place.0].matches[self.place.1]
    }

    fn target(&self) -> &Arc<T> {
        &self.route.rules[self.place.0].action
    }

    fn last_byte(&self) -> Option<(u16, u8)> {
        let (Path::Exact(text) | Path::Prefix(text)) = &self.condition().path else { return None };
        let (last, others) = text.as_bytes().split_last()?;
        Some((others.len().try_into().ok()?, *last))
    }

    /// Returns the name as a sort key. Gateway API compares `namespace/name` as one string, while
    /// Ingresses compare the namespace first.
    fn name(&self) -> impl Iterator<Item = u8> {
        let source = &self.route.source;
        let separator = if source.kind == Kind::Ingress { 0 } else { b'/' };
        source.key.namespace.bytes().chain([separator]).chain(source.key.name.bytes())
    }

    /// Returns the guard that this entry's `locations` add to the `chosen` entry. On its own host,
    /// a location guards another tenant's request only if its literal prefix could have taken it.
    fn guard(
        &self,
        locations: &Locations,
        chosen: &Entry<T>,
        is_same_host: bool,
        request: &Request<'_>,
    ) -> Option<&Arc<T>> {
        let is_rival = is_same_host && !locations.ingresses.contains(&chosen.route.source.key);
        let created = |entry: &Entry<T>| entry.route.created.map(|time| time.as_second());
        let outranks = |location: &LocationPath, path: &[u8]| {
            let Some(rank) = location.rank(path) else { return false };
            let wins_tie =
                matches!(location, LocationPath::Pattern(_)) && created(self) < created(chosen);
            let order = chosen.condition().path.cmp_to_prefix(rank);
            order.is_lt() || order.is_eq() && wins_tie
        };
        let index =
            locations.guard(request, |location, path| !is_rival || outranks(location, path))?;
        Some(&self.route.rules[index].action)
    }

    /// Compares entries independently of insertion order, so that all nodes agree.
    fn order(&self, other: &Entry<T>) -> Ordering {
        let by_match = self.condition().precedence().cmp(&other.condition().precedence());
        by_match
            .then_with(|| self.route.created.cmp(&other.route.created))
            .then_with(|| self.name().cmp(other.name()))
            .then_with(|| self.route.source.kind.cmp(&other.route.source.kind))
            .then_with(|| self.place.cmp(&other.place))
    }
}

impl<T> Default for Table<T> {
    fn default() -> Table<T> {
        Table { hosts: HostMap::default() }
    }
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Table<T> {
        Table { hosts: self.hosts.clone() }
    }
}

impl<T> Table<T> {
    pub fn insert(&mut self, mut route: Route<Arc<T>>) -> Inserted<T> {
        route.hosts.shrink_to_fit();
        let route = Arc::new(route);
        let mut hosts = BTreeMap::<&Host, Vec<ListenerId>>::new();
        for (listener, host) in &route.hosts {
            hosts.entry(host).or_default().push(listener.clone());
        }
        let rules = route.rules.iter().enumerate();
        let places =
            rules.flat_map(|(at, rule)| (0..rule.matches.len()).map(move |index| (at, index)));
        for (host, listeners) in hosts {
            let listeners: Arc<[ListenerId]> = listeners.into();
            let entries = Arc::make_mut(self.hosts.get_or_insert_with(host, Arc::default));
            for place in places.clone() {
                let entry = Entry { route: route.clone(), listeners: listeners.clone(), place };
                let at = entries.partition_point(|(_, known)| known.order(&entry).is_le());
                entries.insert(at, (entry.last_byte(), Arc::new(entry)));
            }
        }
        Inserted(route)
    }

    /// Removes routes, in one pass over each of their hosts.
    pub fn remove(&mut self, routes: &[Inserted<T>]) {
        let removed: BTreeSet<_> = routes.iter().map(|route| Arc::as_ptr(&route.0)).collect();
        let hosts = routes.iter().flat_map(|route| &route.0.hosts).map(|(_, host)| host);
        for host in hosts.collect::<BTreeSet<_>>() {
            let entries = Arc::make_mut(self.hosts.get_or_insert_with(host, Arc::default));
            entries.retain(|(_, entry)| !removed.contains(&Arc::as_ptr(&entry.route)));
            if entries.is_empty() {
                self.hosts.remove(host);
            }
        }
    }

    /// Finds the rule for a request on the listeners that `admits` accepts. Rules are tried from
    /// the most specific host to the least, and then default rules in the same order.
    pub fn find(
        &self,
        request: &Request<'_>,
        admits: impl Fn(&ListenerId) -> bool,
    ) -> Result<Option<Found<'_, T>>, Unroutable> {
        self.find_among(request, Reach::AllHosts, admits, |_| true)
    }

    /// Like [`Table::find`], but limited to some hosts and to the targets that `is_visible`
    /// accepts.
    pub fn find_among(
        &self,
        request: &Request<'_>,
        reach: Reach,
        admits: impl Fn(&ListenerId) -> bool,
        is_visible: impl Fn(&T) -> bool,
    ) -> Result<Option<Found<'_, T>>, Unroutable> {
        if reach != Reach::AllHosts {
            return self.find_service(request, reach, admits, is_visible);
        }
        let mut best = None;
        let mut guarding = Vec::new();
        // The last admitted listener is remembered to save calls of `admits`, because most rules of
        // a host have the same listener.
        let mut admitted = None;
        let path = request.path().as_bytes();
        'hosts: for (level, entries) in self.hosts.matching(request.host()).enumerate() {
            for (needed, entry) in entries.iter() {
                if needed.is_some_and(|(at, byte)| path.get(usize::from(at)) != Some(&byte)) {
                    continue;
                }
                // The listener is checked first, so that other Gateways' expressions cost this request
                // nothing.
                let listener =
                    entry.listeners.iter().find(|id| admitted == Some(*id) || admits(id));
                let Some(listener) = listener else { continue };
                admitted = Some(listener);
                let condition = entry.condition();
                let target = entry.target();
                if !is_visible(target) || !condition.matches(request) {
                    request.check_searches()?;
                    continue;
                }

                match &condition.path {
                    Path::Boundary => break 'hosts,
                    Path::Locations(locations) => guarding.push((level, entry, locations)),
                    Path::Default => best = best.or(Some((level, entry, listener))),
                    _ => {
                        best = Some((level, entry, listener));
                        break 'hosts;
                    }
                }
            }
        }
        let Some((chosen_level, chosen, listener)) = best else { return Ok(None) };
        let mut guards = Vec::new();
        for (level, entry, locations) in guarding {
            // A wildcard has no say over the default backend of a more specific host.
            if level <= chosen_level && *listener == ListenerId::Ingress {
                guards.extend(entry.guard(locations, chosen, level == chosen_level, request));
                request.check_searches()?;
            }
        }
        Ok(Some(Found {
            target: chosen.target(),
            path: &chosen.condition().path,
            listener,
            guards,
        }))
    }

    fn find_service(
        &self,
        request: &Request<'_>,
        reach: Reach,
        admits: impl Fn(&ListenerId) -> bool,
        is_visible: impl Fn(&T) -> bool,
    ) -> Result<Option<Found<'_, T>>, Unroutable> {
        let applies = |(_, entry): &Slot<T>| entry.listeners.iter().any(&admits);
        let nearest =
            self.hosts.matching(request.host()).find(|entries| entries.iter().any(applies));
        let mut best = None;
        let mut found = None;
        for (_, entry) in nearest.into_iter().flat_map(|entries| entries.iter()) {
            let Some(listener) = entry.listeners.iter().find(|id| admits(id)) else { continue };
            let condition = entry.condition();
            // The pod behind a widened rule must not answer for an authentication service.
            if condition.path.is_widened() || condition.path == Path::Boundary {
                continue;
            }
            if best.as_ref().is_some_and(|best| *best != condition.precedence()) {
                break;
            }
            if !condition.matches(request) {
                request.check_searches()?;
                continue;
            }
            best = Some(condition.precedence());
            if is_visible(entry.target()) {
                found.get_or_insert(Found {
                    target: entry.target(),
                    path: &condition.path,
                    listener,
                    guards: Vec::new(),
                });
            } else if reach == Reach::NamedHost {
                return Ok(None);
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests;
