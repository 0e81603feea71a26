//! The rules of an Ingress, and their paths as regular expressions.
//!
//! ingress-nginx tries a host's regexes longest first, which would let a long regex capture another
//! namespace's paths. Here a regex ranks like its literal prefix, and its length matters only
//! within its namespace.

use std::collections::HashSet;

use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressRule};
use kontiki_routing::{Host, InvalidPattern, Path, Pattern, normal_path};

use crate::{pcre, reader::quote};

/// The characters that make a path a regular expression. A dot alone does not.
const SPECIAL: [char; 13] = ['\\', '^', '$', '|', '?', '*', '+', '(', ')', '[', ']', '{', '}'];

/// A path of an Ingress, or its default backend.
#[derive(Clone, Copy)]
pub(crate) struct PathRule<'a> {
    pub(crate) text: &'a str,
    /// The `pathType`; `None` for the default backend.
    pub(crate) kind: Option<&'a str>,
    pub(crate) backend: &'a IngressBackend,
}

pub(crate) fn rules(ingress: &Ingress) -> impl Iterator<Item = &IngressRule> {
    ingress.spec.iter().flat_map(|spec| &spec.rules).flatten()
}

fn host_of(rule: &IngressRule) -> Host {
    Host::parse(rule.host.as_deref().unwrap_or_default())
}

/// Whether a rule is for `host`. This must not allocate, because it runs for every pair of host and
/// rule.
fn is_for(rule: &IngressRule, host: &Host) -> bool {
    match host {
        Host::Exact(name) => rule.host.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name)),
        _ => host_of(rule) == *host,
    }
}

/// Returns the hosts of the rules, or `Host::Any` if there are no rules. As in ingress-nginx, a
/// default backend gets the requests for unknown hosts only in that case, or through a rule without
/// a host.
pub(crate) fn hosts(ingress: &Ingress) -> impl Iterator<Item = Host> {
    rules(ingress).map(host_of).chain(rules(ingress).next().is_none().then_some(Host::Any))
}

pub(crate) fn has_host(ingress: &Ingress, host: &Host) -> bool {
    rules(ingress).any(|rule| is_for(rule, host))
        || *host == Host::Any && rules(ingress).next().is_none()
}

/// The paths of all hosts, without the default backend.
pub(crate) fn all(ingress: &Ingress) -> impl Iterator<Item = PathRule<'_>> {
    rules(ingress).flat_map(path_rules)
}

pub(crate) fn rules_for_host<'a>(
    ingress: &'a Ingress,
    host: &Host,
) -> impl Iterator<Item = PathRule<'a>> {
    let default = default_rule(ingress).filter(|_| has_host(ingress, host));
    let paths = rules(ingress).filter(move |rule| is_for(rule, host)).flat_map(path_rules);
    paths.chain(default)
}

/// Returns each path with its host, and then the default backend for each host.
pub(crate) fn rules_with_hosts(ingress: &Ingress) -> impl Iterator<Item = (Host, PathRule<'_>)> {
    let paths = rules(ingress).flat_map(|rule| path_rules(rule).map(|path| (host_of(rule), path)));
    paths.chain(hosts(ingress).filter_map(|host| Some((host, default_rule(ingress)?))))
}

fn default_rule(ingress: &Ingress) -> Option<PathRule<'_>> {
    let backend = ingress.spec.as_ref()?.default_backend.as_ref()?;
    Some(PathRule { text: "/", kind: None, backend })
}

fn path_rules(rule: &IngressRule) -> impl Iterator<Item = PathRule<'_>> {
    rule.http.iter().flat_map(|http| &http.paths).map(|path| PathRule {
        text: path.path.as_deref().filter(|text| !text.is_empty()).unwrap_or("/"),
        kind: Some(&path.path_type),
        backend: &path.backend,
    })
}

impl<'a> PathRule<'a> {
    /// Returns the path and path type, which must be equal in a canary's rule and its main rule.
    pub(crate) fn path_and_type(&self) -> (&'a str, Option<&'a str>) {
        (self.text, self.kind)
    }

    /// Names the rule in a message.
    pub(crate) fn description(&self) -> String {
        match self.kind {
            Some(_) => format!("the path {}", quote(self.text)),
            None => "the default backend".to_owned(),
        }
    }

    pub(crate) fn is_challenge(&self) -> bool {
        self.text.starts_with("/.well-known/acme-challenge")
    }

    /// The path as Kubernetes defines it. `ImplementationSpecific` means `Prefix`.
    pub(crate) fn plain(&self) -> Path {
        match self.kind {
            None => Path::Default,
            Some("Exact") => Path::exact(self.text),
            Some(_) => Path::prefix(self.text),
        }
    }

    pub(crate) fn pattern(&self) -> Result<Pattern, InvalidPattern> {
        match self.text.contains(SPECIAL) {
            true => Pattern::start_ignoring_case(self.text),
            false => Pattern::start_ignoring_case(&self.text.replace('.', r"\.")),
        }
    }

    /// Whether decoding and normalizing leave the path as it is. nginx does neither to a rule.
    pub(crate) fn is_normalized(&self) -> bool {
        normal_path(self.text) == self.text
    }

    /// Whether it is unknown what the path matches in nginx if it is taken as an expression.
    pub(crate) fn is_unreadable(&self) -> bool {
        pcre::join(&pcre::alternatives(self.text, pcre::Origin::Path)).is_none()
    }

    /// Describes how this expression affects the requests of other rules if it is guarded.
    pub(crate) fn guard_warning(&self) -> Option<String> {
        let alternatives = pcre::alternatives(self.text, pcre::Origin::Path);
        if pcre::join(&alternatives).is_none() {
            return Some(format!(
                "gives 503 for the paths that begin like it: {}",
                pcre::UNREADABLE
            ));
        }
        let is_unanchored = alternatives.iter().skip(1).any(|part| !part.text.starts_with('^'));
        is_unanchored.then(|| {
            "serves only the paths that begin with an alternative, but as in nginx also guards \
             those of its namespace that contain a later one; write /(a|b) to guard only what it \
             serves"
                .to_owned()
        })
    }

    /// Returns this rule with only the literal prefix of its path, which is used if the regex is
    /// invalid.
    pub(crate) fn literal_start(&self) -> PathRule<'a> {
        PathRule { text: literal_start(self.text), ..*self }
    }
}

/// Returns the literal prefix of an expression, which need not be valid.
pub(crate) fn literal_start(text: &str) -> &str {
    const LENGTH_MAX: usize = 256;
    let is_end = |c: char| c == '.' || SPECIAL.contains(&c) || !c.is_ascii();
    let end = text.find(is_end).unwrap_or(text.len()).min(LENGTH_MAX);
    let last_is_optional = text[end..].starts_with(['?', '*', '{']);
    &text[..end.saturating_sub(last_is_optional.into())]
}

/// Ranks the regexes of one namespace and host. They must be passed in the order in which
/// ingress-nginx tries them, longest first.
#[derive(Default)]
pub(crate) struct Ranking {
    starts: HashSet<Vec<u8>>,
}

impl Ranking {
    /// Ranks a regex by its literal prefix, but never above an earlier regex that may match the
    /// same request.
    pub(crate) fn rank(&mut self, pattern: Pattern) -> Path {
        let start = pattern.start().to_ascii_lowercase();
        let mut shorter = (0..start.len()).map(|length| &start[..length]);
        let shared = shorter.find(|earlier| self.starts.contains(*earlier)).unwrap_or(&start);
        let rank = shared.strip_suffix(b"/").unwrap_or(shared).len();
        self.starts.insert(start);
        Path::Ranked(pattern, rank)
    }
}
