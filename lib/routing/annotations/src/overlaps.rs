//! Finds the paths of an Ingress whose requests may go to another Ingress of the same host.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::Ingress;
use kontiki_api::Object;
use kontiki_routing::{Host, Pattern};

use crate::{
    canary::is_canary,
    paths::{self, PathRule},
    profile::Profile,
    reader::Problem,
};

/// A rule of the examined Ingress, and a rule that another Ingress has for the same host.
struct Pair<'a> {
    own: PathRule<'a>,
    other: PathRule<'a>,
    neighbor: &'a Ingress,
    /// Whether any Ingress has regular expressions for the host.
    has_regex: bool,
    /// Whether the examined Ingress's namespace has regular expressions for the host.
    has_own_regex: bool,
}

/// Returns a problem for each pair of paths between which ingress-nginx may choose
/// differently. It treats all paths of a host as regular expressions if any is one, and tries the
/// longest first. Here that holds only within a namespace. Expressions are compared by their
/// literal prefixes, so a reported pair may be harmless.
pub fn ambiguous_paths(ingress: &Ingress, served: &[&Ingress]) -> Vec<Problem> {
    let stem =
        |rule: PathRule<'_>| rule.literal_start().text.trim_end_matches('/').to_ascii_lowercase();
    report(ingress, served, |&Pair { own, other, neighbor, has_regex, has_own_regex }| {
        let is_same_namespace = neighbor.namespace() == ingress.namespace();
        let is_same_place = own.plain() == other.plain();
        let is_ambiguous = if is_same_place {
            // Age decides, and changes when Ingresses are copied to another cluster. `hidden_paths`
            // reports the pairs from two namespaces.
            is_same_namespace
        } else if has_regex {
            let own_stem = stem(own);
            let other_stem = stem(other);
            // An alternative, as in `/a|/b`, need not begin with the literal prefix.
            let has_alternatives =
                [own.text, other.text].into_iter().any(Pattern::has_outer_alternative);
            let overlaps = own_stem.starts_with(&other_stem) || other_stem.starts_with(&own_stem);
            let is_like_nginx = is_same_namespace && has_own_regex;
            !is_like_nginx && (overlaps || has_alternatives)
        } else {
            false
        };
        is_ambiguous.then(|| {
            let risk = if has_regex { ", with only its own restrictions" } else { "" };
            format!(
                "{} of the Ingress {}/{} may get requests for {}{risk}; test both paths",
                other.description(),
                neighbor.namespace(),
                neighbor.name(),
                own.description()
            )
        })
    })
}

/// Collects the messages that `describe` returns for the pairs of rules. Canaries are skipped,
/// because they have no paths of their own.
fn report(
    ingress: &Ingress,
    served: &[&Ingress],
    describe: impl Fn(&Pair<'_>) -> Option<String>,
) -> Vec<Problem> {
    let mut messages = BTreeSet::new();
    let hosts: BTreeSet<Host> = paths::hosts(ingress).filter(|_| !is_canary(ingress)).collect();
    let is_same = |other: &Ingress| {
        other.namespace() == ingress.namespace() && other.name() == ingress.name()
    };
    for host in &hosts {
        let neighbors: Vec<&Ingress> = served
            .iter()
            .copied()
            .filter(|other| paths::has_host(other, host) && !is_canary(other) && !is_same(other))
            .collect();
        if neighbors.is_empty() {
            continue;
        }
        let uses_regex = |sharer: &&Ingress| {
            let profile = Profile::read(sharer, None);
            paths::rules_for_host(sharer, host).any(|rule| profile.wants_regex(&rule))
        };
        let with_regex: Vec<&Ingress> =
            neighbors.iter().copied().chain([ingress]).filter(uses_regex).collect();
        let has_regex = !with_regex.is_empty();
        let has_own_regex = with_regex.iter().any(|user| user.namespace() == ingress.namespace());
        let pairs = neighbors.iter().flat_map(|&neighbor| {
            paths::rules_for_host(neighbor, host).flat_map(move |other| {
                paths::rules_for_host(ingress, host).map(move |own| Pair {
                    own,
                    other,
                    neighbor,
                    has_regex,
                    has_own_regex,
                })
            })
        });
        messages.extend(pairs.filter_map(|pair| describe(&pair)));
    }
    messages.into_iter().map(|message| Problem { reason: "HostConflict", message }).collect()
}
