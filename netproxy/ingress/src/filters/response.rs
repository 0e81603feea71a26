//! Applies filters to the headers of a response.

use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use kontiki_routing::action::{Filter, Replacement, ResponseHeader, Responses};

use crate::variables::{Groups, Variables};

/// The number of bytes of a header's values that are searched. The rest is left unchanged.
const SEARCHED_MAX: usize = 16 << 10;

/// Applies the changes that affect every response of a route.
pub(crate) fn apply(
    filter: &Filter,
    sent: Variables<'_>,
    status: StatusCode,
    headers: &mut HeaderMap,
) {
    match filter {
        Filter::ResponseHeader(change) => change_header(change, sent, status, headers),
        Filter::ResponseHeaders(changes) => changes.apply(headers),
        Filter::Cors(cors) => cors.apply(&sent.head.method, &sent.head.headers, headers),
        _ => {}
    }
}

fn change_header(
    change: &ResponseHeader,
    sent: Variables<'_>,
    status: StatusCode,
    headers: &mut HeaderMap,
) {
    let applies = match change.of {
        Responses::All => true,
        Responses::Successful => Responses::is_successful(status),
        Responses::Secure => sent.client.https,
        Responses::OfPods => false,
    };
    if !applies {
        return;
    }
    if change.replaces {
        headers.remove(&change.name);
    }
    let value =
        sent.render_header(&change.value, &Groups::default()).filter(|value| !value.is_empty());
    if let Some(Ok(value)) = value.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
        headers.append(&change.name, value);
    }
}

/// Rewrites a pod's internal names and paths, and removes hidden headers. `groups` are the captures
/// from the request's path.
pub(crate) fn translate(
    filter: &Filter,
    sent: Variables<'_>,
    groups: &Groups,
    headers: &mut HeaderMap,
) {
    let replace = |replacement: &Replacement, old: &str| match replacement {
        Replacement::Pattern { from, to } => sent.render_with(to, &Groups::in_text(from, old)?),
        Replacement::Text { from, to } => {
            let from = sent.render_with(from, groups)?;
            let to = sent.render_with(to, groups)?;
            if !matches!(filter, Filter::CookieDomain(_)) {
                return Some(to + old.strip_prefix(&from)?);
            }
            let name = old.trim_start_matches('.');
            let dot = old.strip_suffix(name)?;
            name.eq_ignore_ascii_case(from.trim_start_matches('.'))
                .then(|| format!("{dot}{}", to.trim_start_matches('.')))
        }
    };
    match filter {
        Filter::ResponseHeader(change) if change.of == Responses::OfPods => {
            headers.remove(&change.name);
        }
        Filter::Location(with) => {
            edit(headers, header::LOCATION, |old| replace(with, old));
            edit(headers, header::REFRESH, |old| {
                let (delay, url) = old.split_at(old.to_ascii_lowercase().find("url=")? + 4);
                Some(format!("{delay}{}", replace(with, url)?))
            });
        }
        Filter::CookieDomain(with) => edit_cookies(headers, "domain", |old| replace(with, old)),
        Filter::CookiePath(with) => edit_cookies(headers, "path", |old| replace(with, old)),
        _ => {}
    }
}

fn edit(headers: &mut HeaderMap, name: HeaderName, change: impl Fn(&str) -> Option<String>) {
    let header::Entry::Occupied(values) = headers.entry(name) else { return };
    let mut bytes = 0;
    for value in values {
        if bytes + value.len() <= SEARCHED_MAX
            && let Some(new) = str::from_utf8(value.as_bytes()).ok().and_then(&change)
            && let Ok(new) = new.as_bytes().try_into()
        {
            *value = new;
        }
        bytes += value.len();
    }
}

fn edit_cookies(headers: &mut HeaderMap, attribute: &str, change: impl Fn(&str) -> Option<String>) {
    edit(headers, header::SET_COOKIE, |cookie| {
        let mut parts: Vec<&str> = cookie.split(';').collect();
        // If the attribute is repeated, browsers use the last value.
        let (place, name, old) = (1..parts.len()).rev().find_map(|place| {
            let (name, old) = parts[place].split_once('=')?;
            name.trim().eq_ignore_ascii_case(attribute).then_some((place, name, old))
        })?;
        let new = format!("{name}={}", change(old.trim())?);
        parts[place] = &new;
        Some(parts.join(";"))
    });
}
