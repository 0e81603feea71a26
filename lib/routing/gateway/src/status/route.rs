//! The status of a route, and what routes add to the status of other objects.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kontiki_client::ObjectKey;
use kontiki_json::Value;
use kontiki_routing::ListenerId;

use super::conditions::{Condition, Entry, PARTIALLY_INVALID, Writer};
use crate::{
    attachment,
    backends::{Backends, Origination},
    cluster::Cluster,
    gateways::Gateways,
    guards,
    problem::{Problem, Reason},
    rules,
    types::{Route, Rule},
};

/// The maximum number of parents that the CRDs allow.
const PARENTS_MAX: usize = 32;

/// The result of evaluating one route.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    parents: Vec<Entry>,
    listeners: Vec<ListenerId>,
    /// Each Service to which a BackendTLSPolicy would apply, with the Gateway that uses it.
    uses: Vec<(ObjectKey, ObjectKey)>,
}

impl Report {
    /// Returns the new status of the route that this report was made from, or `None` if it is
    /// unchanged.
    pub fn status(&self, route: &dyn Route, now: Timestamp) -> Option<Value> {
        let list = ("parents", "parentRef", PARENTS_MAX);
        Writer::new(route.meta(), now).entries(&route.status().value(), list, &self.parents)
    }
}

impl Gateways {
    /// Evaluates one route. The result depends on no other route.
    pub fn report(&self, route: &dyn Route, cluster: &dyn Cluster) -> Report {
        let parents = attachment::parents(self, route, cluster);
        if parents.is_empty() {
            return Report::default();
        }
        let backends = Backends::new(self, route, Origination::Anonymous, cluster);
        let (invalid, is_all_invalid) = invalid_rules(route, &backends);
        let named = route.spec().rules.iter().flat_map(Rule::backends);
        let services: BTreeSet<ObjectKey> =
            named.flat_map(|backend| backends.permitted(backend)).collect();
        let mut entries = Vec::with_capacity(parents.len());
        let mut listeners = BTreeSet::new();
        let mut users = BTreeSet::new();
        for parent in parents {
            let refusal = parent.attachments.as_ref().err();
            let refusal = refusal.or(invalid.as_ref().filter(|_| is_all_invalid));
            let attached = parent.attachments.iter().flatten().map(|(listener, _)| listener);
            let guard = attached.clone().find_map(|listener| listener.misplaced_guard.as_ref());
            let refusal = refusal.or(guard);
            let origination =
                attached.clone().map(|listener| Origination::new(parent.merged, listener)).max();
            let origination = origination.unwrap_or(Origination::Anonymous);
            let unresolved = unresolved(route, &Backends::new(self, route, origination, cluster));
            let mut conditions = vec![
                Condition::true_unless("Accepted", refusal.cloned()),
                Condition::true_unless("ResolvedRefs", unresolved),
            ];
            if refusal.is_none() {
                let partly = invalid.clone();
                conditions.extend(
                    partly.map(|problem| Condition::true_because(PARTIALLY_INVALID, problem)),
                );
                listeners.extend(attached.map(|listener| listener.id.clone()));
                if origination != Origination::Never {
                    users.insert(ObjectKey::from_object(&*parent.merged.gateway));
                }
            }
            entries.push((parent.reference.clone(), conditions));
        }
        let uses = services.iter().flat_map(|to| users.iter().map(|by| (to.clone(), by.clone())));
        Report { parents: entries, listeners: Vec::from_iter(listeners), uses: uses.collect() }
    }
}

/// Returns the problem with a route's rules, and whether all rules are invalid.
fn invalid_rules(route: &dyn Route, backends: &Backends<'_>) -> (Option<Problem>, bool) {
    if let Err(problem) = guards::read(route) {
        return (Some(problem), true);
    }
    let all = &route.spec().rules;
    let mut reason = None;
    let mut messages = Vec::new();
    for (index, rule) in all.iter().enumerate() {
        if let (_, Some(problem)) = rules::translate(rule, route.kind(), backends) {
            reason = reason.or(Some(problem.reason));
            // Gateway API requires the message to start with "Dropped Rule".
            messages.push(format!("Dropped Rule {index}: {}", problem.message));
        }
    }
    (reason.map(|reason| reason.with(messages.join(". "))), messages.len() == all.len())
}

/// Returns the problem with a route's first unresolved backend or filter reference.
fn unresolved(route: &dyn Route, backends: &Backends<'_>) -> Option<Problem> {
    route.spec().rules.iter().find_map(|rule| {
        rule.backends().find_map(|backend| backends.resolve(backend).err()).or_else(|| {
            let kind =
                rule.all_filters().find_map(|filter| filter.extension_ref.as_ref())?.full_kind();
            Some(Reason::InvalidKind.with(format!("Kontiki has no filters of the kind {kind}")))
        })
    })
}

/// The sum of the reports of all routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    listeners: BTreeMap<ListenerId, usize>,
    uses: BTreeMap<(ObjectKey, ObjectKey), usize>,
}

impl Usage {
    pub fn add(&mut self, report: &Report) {
        count(&mut self.listeners, &report.listeners, 1);
        count(&mut self.uses, &report.uses, 1);
    }

    /// Removes a report that was added earlier.
    pub fn remove(&mut self, report: &Report) {
        count(&mut self.listeners, &report.listeners, -1);
        count(&mut self.uses, &report.uses, -1);
    }

    pub(super) fn attached_routes(&self, listener: &ListenerId) -> usize {
        self.listeners.get(listener).copied().unwrap_or_default()
    }

    /// The Gateways with a route to a Service.
    pub(super) fn gateways(&self, service: &ObjectKey) -> Vec<&ObjectKey> {
        let uses = self.uses.range((service.clone(), ObjectKey::default())..).map(|(key, _)| key);
        uses.take_while(|(used, _)| used == service).map(|(_, gateway)| gateway).collect()
    }
}

fn count<K: Clone + Ord>(counts: &mut BTreeMap<K, usize>, keys: &[K], change: isize) {
    for key in keys {
        let count = counts.entry(key.clone()).or_default();
        *count = count.saturating_add_signed(change);
        if *count == 0 {
            counts.remove(key);
        }
    }
}
