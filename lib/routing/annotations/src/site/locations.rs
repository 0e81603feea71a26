//! Builds the [`Locations`] of a tenant whose guards may cover more requests in nginx.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use kontiki_api::Object;
use kontiki_routing::{
    ObjectKey, Pattern,
    action::Action,
    locations::{Location, LocationPath, Locations},
};

use super::{tenant::Entry, widening};
use crate::{
    names,
    paths::{PathRule, literal_start},
    pcre::{self, Alternative, Origin},
    profile::Profile,
};

/// The index of the guard that answers 503.
const CLOSED: usize = 0;

/// Returns the locations and the guards that they refer to, or `None` if the tenant needs none.
/// `mains` must be sorted oldest first.
pub(super) fn build(
    entries: &[Entry<'_>],
    mains: &[Profile<'_>],
    is_shared: bool,
) -> Option<(Locations, Vec<Action>)> {
    let oldest_here = mains.first()?;
    let oldest_in_nginx =
        mains.iter().min_by_key(|main| names::seniority_in_nginx(main.ingress))?;
    let (host_guard, host_owner) = [oldest_in_nginx, oldest_here]
        .into_iter()
        .find_map(|oldest| Some((guard_of_host(entries, oldest)?, oldest.ingress.name())))
        .unzip();
    let default = entries.iter().find(|entry| entry.rule.kind.is_none());
    let default_owner = default.map(|entry| entry.profile.ingress.name());
    let uses_regex = entries.iter().any(|entry| entry.pattern.is_some());
    let mut differs = host_owner.zip(default_owner).is_some_and(|(host, default)| host != default);
    differs |= !uses_regex && entries.iter().any(|entry| !entry.rule.is_normalized());
    differs |= has_tied_rules(entries);
    // Beside another tenant, an expression may rank lower than its literal prefix.
    differs |= is_shared && uses_regex;
    let has_guards = || host_guard.is_some() || entries.iter().any(|entry| guard(entry).is_some());
    if !(differs || uses_regex) || !has_guards() {
        return None;
    }

    let mut guards = vec![Action { closed: true, ..Action::default() }];
    let mut add_guard = |action| {
        guards.push(action);
        guards.len() - 1
    };
    let mut indices = HashMap::new();
    let mut ordered = Vec::new();
    let mut redirects = Vec::new();
    for (entry, form) in forms(entries) {
        differs |= form != Form::Unchanged;
        if form == Form::Unreachable {
            continue;
        }
        // The rules of an Ingress share one guard, except for challenges and invalid paths.
        let access = entry.action.access.as_ref().map(Arc::as_ptr);
        let key = (entry.profile.ingress.name(), access, entry.action.closed);
        let index = *indices.entry(key).or_insert_with(|| guard(entry).map(&mut add_guard));
        if let Some(pattern) = &entry.pattern {
            let slash = if form == Form::WithSlash { "/" } else { "" };
            let text = format!("{}{slash}", entry.rule.text);
            differs |= add_expression(&text, pattern, index, &mut ordered);
        } else {
            let paths = plain_paths(&entry.rule).into_iter();
            ordered.extend(paths.map(|path| Location { path, guard: index }));
            redirects.extend(entry.rule.text.strip_suffix('/'));
        }
    }
    if !uses_regex {
        sort_plain(&mut ordered, &redirects);
    }
    ordered.push(Location { path: LocationPath::Default, guard: host_guard.map(add_guard) });
    // Only a dot, a class or an escape can match a byte that is not UTF-8.
    let matches_bytes = |entry: &Entry<'_>| entry.rule.text.contains(['.', '[', '\\', '\u{fffd}']);
    let ingresses = entries.iter().map(|entry| ObjectKey::from_object(entry.profile.ingress));
    let locations = Locations { ordered, ingresses: ingresses.collect(), agrees_on_utf8: !differs };
    (differs || entries.iter().any(matches_bytes)).then_some((locations, guards))
}

/// Returns the guard for the requests that match no path. ingress-nginx takes that of the host's
/// oldest Ingress. That is followed only if the Ingress is meant for the whole host, and not just
/// for some paths.
fn guard_of_host(entries: &[Entry<'_>], oldest: &Profile<'_>) -> Option<Action> {
    let own =
        || entries.iter().filter(|entry| entry.profile.ingress.name() == oldest.ingress.name());
    if own().next().is_none() {
        return guard_without_rule(oldest);
    }
    guard_of(&own().find(|entry| entry.rule.kind.is_none())?.action)
}

/// Whether two Ingresses of the same second have the same path, so that nginx chooses the other.
fn has_tied_rules(entries: &[Entry<'_>]) -> bool {
    let mut owners = HashMap::new();
    entries.iter().filter(|entry| entry.rule.kind.is_some()).any(|entry| {
        let ingress = entry.profile.ingress;
        let is_plain_exact = entry.pattern.is_none() && is_exact(entry);
        let place =
            (names::created(ingress), entry.rule.text.trim_end_matches('/'), is_plain_exact);
        *owners.entry(place).or_insert(ingress.name()) != ingress.name()
    })
}

/// Returns locations that give the guard at `index` to the paths that are not UTF-8 and match.
pub(super) fn for_raw_bytes<'a>(
    patterns: impl Iterator<Item = &'a Pattern>,
    index: usize,
) -> Locations {
    let paths = patterns.cloned().map(LocationPath::Pattern);
    let ordered = paths.map(|path| Location { path, guard: Some(index) }).collect();
    Locations { ordered, ingresses: BTreeSet::new(), agrees_on_utf8: true }
}

/// What ingress-nginx makes of an expression that a host has both as `Exact` and as a prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Unchanged,
    /// The prefix gets a final slash, and leaves the path itself to the exact rule.
    WithSlash,
    /// The exact `/` comes after the prefix `/`, which matches everything.
    Unreachable,
}

/// Returns the entries that have a path, each with its form, the longest and then the oldest first.
fn forms<'a, 'b>(entries: &'a [Entry<'b>]) -> Vec<(&'a Entry<'b>, Form)> {
    let with_path = || entries.iter().filter(|entry| entry.rule.kind.is_some());
    let known: HashSet<_> = with_path().map(|entry| (entry.rule.text, is_exact(entry))).collect();
    let form = |entry: &Entry<'_>| {
        let text = entry.rule.text;
        let has_twin = entry.pattern.is_some() && known.contains(&(text, !is_exact(entry)));
        let keeps_text = text.ends_with('/') || entry.profile.wants_regex(&entry.rule);
        match (has_twin, is_exact(entry)) {
            (true, true) if text == "/" => Form::Unreachable,
            (true, false) if !keeps_text => Form::WithSlash,
            _ => Form::Unchanged,
        }
    };
    let mut all: Vec<_> = with_path().map(|entry| (entry, form(entry))).collect();
    all.sort_by_key(|(entry, _)| {
        // An exact rule comes before the exact location that a plain prefix gets.
        let is_plain_prefix = entry.pattern.is_none() && !is_exact(entry);
        (entry.precedence(), is_plain_prefix, names::seniority_in_nginx(entry.profile.ingress))
    });
    all
}

fn is_exact(entry: &Entry<'_>) -> bool {
    entry.rule.kind == Some("Exact")
}

fn guard(entry: &Entry<'_>) -> Option<Action> {
    // An invalid path is closed here, but is no guard in nginx unless its Ingress has one.
    guard_of(&entry.action).filter(|_| !entry.action.closed || entry.profile.restricts())
}

fn guard_without_rule(profile: &Profile<'_>) -> Option<Action> {
    let answer = profile.answer_without_rule(false).unwrap_or_default();
    guard_of(&Action { access: Some(Arc::new(profile.access.clone())), ..answer })
}

/// Returns the parts of an action that refuse requests, if it has any.
fn guard_of(action: &Action) -> Option<Action> {
    (widening::refuses_all(action) || action.checks().is_some()).then(|| Action {
        closed: action.closed,
        access: action.access.clone(),
        filters: action
            .filters
            .iter()
            .filter(|filter| widening::is_return(filter))
            .cloned()
            .collect(),
        ..Action::default()
    })
}

/// Returns the locations of a rule that is no expression. nginx does not normalize their text.
fn plain_paths(rule: &PathRule<'_>) -> Vec<LocationPath> {
    let text = rule.text.to_owned();
    match rule.kind {
        Some("Exact") => vec![LocationPath::Exact(text)],
        Some("Prefix") if !text.ends_with('/') => {
            vec![LocationPath::Start(format!("{text}/")), LocationPath::Exact(text)]
        }
        _ => vec![LocationPath::Start(text)],
    }
}

/// Sorts locations longest first. nginx redirects each of `redirects` to the same path with a
/// slash, without any guard, unless that path has a location of its own.
fn sort_plain(locations: &mut Vec<Location>, redirects: &[&str]) {
    locations.sort_by_key(|location| !matches!(location.path, LocationPath::Exact(_)));
    let paths = redirects.iter().map(|text| LocationPath::Exact((*text).to_owned()));
    locations.extend(paths.map(|path| Location { path, guard: None }));
    locations.sort_by_key(|location| match &location.path {
        LocationPath::Exact(text) | LocationPath::Start(text) => Reverse(text.len()),
        LocationPath::Pattern(_) | LocationPath::Default => Reverse(0),
    });
}

/// Adds the locations of an expression that is served as `own`. Returns whether the difference
/// between the two may let a request miss a guard.
fn add_expression(
    text: &str,
    own: &Pattern,
    guard: Option<usize>,
    locations: &mut Vec<Location>,
) -> bool {
    let alternatives = pcre::alternatives(text, Origin::Path);
    let is_rewritten = pcre::join(&alternatives).as_deref() != Some(text);
    // ingress-nginx writes `^` before the path, which anchors only the first alternative.
    let (first, others) = alternatives.split_at(1);
    if !is_rewritten && others.is_empty() && own.as_str() == text {
        locations.push(Location { path: LocationPath::Pattern(own.clone()), guard });
        return false;
    }
    // With literal dots the prefix is longer, so the guard reaches as far as the rule would.
    if guard.is_some() && text.contains('.') && own.as_str() == text.replace('.', r"\.") {
        locations.push(Location { path: LocationPath::Pattern(own.clone()), guard });
    }
    locations.extend(expression(first, guard, |text| Pattern::start_ignoring_case(text).ok()));
    if !others.is_empty() {
        let anywhere = |text: &str| Pattern::anywhere(&format!("(?i){text}")).ok();
        locations.extend(expression(others, guard, anywhere));
    }
    is_rewritten || guard.is_some()
}

/// Compiles alternatives into a location. If that fails, a guarded rule closes all paths that begin
/// like them, and an open rule is left out, so that it hides no guard.
fn expression(
    alternatives: &[Alternative],
    guard: Option<usize>,
    compile: impl Fn(&str) -> Option<Pattern>,
) -> Option<Location> {
    if let Some(pattern) = pcre::join(alternatives).and_then(|text| compile(&text)) {
        return Some(Location { path: LocationPath::Pattern(pattern), guard });
    }
    guard?;
    let texts = alternatives.iter().map(|part| part.text.trim_start_matches('^'));
    let starts: Vec<&str> = texts.map(literal_start).collect();
    let path = compile(&starts.join("|")).map_or(LocationPath::Default, LocationPath::Pattern);
    Some(Location { path, guard: Some(CLOSED) })
}
