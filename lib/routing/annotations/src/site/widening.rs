//! Widens a rule that restricts access, so that it also covers the paths that begin like it.
//!
//! Rules match whole path segments, and the older of `/admin` and `/admin/` wins. But many
//! applications take `/admin.json` or `/admin;x` for `/admin`. A request that matches
//! only by widening must pass the restrictions of both rules, so widening never grants access.

use std::collections::HashMap;

use kontiki_routing::{
    Path,
    action::{Action, Filter},
};

use crate::paths::PathRule;

/// How many parent paths are searched for the rule that encloses a path.
const DEPTH_MAX: usize = 32;

type Rule<'a> = (PathRule<'a>, &'a Action);

/// Returns the additional paths of each rule. `rules` is sorted oldest first. On a shared host,
/// another tenant's rule may be served in place of the rule that encloses a path.
pub(super) fn paths(rules: &[Rule<'_>], is_shared: bool) -> Vec<Vec<Path>> {
    let mut oldest = HashMap::new();
    for rule in rules {
        if let Path::Prefix(prefix) = rule.0.plain() {
            oldest.entry(prefix).or_insert(*rule);
        }
    }
    rules.iter().map(|rule| widened_paths(*rule, &oldest, is_shared)).collect()
}

fn widened_paths(
    (rule, action): Rule<'_>,
    oldest: &HashMap<String, Rule<'_>>,
    is_shared: bool,
) -> Vec<Path> {
    let mut paths = Vec::new();
    let Path::Prefix(prefix) = rule.plain() else { return paths };
    if prefix.is_empty() || !refuses_all(action) && action.checks().is_none() {
        return paths;
    }
    // A rule with the same checks keeps its requests, since taking them would protect nothing.
    let differs = |other: &Action| {
        !refuses_all(other) && (refuses_all(action) || action.checks() != other.checks())
    };
    let has_slash = rule.text.ends_with('/');
    let matches_characters = rule.kind == Some("ImplementationSpecific") && !has_slash;
    if matches_characters {
        let mut ends = prefix.rmatch_indices('/').take(DEPTH_MAX);
        let enclosing = ends.find_map(|(end, _)| oldest.get(&prefix[..end]));
        if is_shared || enclosing.is_none_or(|(_, other)| differs(other)) {
            paths.push(Path::Start(prefix.clone()));
        }
    }
    // A twin is an older rule with the same prefix, but another path type or final slash. Requests
    // are taken only from a twin in the same tenant. Otherwise a namespace could take over
    // another's path, with the cookies of its users, by adding any restriction.
    if let Some((twin, other)) = oldest.get(&prefix)
        && twin.path_and_type() != rule.path_and_type()
        && differs(other)
    {
        if !matches_characters {
            paths.push(Path::Start(format!("{prefix}/")));
        }
        if !has_slash && (!matches_characters || twin.text.ends_with('/')) {
            paths.push(Path::Only(prefix));
        }
    }
    paths
}

pub(super) fn refuses_all(action: &Action) -> bool {
    action.closed || action.filters.iter().any(is_return)
}

/// Whether a filter answers all requests, as a snippet's `return` does.
pub(super) fn is_return(filter: &Filter) -> bool {
    matches!(filter, Filter::DirectResponse(answer) if answer.path.is_none())
}
