//! Which requests a rule is for, and which of two matches is tried first.

use std::{
    cmp::{Ordering, Reverse},
    sync::Arc,
};

use http::{HeaderName, Method};

use crate::{
    locations::Locations,
    pattern::Pattern,
    request::{Request, normal_path},
};

/// Conditions that a request has to satisfy together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Match {
    pub path: Path,
    pub method: Option<Method>,
    pub headers: Vec<(HeaderName, Text)>,
    pub query: Vec<(String, Text)>,
}

/// A condition for a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Text {
    Exact(String),
    Pattern(Pattern),
}

/// A condition for the path from [`normal_path`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Path {
    /// Made by [`Path::exact`].
    Exact(String),
    /// This path and all below it, by whole elements. Made by [`Path::prefix`].
    Prefix(String),
    /// Widens a restricted rule to all paths that begin with these characters.
    Start(String),
    /// Widens a restricted rule to exactly this path, ahead of prefixes with the same text.
    Only(String),
    Pattern(Pattern),
    /// A pattern with the precedence of a prefix of this length.
    Ranked(Pattern, usize),
    /// `/SERVICE/METHOD`; `None` is any.
    Grpc {
        service: Option<Text>,
        method: Option<Text>,
    },
    /// Any path, if no other rule matches, not even one of a less specific host.
    Default,
    /// Ends the search at this host, so that a less specific host gets none of its requests. The
    /// rule itself is never chosen.
    Boundary,
    /// Adds guards to the rule that is found. The rule itself is never chosen.
    Locations(Arc<Locations>),
}

impl Text {
    fn matches(&self, value: &[u8], request: &Request<'_>) -> bool {
        match self {
            Text::Exact(exact) => exact.as_bytes() == value,
            Text::Pattern(pattern) => request.search(pattern, value),
        }
    }

    fn len(&self) -> usize {
        match self {
            Text::Exact(exact) => exact.len(),
            Text::Pattern(pattern) => pattern.as_str().len(),
        }
    }
}

impl Path {
    /// Creates an exact match. The path is normalized in the same way as request paths.
    pub fn exact(text: &str) -> Path {
        Path::Exact(normal_path(text).into_owned())
    }

    /// Creates a normalized prefix match. A trailing slash is ignored.
    pub fn prefix(text: &str) -> Path {
        Path::Prefix(normal_path(text).trim_end_matches('/').to_owned())
    }

    /// Whether this match extends a restriction to requests that belong to another rule by
    /// Kubernetes' definition.
    pub(crate) fn is_widened(&self) -> bool {
        matches!(self, Path::Start(_) | Path::Only(_) | Path::Locations(_))
    }

    /// Returns the rest of a normalized path after this prefix. The rest is empty or starts with a
    /// slash. Returns `None` if this is not a [`Path::Prefix`] or does not match.
    pub fn rest<'a>(&self, path: &'a str) -> Option<&'a str> {
        let Path::Prefix(prefix) = self else { return None };
        path.strip_prefix(prefix.as_str()).filter(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    fn matches(&self, request: &Request<'_>) -> bool {
        let path = request.path();
        match self {
            _ if request.is_strict && self.is_widened() => false,
            Path::Exact(exact) | Path::Only(exact) => exact == path,
            Path::Prefix(_) => self.rest(path).is_some(),
            Path::Start(start) => path.starts_with(start.as_str()),
            Path::Pattern(pattern) => request.search(pattern, path.as_bytes()),
            Path::Ranked(pattern, _) => request.search_ingress_path(pattern),
            Path::Grpc { service, method } => {
                let fits = |wanted: &Option<Text>, name: &str| {
                    wanted.as_ref().is_none_or(|text| text.matches(name.as_bytes(), request))
                };
                let call = path.strip_prefix('/').and_then(|call| call.split_once('/'));
                call.is_some_and(|call| fits(service, call.0) && fits(method, call.1))
            }
            Path::Default | Path::Boundary => true,
            Path::Locations(locations) => !locations.agrees_on_utf8 || request.is_lossy(),
        }
    }

    /// Compares the specificity of this path with that of a prefix of this length.
    pub(crate) fn cmp_to_prefix(&self, length: usize) -> Ordering {
        // An expression may rank below its literal prefix, but guards are compared by theirs too.
        if let Path::Ranked(pattern, _) = self {
            let start = pattern.start();
            return start.strip_suffix(b"/").unwrap_or(start).len().cmp(&length);
        }
        self.specificity().cmp(&(1, length, 0))
    }

    /// Returns a sort key that is greater for more specific paths.
    fn specificity(&self) -> (u8, usize, usize) {
        let length = |text: &Option<Text>| text.as_ref().map_or(0, Text::len);
        match self {
            Path::Locations(_) => (5, 0, 0),
            Path::Exact(_) => (4, 0, 0),
            Path::Grpc { service: None, method: None } => (1, 0, 0),
            Path::Grpc { service, method } => (3, length(service), length(method)),
            // Patterns rank above prefixes, or the prefix `/` would hide all patterns.
            Path::Pattern(pattern) => (2, pattern.as_str().len(), 0),
            Path::Prefix(prefix) | Path::Start(prefix) => (1, prefix.len(), 0),
            Path::Only(path) => (1, path.len(), 1),
            Path::Ranked(_, length) => (1, *length, 0),
            Path::Default => (0, 0, 1),
            Path::Boundary => (0, 0, 0),
        }
    }
}

impl From<Path> for Match {
    fn from(path: Path) -> Match {
        Match { path, method: None, headers: Vec::new(), query: Vec::new() }
    }
}

/// The default matches all requests.
impl Default for Match {
    fn default() -> Match {
        Path::prefix("/").into()
    }
}

impl Match {
    pub(crate) fn matches(&self, request: &Request<'_>) -> bool {
        self.method.as_ref().is_none_or(|method| *method == request.head.method)
            && self.path.matches(request)
            && self.headers.iter().all(|(name, text)| {
                request.header(name).is_some_and(|value| text.matches(&value, request))
            })
            && self.query.iter().all(|(name, text)| {
                request.parameter(name).is_some_and(|value| text.matches(value.as_bytes(), request))
            })
    }

    /// Returns the precedence that Gateway API defines. Ingresses use the same order, with paths
    /// only.
    pub(crate) fn precedence(&self) -> impl Ord {
        let Match { path, method, headers, query } = self;
        Reverse((path.specificity(), method.is_some(), headers.len(), query.len()))
    }
}
