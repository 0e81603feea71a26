//! Which target a request has, by its host and path.
//!
//! Targets are of any type, and a rule is a match with a target: HTTPRoutes of the Gateway API fit
//! in as well as Ingresses.

use std::{borrow::Cow, collections::HashMap};

use percent_encoding::percent_decode_str;

/// The hosts that a rule is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Host {
    /// One name.
    Exact(String),
    /// All names with one label in front of this one, as in `*.example.com`.
    Wildcard(String),
    Any,
}

impl Host {
    /// Reads the host of an Ingress.
    pub fn parse(text: &str) -> Host {
        match text.strip_prefix("*.") {
            _ if text.is_empty() => Host::Any,
            Some(parent) => Host::Wildcard(parent.to_ascii_lowercase()),
            None => Host::Exact(text.to_ascii_lowercase()),
        }
    }

    /// Whether this host includes all names of the other.
    pub fn covers(&self, other: &Host) -> bool {
        match (self, other) {
            (Host::Any, _) => true,
            (Host::Wildcard(parent), Host::Exact(name)) => {
                name.split_once('.').is_some_and(|(_, rest)| rest == parent)
            }
            _ => self == other,
        }
    }
}

/// The paths that a rule is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    Exact(String),
    /// This path and all below it, by whole elements. It has no slash at its end.
    Prefix(String),
}

impl Path {
    /// A prefix. A slash at its end does not matter.
    pub fn prefix(text: &str) -> Path {
        Path::Prefix(text.trim_end_matches('/').to_owned())
    }

    fn normal(self) -> Path {
        match self {
            Path::Exact(path) => Path::Exact(normal_path(&path).into_owned()),
            Path::Prefix(path) => Path::prefix(&normal_path(&path)),
        }
    }

    fn matches(&self, path: &str) -> bool {
        match self {
            Path::Exact(exact) => exact == path,
            Path::Prefix(prefix) => path
                .strip_prefix(prefix.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
        }
    }

    /// Rules are tried in this order: exact paths, then prefixes, longest first.
    fn order(&self) -> (bool, std::cmp::Reverse<usize>) {
        match self {
            Path::Exact(path) => (false, std::cmp::Reverse(path.len())),
            Path::Prefix(path) => (true, std::cmp::Reverse(path.len())),
        }
    }
}

#[derive(Clone, Debug)]
struct HostRules<T> {
    /// In the order in which they are tried.
    rules: Vec<(Path, T)>,
    default: Option<T>,
}

impl<T> Default for HostRules<T> {
    fn default() -> HostRules<T> {
        HostRules { rules: Vec::new(), default: None }
    }
}

impl<T> HostRules<T> {
    fn find(&self, path: &str) -> Option<&T> {
        self.rules.iter().find(|(rule, _)| rule.matches(path)).map(|(_, target)| target)
    }
}

/// All rules, by host.
#[derive(Clone, Debug)]
pub struct Routes<T> {
    exact: HashMap<String, HostRules<T>>,
    wildcards: HashMap<String, HostRules<T>>,
    any: HostRules<T>,
}

impl<T> Default for Routes<T> {
    fn default() -> Routes<T> {
        Routes { exact: HashMap::new(), wildcards: HashMap::new(), any: HostRules::default() }
    }
}

impl<T> Routes<T> {
    /// Adds a rule. An earlier one for the same host and path is kept; then this returns false.
    pub fn add(&mut self, host: &Host, path: Path, target: T) -> bool {
        let (rules, path) = (&mut self.rules_of(host).rules, path.normal());
        if rules.iter().any(|(known, _)| *known == path) {
            return false;
        }
        let place = rules.partition_point(|(known, _)| known.order() <= path.order());
        rules.insert(place, (path, target));
        true
    }

    /// Sets the target of a host's requests that no rule matches, unless it has one.
    pub fn add_default(&mut self, host: &Host, target: T) {
        self.rules_of(host).default.get_or_insert(target);
    }

    fn rules_of(&mut self, host: &Host) -> &mut HostRules<T> {
        match host {
            Host::Exact(name) => self.exact.entry(name.clone()).or_default(),
            Host::Wildcard(parent) => self.wildcards.entry(parent.clone()).or_default(),
            Host::Any => &mut self.any,
        }
    }

    /// The target of a request: rules of the host itself come first, then those for wildcards, then
    /// those for all hosts. Defaults follow in the same order.
    pub fn find(&self, host: &str, path: &str) -> Option<&T> {
        let (host, path) = (normalize(host), &*normal_path(path));
        let wildcard = host.split_once('.').and_then(|(_, parent)| self.wildcards.get(parent));
        let levels = [self.exact.get(&*host), wildcard, Some(&self.any)];
        let mut of_rules = levels.iter().flatten().filter_map(|rules| rules.find(path));
        let mut defaults = levels.iter().flatten().filter_map(|rules| rules.default.as_ref());
        of_rules.next().or_else(|| defaults.next())
    }

    /// Whether there is no rule at all.
    pub fn is_empty(&self) -> bool {
        self.targets().next().is_none()
    }

    pub fn targets(&self) -> impl Iterator<Item = &T> {
        let all = self.exact.values().chain(self.wildcards.values()).chain([&self.any]);
        all.flat_map(|host| host.rules.iter().map(|(_, target)| target).chain(&host.default))
    }

    /// The same rules with other targets.
    pub fn map<U>(self, mut convert: impl FnMut(T) -> U) -> Routes<U> {
        let mut of_host = |rules: HostRules<T>| HostRules {
            rules: rules.rules.into_iter().map(|(path, old)| (path, convert(old))).collect(),
            default: rules.default.map(&mut convert),
        };
        Routes {
            exact: self.exact.into_iter().map(|(name, rules)| (name, of_host(rules))).collect(),
            wildcards: self.wildcards.into_iter().map(|(name, r)| (name, of_host(r))).collect(),
            any: of_host(self.any),
        }
    }
}

/// A host name in lower case and without the dot that may end it.
fn normalize(host: &str) -> Cow<'_, str> {
    let host = host.strip_suffix('.').unwrap_or(host);
    if host.bytes().any(|byte| byte.is_ascii_uppercase()) {
        host.to_ascii_lowercase().into()
    } else {
        host.into()
    }
}

/// The path that a pod would serve, as nginx matches it: decoded, without `.`, `..` and empty segments.
/// Otherwise `//admin` and `/%61dmin` would miss a rule that guards `/admin`.
pub(crate) fn normal_path(path: &str) -> Cow<'_, str> {
    let is_odd = path.contains('%') || path.contains("/.") || path.contains("//");
    if !is_odd || !path.starts_with('/') {
        return path.into();
    }
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut kept = Vec::new();
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if matches!(decoded.rsplit('/').next(), Some("" | "." | "..")) {
        kept.push("");
    }
    format!("/{}", kept.join("/")).into()
}

#[cfg(test)]
mod tests;
