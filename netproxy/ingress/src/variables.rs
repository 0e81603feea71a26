//! Evaluates nginx variables for a request, and percent-encodes their values for URLs.

use std::borrow::Cow;

use base64::{Engine, prelude::BASE64_STANDARD};
use http::{HeaderMap, HeaderValue, header, request::Parts, uri::PathAndQuery};
use kontiki_routing::{
    Pattern,
    action::{Template, Variable},
    normal_host, normal_path,
};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_encode};

use crate::{forwarded::Client, request::without_port};

/// The characters that are invalid in a request target.
pub(crate) const TARGET: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'<').add(b'>').add(b'`');
/// The characters that must be encoded again in a decoded path.
pub(crate) const PATH: &AsciiSet =
    &TARGET.add(b'%').add(b'?').add(b'\\').add(b'^').add(b'{').add(b'|').add(b'}');
const QUERY: &AsciiSet = &PATH.add(b'&').add(b'+').add(b';');
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const STEPS_MAX: usize = 1_000_000;

/// A request as the client has sent it.
#[derive(Clone, Copy)]
pub(crate) struct Variables<'a> {
    pub(crate) head: &'a Parts,
    pub(crate) host: &'a str,
    pub(crate) client: &'a Client<'a>,
    /// Whether `$http_NAME` is empty for the headers that only trusted proxies may send.
    pub(crate) hides_untrusted: bool,
}

/// The capture groups of a regular expression.
#[derive(Default)]
pub(crate) struct Groups {
    values: Vec<Vec<u8>>,
    are_decoded: bool,
}

/// Returns whether a regex search is cheap enough to run on a thread that also serves other
/// requests.
pub(crate) fn is_affordable(pattern: &Pattern, input: &[u8]) -> bool {
    pattern.cost(input).is_none_or(|steps| steps <= STEPS_MAX)
}

impl Groups {
    pub(crate) fn in_text(pattern: &Pattern, text: &str) -> Option<Groups> {
        let text = text.as_bytes();
        let found = is_affordable(pattern, text).then(|| pattern.captures(text))??;
        let values = found
            .iter()
            .map(|group| group.map_or(Vec::new(), |matched| matched.as_bytes().to_vec()));
        Some(Groups { values: values.collect(), are_decoded: false })
    }

    pub(crate) fn in_path(pattern: &Pattern, path: &str) -> Option<Groups> {
        Some(Groups { are_decoded: true, ..Groups::in_text(pattern, &normal_path(path))? })
    }
}

impl<'a> Variables<'a> {
    pub(crate) fn new(head: &'a Parts, host: &'a str, client: &'a Client<'a>) -> Variables<'a> {
        Variables { head, host, client, hides_untrusted: false }
    }

    /// Expands a template, or returns `None` if the result is too long. Values contain no control
    /// characters, and decoded values are encoded again.
    pub(crate) fn render(&self, template: &Template) -> Option<String> {
        self.render_with(template, &Groups::default())
    }

    pub(crate) fn render_with(&self, template: &Template, groups: &Groups) -> Option<String> {
        template.render(|variable, text| {
            let value = self.value(variable, groups).unwrap_or_default();
            let escaped = url_escapes(variable, groups, text).unwrap_or(CONTROLS);
            text.extend(percent_encode(&value, escaped));
        })
    }

    /// Expands a template for a header, in which printable UTF-8 needs no encoding. Decoded paths
    /// are still encoded again, because the receiver may decode them a second time.
    pub(crate) fn render_header(&self, template: &Template, groups: &Groups) -> Option<String> {
        template.render(|variable, text| {
            let value = self.value(variable, groups).unwrap_or_default();
            match (url_escapes(variable, groups, text), str::from_utf8(&value)) {
                (None, Ok(value)) if !value.contains(char::is_control) => text.push_str(value),
                (escaped, _) => text.extend(percent_encode(&value, escaped.unwrap_or(CONTROLS))),
            }
        })
    }

    /// Path and query.
    pub(crate) fn target(&self) -> &'a str {
        self.head.uri.path_and_query().map_or("/", PathAndQuery::as_str)
    }

    fn value(&self, variable: &Variable, groups: &Groups) -> Option<Vec<u8>> {
        let Parts { uri, headers, method, .. } = self.head;
        let text: Cow<'_, str> = match variable {
            Variable::Scheme => scheme(self.client.https).into(),
            Variable::Host => normal_host(without_port(self.host)),
            Variable::HttpHost => self.host.into(),
            Variable::ServerPort => self.client.connection.number.to_string().into(),
            Variable::Method => method.as_str().into(),
            Variable::RequestUri | Variable::EscapedRequestUri => self.target().into(),
            Variable::Uri => normal_path(uri.path()),
            Variable::Args => uri.query()?.into(),
            Variable::IsArgs => (!uri.query()?.is_empty()).then_some("?")?.into(),
            Variable::Arg(name) => {
                let mut pairs = uri.query()?.split('&').filter_map(|pair| pair.split_once('='));
                pairs.find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.into()
            }
            Variable::RemoteAddress => Cow::Borrowed(&self.client.address),
            Variable::RequestId => Cow::Borrowed(&self.client.request_id),
            Variable::Header(name) if self.hides_untrusted && !self.client.may_send(name) => {
                return None;
            }
            Variable::Header(name) => {
                let values: Vec<&[u8]> =
                    headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
                return Some(values.join(&if name == header::COOKIE { b"; " } else { b", " }[..]));
            }
            Variable::Cookie(name) => return cookie(headers, name).map(<[u8]>::to_vec),
            Variable::RemoteUser => return user(headers),
            Variable::Group(number) => return groups.values.get(*number).cloned(),
        };
        Some(text.into_owned().into_bytes())
    }
}

/// Returns the characters to encode in a variable that follows the text `before`, or `None` if the
/// variable is used as the client has sent it.
fn url_escapes(variable: &Variable, groups: &Groups, before: &str) -> Option<&'static AsciiSet> {
    let decoded = || if before.contains('?') { QUERY } else { PATH };
    match variable {
        Variable::Uri => Some(decoded()),
        Variable::Group(_) if groups.are_decoded => Some(decoded()),
        Variable::EscapedRequestUri => Some(COMPONENT),
        _ => None,
    }
}

pub(crate) fn scheme(https: bool) -> &'static str {
    if https { "https" } else { "http" }
}

/// Returns the first cookie with this name. As in nginx, the name is case-insensitive.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a [u8]> {
    let lines = headers.get_all(header::COOKIE).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).find_map(|pair| {
        let (key, rest) = pair.trim_ascii().split_at_checked(name.len())?;
        rest.strip_prefix(b"=").filter(|_| key.eq_ignore_ascii_case(name.as_bytes()))
    })
}

fn user(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let mut user = BASE64_STANDARD.decode(encoded.trim()).ok()?;
    user.truncate(user.iter().position(|byte| *byte == b':')?);
    scheme.eq_ignore_ascii_case("basic").then_some(user)
}
