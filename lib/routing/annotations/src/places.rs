//! Finds the paths that Ingresses of several namespaces claim on the same host.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;
use kontiki_api::Object;
use kontiki_routing::{Host, Path};

use crate::{
    canary::is_canary,
    names,
    paths::{self, PathRule},
    problems::PROBLEMS_MAX,
    profile::Profile,
    reader::Problem,
};

/// A host and a normalized path. Only one rule can get the requests for a place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    host: Host,
    /// `None` stands for the default backend.
    path: Option<String>,
    is_exact: bool,
}

/// Returns the places that an Ingress claims. A canary claims none.
pub fn places(ingress: &Ingress) -> impl Iterator<Item = Place> {
    rules_with_places(ingress).map(|(place, _)| place)
}

fn rules_with_places(ingress: &Ingress) -> impl Iterator<Item = (Place, PathRule<'_>)> {
    let rules = (!is_canary(ingress)).then(|| paths::rules_with_hosts(ingress));
    rules.into_iter().flatten().map(|(host, rule)| {
        let place = match rule.plain() {
            Path::Exact(path) => Place { host, path: Some(path), is_exact: true },
            Path::Prefix(path) => Place { host, path: Some(path), is_exact: false },
            _ => Place { host, path: None, is_exact: false },
        };
        (place, rule)
    })
}

/// Returns a problem for each place that an Ingress of another namespace takes from `ingress`.
///
/// The older Ingress wins. If either namespace has regular expressions for the host, the winner
/// also depends on their other paths, so both Ingresses get a problem.
pub fn hidden_paths(ingress: &Ingress, served: &[&Ingress]) -> Vec<Problem> {
    let own_rules: BTreeMap<Place, PathRule<'_>> = rules_with_places(ingress).collect();
    let own_hosts: BTreeSet<Host> = paths::hosts(ingress).collect();
    let mut regex_users = BTreeSet::new();
    let mut rivals = Vec::new();
    for &other in served {
        if !paths::hosts(other).any(|host| own_hosts.contains(&host)) {
            continue;
        }
        let profile = Profile::read(other, None);
        for (place, rule) in rules_with_places(other) {
            if other.namespace() != ingress.namespace() {
                rivals.extend(own_rules.get_key_value(&place).map(|own| (other, own)));
            }
            if profile.wants_regex(&rule) {
                regex_users.insert((other.namespace(), place.host));
            }
        }
    }
    let messages = rivals.into_iter().filter_map(|(rival, (place, rule))| {
        let has_regex = [ingress, rival]
            .iter()
            .any(|user| regex_users.contains(&(user.namespace(), place.host.clone())));
        let name = format!("{}/{}", rival.namespace(), rival.name());
        let winner = if has_regex {
            format!("the Ingress {name} may get")
        } else if names::seniority(rival) < names::seniority(ingress) {
            format!("the older Ingress {name} gets")
        } else {
            return None;
        };
        Some(format!(
            "{winner} the requests for {}, without the restrictions of this one; remove one of \
             the two paths",
            rule.description()
        ))
    });
    let distinct: BTreeSet<String> = messages.collect();
    let reported = distinct.into_iter().take(PROBLEMS_MAX);
    reported.map(|message| Problem { reason: "HostConflict", message }).collect()
}
