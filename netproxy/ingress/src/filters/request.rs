//! Applies filters to a request.

use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use kontiki_routing::{
    action::{self, Filter, Mirror, Template, may_change},
    normal_bytes, normal_path,
};
use percent_encoding::utf8_percent_encode;

use super::redirect;
use crate::{
    cause::Cause,
    client_body::ClientBody,
    error_response::{ErrorResponse, NO_HEADERS, NOT_REWRITTEN, TOO_COSTLY},
    forwarded::{is_alike, remove_headers},
    request::{Outgoing, PodRequest},
    variables::{Groups, TARGET, Variables, is_affordable},
};

/// A request on its way through filters.
pub(crate) struct Filtered<'a> {
    pub(crate) outgoing: Outgoing,
    /// The mirrors, each with the request as it was when the mirror filter ran.
    pub(crate) mirrors: Vec<(&'a Mirror, Outgoing)>,
    pub(crate) groups: Groups,
    sent: Variables<'a>,
    /// Whether the `return` of a snippet has answered the request.
    pub(crate) has_returned: bool,
}

/// The result of a filter, which contains a response if the request needs no backend.
type FilterResult = Result<Option<Response<ClientBody>>, ErrorResponse>;

impl<'a> Filtered<'a> {
    pub(crate) fn new(sent: Variables<'a>) -> Filtered<'a> {
        let outgoing = Outgoing::new(&PodRequest::new(sent.head, sent.host, sent.client));
        Filtered {
            outgoing,
            mirrors: Vec::new(),
            groups: Groups::default(),
            sent,
            has_returned: false,
        }
    }

    pub(crate) fn apply(&mut self, filters: &'a [Filter]) -> FilterResult {
        // Browsers do not follow redirects of a preflight, so CORS runs first regardless of its
        // position.
        let head = self.sent.head;
        let answers = |filter: &Filter| match filter {
            Filter::Cors(cors) => cors.is_preflight(&head.method, &head.headers),
            _ => false,
        };
        if filters.iter().any(answers) {
            let mut response = Response::new(ClientBody::text(""));
            *response.status_mut() = StatusCode::NO_CONTENT;
            return Ok(Some(response));
        }
        for filter in filters {
            if let Some(response) = self.apply_one(filter)? {
                self.has_returned = matches!(filter, Filter::DirectResponse(_));
                return Ok(Some(response));
            }
            if let Some(host) = self.outgoing.head.headers.remove(header::HOST) {
                self.outgoing.set_host(host.to_str().unwrap_or_default()).ok_or(NOT_REWRITTEN)?;
            }
        }
        Ok(None)
    }

    fn apply_one(&mut self, filter: &'a Filter) -> FilterResult {
        let uri = &self.sent.head.uri;
        match filter {
            Filter::RequestHeaders(changes) => {
                let named = changes.set.iter().chain(&changes.add).map(|(name, _)| name);
                named.chain(&changes.remove).for_each(|name| self.remove_lookalikes(name));
                changes.set.iter().for_each(|(name, value)| self.follow_scheme(name, value));
                changes.apply(&mut self.outgoing.head.headers);
            }
            Filter::RequestHeader(name, _) if !may_change(name) => {}
            Filter::RequestHeader(name, value) => {
                let text = self.sent.render_header(value, &self.groups).ok_or(NOT_REWRITTEN)?;
                let value = HeaderValue::from_bytes(text.as_bytes()).map_err(|_| NOT_REWRITTEN)?;
                self.remove_lookalikes(name);
                self.follow_scheme(name, &value);
                let headers = &mut self.outgoing.head.headers;
                if value.is_empty() {
                    headers.remove(name)
                } else {
                    headers.insert(name, value)
                };
            }
            Filter::DirectResponse(answer) => return self.answer(answer),
            Filter::Groups(pattern) | Filter::Rewrite { pattern, .. }
                if !is_affordable(pattern, normal_path(uri.path()).as_bytes()) =>
            {
                return Err(TOO_COSTLY);
            }
            Filter::Groups(pattern) => {
                self.groups = Groups::in_path(pattern, uri.path()).unwrap_or_default();
            }
            Filter::Redirect(to) => {
                return Ok(Some(redirect::response(to.status, &redirect::location(to, self.sent))));
            }
            Filter::RedirectTo { only_root: true, .. } if normal_path(uri.path()) != "/" => {}
            Filter::RedirectTo { status, location, .. } => {
                return Ok(Some(redirect::response(*status, &self.render(location)?)));
            }
            Filter::Host(host) => {
                let host = self.render(host)?;
                self.outgoing.set_host(&host).ok_or(NOT_REWRITTEN)?;
            }
            Filter::Path(change) => {
                self.outgoing
                    .set_target(&redirect::changed_target(change, uri))
                    .ok_or(NOT_REWRITTEN)?;
            }
            Filter::Rewrite { pattern, target } => {
                if let Some(groups) = Groups::in_path(pattern, uri.path()) {
                    self.groups = groups;
                    return self.rewrite(target);
                }
            }
            Filter::Mirror(mirror) => {
                if rand::random_range(0..mirror.fraction.1.max(1)) < mirror.fraction.0 {
                    self.mirrors.push((mirror, self.outgoing.clone()));
                }
            }
            // With a valid ConfigMap, this filter was replaced by the ConfigMap's headers when the
            // route was built. So the ConfigMap is missing or invalid.
            Filter::ResponseHeadersFrom(_) => return Err(NO_HEADERS),
            Filter::ResponseHeaders(_)
            | Filter::ResponseHeader(_)
            | Filter::Cors(_)
            | Filter::Location(_)
            | Filter::CookieDomain(_)
            | Filter::CookiePath(_) => {}
        }
        Ok(None)
    }

    /// Removes headers that a pod might confuse with `name`, such as a client's `X_Role` for
    /// `X-Role`.
    fn remove_lookalikes(&mut self, name: &HeaderName) {
        let headers = &mut self.outgoing.head.headers;
        remove_headers(headers, |other| other != name && is_alike(other, name.as_str()));
    }

    /// If a route sets `X-Forwarded-Proto`, copies the value to `X-Forwarded-Scheme` and
    /// `X-Scheme`.
    fn follow_scheme(&mut self, name: &HeaderName, value: &HeaderValue) {
        if name == "x-forwarded-proto" && !value.is_empty() {
            for other in ["x-forwarded-scheme", "x-scheme"] {
                self.outgoing.head.headers.insert(other, value.clone());
            }
        }
    }

    fn answer(&mut self, answer: &action::DirectResponse) -> FilterResult {
        if let Some(pattern) = &answer.path {
            let path = self.sent.head.uri.path();
            let normal = normal_path(path);
            if !is_affordable(pattern, normal.as_bytes()) {
                return Err(TOO_COSTLY);
            }
            let is_lossy = normal.contains(char::REPLACEMENT_CHARACTER);
            self.groups = match Groups::in_path(pattern, path) {
                Some(groups) => groups,
                // nginx matches the original bytes, also those that are not UTF-8.
                None if is_lossy && pattern.is_match(&normal_bytes(path)) => Groups::default(),
                None => return Ok(None),
            };
        }
        let text = self.render(&answer.text)?;
        if answer.status.is_redirection() {
            return Ok(Some(redirect::response(answer.status, &text)));
        }
        let mut own = ErrorResponse::new(answer.status, "a rule gives this answer");
        if answer.status.is_server_error() {
            own = own.because(Cause::RuleStatus);
        }
        let has_text = !text.is_empty() || answer.status.is_success();
        Ok(Some(
            own.response().map(|default| ClientBody::text(if has_text { text } else { default })),
        ))
    }

    /// Rewrites the request to `target`. The client's query is appended, unless the target ends
    /// with `?`.
    fn rewrite(&mut self, target: &Template) -> FilterResult {
        let mut new = self.render(target)?;
        if new.ends_with('?') {
            new.pop();
        } else if let Some(query) = self.sent.head.uri.query().filter(|query| !query.is_empty()) {
            new.push(if new.contains('?') { '&' } else { '?' });
            new.push_str(query);
        }
        if target.is_url() {
            return Ok(Some(redirect::response(StatusCode::FOUND, &new)));
        }
        let slash = if new.starts_with('/') { "" } else { "/" };
        let new = format!("{slash}{}", utf8_percent_encode(&new, TARGET));
        self.outgoing.set_target(&new).ok_or(NOT_REWRITTEN)?;
        // With `/app(.*)` and `/public/$1`, the path `/app../private` would leave `/public`.
        let climbs = self.outgoing.head.uri.path().split('/').any(|element| element == "..");
        if climbs { Err(NOT_REWRITTEN) } else { Ok(None) }
    }

    pub(crate) fn render(&self, template: &Template) -> Result<String, ErrorResponse> {
        self.sent.render_with(template, &self.groups).ok_or(NOT_REWRITTEN)
    }
}
