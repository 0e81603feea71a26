//! The rules of some Ingresses as nginx reads them.
//!
//! nginx gives a few requests to another rule than the table does. Such a request keeps its rule,
//! and also has to pass the guards of nginx's choice. So locations never grant access.

use std::collections::BTreeSet;

use kontiki_client::ObjectKey;

use crate::{pattern::Pattern, request::Request};

/// The locations of one namespace for one host.
#[derive(Debug, PartialEq, Eq)]
pub struct Locations {
    /// The first location that matches is nginx's choice.
    pub ordered: Vec<Location>,
    /// The Ingresses that the locations were made from.
    pub ingresses: BTreeSet<ObjectKey>,
    /// Whether the table already finds the right guards for every path that is valid UTF-8.
    pub agrees_on_utf8: bool,
}

/// A `location` block that ingress-nginx would write.
#[derive(Debug, PartialEq, Eq)]
pub struct Location {
    pub path: LocationPath,
    /// The index of the rule that has its guards, within the route that has the locations.
    pub guard: Option<usize>,
}

/// A condition for the bytes of a normalized path.
#[derive(Debug, PartialEq, Eq)]
pub enum LocationPath {
    Exact(String),
    Start(String),
    Pattern(Pattern),
    Default,
}

impl LocationPath {
    fn matches(&self, path: &[u8], request: &Request<'_>) -> bool {
        match self {
            LocationPath::Exact(exact) => path == exact.as_bytes(),
            LocationPath::Start(start) => path.starts_with(start.as_bytes()),
            LocationPath::Pattern(pattern) => {
                request.search(pattern, path)
                    && (!path.contains(&b'\n') || pattern.is_match_with_single_line_dot(path))
            }
            LocationPath::Default => true,
        }
    }

    /// Returns the length of the literal prefix, if `path` begins with it.
    pub(crate) fn rank(&self, path: &[u8]) -> Option<usize> {
        let start = match self {
            LocationPath::Exact(text) | LocationPath::Start(text) => text.as_bytes(),
            LocationPath::Pattern(pattern) => pattern.start(),
            LocationPath::Default => return None,
        };
        let rank = start.strip_suffix(b"/").unwrap_or(start).len();
        path.get(..start.len())?.eq_ignore_ascii_case(start).then_some(rank)
    }
}

impl Locations {
    /// Returns the guard of nginx's choice, if `may_guard` accepts that location. The result is
    /// valid only if [`Request::check_searches`] succeeds afterwards.
    pub(crate) fn guard(
        &self,
        request: &Request<'_>,
        may_guard: impl Fn(&LocationPath, &[u8]) -> bool,
    ) -> Option<usize> {
        let path = request.path_bytes();
        let guard =
            |location: &Location| location.guard.filter(|_| may_guard(&location.path, &path));
        // No expression runs needlessly, because its cost could fail another namespace's request.
        let last = self.ordered.iter().rposition(|location| guard(location).is_some())?;
        guard(self.ordered[..=last].iter().find(|location| location.path.matches(&path, request))?)
    }
}
