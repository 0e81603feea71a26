//! The normalized view of a request that is used for matching.

use std::{
    borrow::Cow,
    cell::{Cell, OnceCell},
    collections::HashMap,
};

use http::{HeaderName, header, request::Parts};
use percent_encoding::percent_decode_str;

use crate::{hosts::normal_host, pattern::Pattern};

/// The budget of matching steps per request. Even in linear time, many large expressions and a long
/// path could occupy a thread for minutes.
const STEPS_MAX: usize = 4_000_000;

/// The reason why a request must be rejected. Skipping a rule instead might bypass a restriction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unroutable {
    #[error("the request is too long for the regular expressions of its host")]
    TooCostly,
    #[error("the rule for the path depends on whether a dot matches a line feed")]
    Ambiguous,
}

/// The head of a request with normalized host and path.
pub struct Request<'a> {
    pub(crate) head: &'a Parts,
    host: Cow<'a, str>,
    path: Cow<'a, str>,
    query: OnceCell<HashMap<String, String>>,
    steps: Cell<usize>,
    is_ambiguous: Cell<bool>,
    pub(crate) is_strict: bool,
}

impl<'a> Request<'a> {
    /// Normalizes a request. `host` must not include a port.
    pub fn new(host: &'a str, head: &'a Parts) -> Request<'a> {
        let host = normal_host(host);
        let path = normal_path(head.uri.path());
        Request {
            head,
            host,
            path,
            query: OnceCell::new(),
            steps: Cell::new(0),
            is_ambiguous: Cell::new(false),
            is_strict: false,
        }
    }

    /// Returns the request in a mode that ignores widened matches.
    pub fn strict(self) -> Request<'a> {
        Request { is_strict: true, ..self }
    }

    /// The same request with a slash at the end of its path.
    pub fn with_slash(self) -> Request<'a> {
        Request { path: format!("{}/", self.path).into(), ..self }
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether decoding may have replaced bytes of the path that are not UTF-8.
    pub(crate) fn is_lossy(&self) -> bool {
        matches!(&self.path, Cow::Owned(path) if path.contains(char::REPLACEMENT_CHARACTER))
    }

    /// Returns the normalized path with its original bytes.
    pub(crate) fn path_bytes(&self) -> Cow<'_, [u8]> {
        match self.is_lossy() {
            true => normal_bytes(self.head.uri.path()).into(),
            false => self.path.as_bytes().into(),
        }
    }

    /// Returns the values of a header, joined by commas, or by semicolons for cookies. Returns
    /// `None` if the header is missing, or if joining exceeds the request's budget of steps.
    pub(crate) fn header(&self, name: &HeaderName) -> Option<Cow<'_, [u8]>> {
        if let Some(authority) = self.head.uri.authority().filter(|_| name == header::HOST) {
            return Some(authority.as_str().as_bytes().into());
        }
        let mut values = self.head.headers.get_all(name).iter();
        let mut joined = Cow::Borrowed(values.next()?.as_bytes());
        // HTTP/2 sends each cookie as a header of its own.
        let separator = if name == header::COOKIE { "; " } else { "," };
        for value in values {
            joined.to_mut().extend(separator.as_bytes());
            joined.to_mut().extend(value.as_bytes());
        }
        (matches!(joined, Cow::Borrowed(_)) || self.spend(joined.len())).then_some(joined)
    }

    /// The first value of a query parameter, decoded.
    pub(crate) fn parameter(&self, name: &str) -> Option<&str> {
        let query = self.head.uri.query()?;
        let all = self.query.get_or_init(|| {
            let mut all = HashMap::new();
            for (name, value) in form_urlencoded::parse(query.as_bytes()).into_owned() {
                all.entry(name).or_insert(value);
            }
            all
        });
        all.get(name).map(String::as_str)
    }

    /// Whether a pattern matches. The result is valid only if [`Request::check_searches`] succeeds
    /// afterwards.
    pub(crate) fn search(&self, pattern: &Pattern, input: &[u8]) -> bool {
        pattern.cost(input).is_some_and(|steps| self.spend(steps) && pattern.is_match(input))
    }

    /// Matches the path against an Ingress's regex. If the match relies on `.` matching a line
    /// feed, the request is marked ambiguous, because nginx would not match and might apply a more
    /// restricted rule.
    pub(crate) fn search_ingress_path(&self, pattern: &Pattern) -> bool {
        let path = self.path.as_bytes();
        let is_match = self.search(pattern, path);
        if is_match && path.contains(&b'\n') && !pattern.is_match_with_single_line_dot(path) {
            self.is_ambiguous.set(true);
            return false;
        }
        is_match
    }

    fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        self.check_searches().is_ok()
    }

    pub(crate) fn check_searches(&self) -> Result<(), Unroutable> {
        if self.is_ambiguous.get() {
            return Err(Unroutable::Ambiguous);
        }
        if self.steps.get() > STEPS_MAX { Err(Unroutable::TooCostly) } else { Ok(()) }
    }
}

/// Whether a path may be forwarded. Pods disagree on the meaning of some paths, so no rule can
/// restrict them. A path is invalid if it has a broken escape or a zero byte, leads above the root,
/// or ends with a line feed (in nginx and many frameworks, `$` matches before that line feed).
pub fn is_valid_path(path: &str) -> bool {
    if !path.contains('%') && !path.contains("/..") {
        return path.starts_with('/');
    }
    let is_escape = |rest: &str| {
        let digits = rest.as_bytes().first_chunk::<2>();
        digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit) && digits != b"00")
    };
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let depth = decoded.split('/').try_fold(0_usize, |depth, segment| match segment {
        "" | "." => Some(depth),
        ".." => depth.checked_sub(1),
        _ => Some(depth + 1),
    });
    path.starts_with('/')
        && path.split('%').skip(1).all(is_escape)
        && depth.is_some()
        && !decoded.ends_with('\n')
}

/// Normalizes a path as nginx does: decoded, without `.`, `..` and empty segments. Otherwise
/// `//admin` and `/%61dmin` would miss a rule that restricts `/admin`.
pub fn normal_path(path: &str) -> Cow<'_, str> {
    let is_odd = path.contains('%') || path.contains("/.") || path.contains("//");
    if !is_odd || !path.starts_with('/') {
        return path.into();
    }
    String::from_utf8(normal_bytes(path))
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
        .into()
}

/// Like [`normal_path`], but keeps the bytes that are not UTF-8.
pub fn normal_bytes(path: &str) -> Vec<u8> {
    let decoded = Cow::from(percent_decode_str(path));
    let segments = || decoded.split(|byte| *byte == b'/');
    let mut kept = Vec::new();
    for segment in segments() {
        match segment {
            b"" | b"." => {}
            b".." => drop(kept.pop()),
            _ => kept.push(segment),
        }
    }
    if matches!(segments().next_back(), Some(b"" | b"." | b"..")) {
        kept.push(b"");
    }
    let mut normal = vec![b'/'];
    normal.extend(kept.join(&b'/'));
    normal
}
