//! What each directive of a snippet does.

use std::{cmp::Reverse, time::Duration};

use http::{HeaderName, StatusCode};
use ipnet::IpNet;
use kontiki_routing::{
    Pattern,
    action::{DirectResponse, Filter, ResponseHeader, Responses, Settings, Template, may_change},
};

use super::syntax::Directive;
use crate::{pcre, reader::quote, values};

/// Directives without effect: they tune a feature that this proxy lacks, or ask for its normal
/// behaviour.
const NEEDLESS: [&str; 13] = [
    "chunked_transfer_encoding",
    "client_body_buffer_size",
    "client_header_buffer_size",
    "ignore_invalid_headers",
    "large_client_header_buffers",
    "proxy_buffer_size",
    "proxy_buffering",
    "proxy_buffers",
    "proxy_busy_buffers_size",
    "proxy_http_version",
    "proxy_max_temp_file_size",
    "server_tokens",
    "underscores_in_headers",
];

/// Where a snippet stands in nginx's configuration.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Context {
    Server,
    Location,
    /// The request to an authentication service.
    Service,
}

pub(super) enum Effect {
    Filter(Filter),
    DirectResponse(Box<DirectResponse>, Selector),
    Source(IpNet, bool),
    Limit(Limit),
    /// A directive without effect, with the text for an Event.
    Needless(String),
}

/// Selects the requests that get a direct response. Variants are in nginx's matching order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Selector {
    /// A `return` outside of locations.
    All,
    Exact,
    Expression,
    /// A path prefix. Reverse ordering sorts a path before its own prefixes.
    Prefix(Reverse<String>),
}

/// A limit that can also be set by an annotation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Limit {
    BodySize(u64),
    Buffering(bool),
    Connect(Duration),
    Read(Duration),
    Send(Duration),
}

impl Limit {
    pub(super) const ANNOTATIONS: [&str; 5] = [
        "proxy-body-size",
        "proxy-request-buffering",
        "proxy-connect-timeout",
        "proxy-read-timeout",
        "proxy-send-timeout",
    ];

    pub(super) fn annotation(self) -> &'static str {
        match self {
            Limit::BodySize(_) => "proxy-body-size",
            Limit::Buffering(_) => "proxy-request-buffering",
            Limit::Connect(_) => "proxy-connect-timeout",
            Limit::Read(_) => "proxy-read-timeout",
            Limit::Send(_) => "proxy-send-timeout",
        }
    }

    pub(super) fn apply(self, settings: &mut Settings) {
        match self {
            Limit::BodySize(bytes) => settings.body_max = (bytes > 0).then_some(bytes),
            Limit::Buffering(is_on) => settings.buffers_requests = is_on,
            Limit::Connect(time) => settings.connect_timeout = time,
            Limit::Read(time) => settings.read_timeout = time,
            Limit::Send(time) => settings.send_timeout = Some(time),
        }
    }
}

/// Variables whose values the Ingress decides.
type KnownVariables<'a> = &'a [(&'a str, &'a str)];

/// Translates one directive. An error names the directive.
pub(super) fn translate(
    directive: &Directive,
    context: Context,
    known: KnownVariables<'_>,
) -> Result<Vec<Effect>, String> {
    let name = directive.name.as_str();
    let arguments: Vec<&str> = directive.arguments.iter().map(String::as_str).collect();
    let unknown = || format!("the directive {} is not supported here", quote(name));
    let single = |effect: Option<Effect>| effect.map(|effect| vec![effect]);
    let effects = match (name, &directive.block) {
        ("location", Some(block)) if context == Context::Server => {
            return Ok(vec![location(&arguments, block, known)?]);
        }
        (_, Some(_)) => return Err(unknown()),
        _ if NEEDLESS.contains(&name) => single(Some(Effect::Needless(name.to_owned()))),
        // This has no effect in ingress-nginx either: each of its locations sets headers, and nginx
        // then ignores those of the server.
        ("proxy_set_header" | "grpc_set_header", _) if context == Context::Server => {
            single(Some(Effect::Needless(format!("{name} for a whole server"))))
        }
        ("proxy_set_header" | "grpc_set_header", _) => single(request_header(&arguments, known)),
        _ if context == Context::Service => return Err(unknown()),
        ("more_set_headers", _) => arguments.iter().map(|line| set_header(line, known)).collect(),
        ("more_clear_headers", _) => clear_headers(&arguments, Responses::All),
        ("proxy_hide_header", _) => clear_headers(&arguments, Responses::OfPods),
        ("add_header", _) => single(add_header(&arguments, known)),
        ("allow" | "deny", _) => sources(&arguments, name == "allow"),
        ("return", _) => single(
            answer(&arguments, known).map(|answer| Effect::DirectResponse(answer, Selector::All)),
        ),
        _ => single(limit(name, &arguments).ok_or_else(unknown)?.map(Effect::Limit)),
    };
    effects.filter(|effects| !effects.is_empty()).ok_or_else(|| {
        format!("the directive {name} is not supported with {}", quote(&arguments.join(" ")))
    })
}

/// Parses a limit. Returns `None` if the directive is not a limit, and `Some(None)` for invalid
/// arguments.
fn limit(name: &str, arguments: &[&str]) -> Option<Option<Limit>> {
    let value = if let [only] = arguments { *only } else { "" };
    let time = values::seconds(value).or_else(|| values::time(value));
    let time = time.filter(|time| !time.is_zero()).map(|time| time.min(Settings::NO_TIMEOUT));
    let switch = values::ON_OFF.iter().find(|(word, _)| *word == value);
    Some(match name {
        "client_max_body_size" => values::size(value).map(Limit::BodySize),
        "proxy_request_buffering" => switch.map(|(_, is_on)| Limit::Buffering(*is_on)),
        "proxy_connect_timeout" | "grpc_connect_timeout" => time.map(Limit::Connect),
        "proxy_read_timeout" | "grpc_read_timeout" => time.map(Limit::Read),
        "proxy_send_timeout" | "grpc_send_timeout" => time.map(Limit::Send),
        _ => return None,
    })
}

fn line(text: &str, known: KnownVariables<'_>) -> Option<Template> {
    Template::parse_with(text, known).ok().filter(|_| !text.contains(char::is_control))
}

fn request_header(arguments: &[&str], known: KnownVariables<'_>) -> Option<Effect> {
    let [name, value] = arguments else { return None };
    let name: HeaderName = name.parse().ok()?;
    // Tutorials set these headers for WebSockets, which the proxy forwards without configuration.
    if matches!(name.as_str(), "connection" | "upgrade") {
        return Some(Effect::Needless(format!("setting the header {name}")));
    }
    let value = line(value, known).filter(|_| may_change(&name))?;
    Some(Effect::Filter(Filter::RequestHeader(name, value)))
}

fn response_header(name: &str, value: Template, replaces: bool, of: Responses) -> Option<Effect> {
    // In nginx, a name that begins with a dash is an option and a star is a wildcard.
    let name = values::made_of(name, "-_.").filter(|name| !name.starts_with('-'))?;
    let name = name.parse().ok().filter(may_change)?;
    let header = ResponseHeader { name, value, replaces, of };
    Some(Effect::Filter(Filter::ResponseHeader(Box::new(header))))
}

fn set_header(text: &str, known: KnownVariables<'_>) -> Option<Effect> {
    let (name, value) = text.split_once(':').unwrap_or((text, ""));
    response_header(name.trim(), line(value.trim(), known)?, true, Responses::All)
}

fn clear_headers(names: &[&str], of: Responses) -> Option<Vec<Effect>> {
    names.iter().map(|name| response_header(name, Template::default(), true, of)).collect()
}

fn add_header(arguments: &[&str], known: KnownVariables<'_>) -> Option<Effect> {
    let (name, value, of) = match arguments {
        [name, value] => (name, value, Responses::Successful),
        [name, value, "always"] => (name, value, Responses::All),
        _ => return None,
    };
    response_header(name, line(value, known)?, false, of)
}

fn sources(arguments: &[&str], allows: bool) -> Option<Vec<Effect>> {
    let ranges = match arguments {
        ["all"] => values::ranges("0.0.0.0/0, ::/0")?,
        [range] => vec![values::range(range)?],
        _ => return None,
    };
    Some(ranges.into_iter().map(|range| Effect::Source(range, allows)).collect())
}

fn answer(arguments: &[&str], known: KnownVariables<'_>) -> Option<Box<DirectResponse>> {
    let (status, text) = match arguments {
        [url] if Template::parse_with(url, known).is_ok_and(|url| url.is_url()) => ("302", *url),
        // In nginx, 444 closes the connection without a response. Here it becomes 403.
        ["444"] => ("403", ""),
        [status] => (*status, ""),
        [status, text] => (*status, *text),
        _ => return None,
    };
    let status: StatusCode = status.parse().ok()?;
    let text = match status.as_u16() {
        301..=303 | 307 | 308 => line(text, known).filter(|_| !text.is_empty())?,
        200..=299 | 400..=599 => Template::parse_with(text, known).ok()?,
        _ => return None,
    };
    Some(Box::new(DirectResponse { path: None, status, text }))
}

/// Translates a `location` block. It has no backend, so it must answer all its requests itself.
fn location(
    arguments: &[&str],
    block: &[Directive],
    known: KnownVariables<'_>,
) -> Result<Effect, String> {
    let refusal =
        |why: &str| format!("the directive location {} {why}", quote(&arguments.join(" ")));
    let mut denies = false;
    let mut returned = None;
    for inner in
        block.iter().filter(|inner| !matches!(&*inner.name, "access_log" | "log_not_found"))
    {
        let words: Vec<&str> = inner.arguments.iter().map(String::as_str).collect();
        match (inner.name.as_str(), answer(&words, known)) {
            ("deny", _) if words == ["all"] => denies = true,
            ("return", Some(answer)) => returned = returned.or(Some(answer)),
            (other, _) => {
                return Err(refusal(&format!(
                    "has {}, but only return and deny all are supported",
                    quote(other)
                )));
            }
        }
    }
    let denial = || answer(&["403"], known).filter(|_| denies);
    let mut answer =
        returned.or_else(denial).ok_or_else(|| refusal("has no return or deny all"))?;
    let (expression, selector) = match arguments {
        ["=", path] => (format!("^{}$", Pattern::escape(path)), Selector::Exact),
        ["~", expression] => ((*expression).to_owned(), Selector::Expression),
        ["~*", expression] => (format!("(?i){expression}"), Selector::Expression),
        ["^~", path] | [path] if path.starts_with('/') => {
            (format!("^{}", Pattern::escape(path)), Selector::Prefix(Reverse((*path).to_owned())))
        }
        _ => return Err(refusal("is not supported")),
    };
    let expression = pcre::join(&pcre::alternatives(&expression, pcre::Origin::Snippet))
        .ok_or_else(|| refusal(&format!("is invalid: {}", pcre::UNREADABLE)))?;
    let pattern = Pattern::anywhere(&expression);
    answer.path = Some(pattern.map_err(|error| refusal(&format!("is invalid: {error}")))?);
    Ok(Effect::DirectResponse(answer, selector))
}
