//! External authentication: sends a subrequest to an authentication service, which decides whether
//! to admit a request.

use std::{pin::Pin, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Method, header, response};
use k8s_openapi::api::core::v1::ConfigMap;
use kontiki_base::digest::sha256;
use kontiki_routing::{
    access::{ExternalAuth, Url},
    action::{Template, may_change},
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::answers::AuthResponse;
use crate::{
    error_response::ErrorResponse,
    expiring::Expiring,
    forwarded::Client,
    named,
    request::{Outgoing, PodRequest, is_grpc, without_port},
    variables::{Groups, TARGET, Variables, scheme},
};

/// The maximum number of headers in the ConfigMap. Each header may expand to the size of a
/// request's head.
const HEADERS_MAX: usize = 32;
/// The size limit of the ConfigMap's headers, of which each route keeps a copy.
const HEADER_BYTES_MAX: usize = 4 << 10;

/// The cached authentication responses of all routes.
pub(super) type Cache = Mutex<Expiring<[u8; 32], Arc<AuthResponse>, 4_096>>;

/// A request without a body, sent on behalf of a client.
pub(crate) struct Subrequest<'a> {
    pub(crate) url: Url,
    pub(crate) is_same_host: bool,
    pub(crate) outgoing: Outgoing,
    pub(crate) client: &'a Client<'a>,
}

pub(crate) type Sending<'a> =
    Pin<Box<dyn Future<Output = Result<response::Parts, ErrorResponse>> + Send + 'a>>;

/// Sends subrequests. The proxy implements this trait, because it may have to serve a subrequest
/// itself.
pub(crate) trait Subrequests: Sync {
    fn send<'a>(&'a self, request: Subrequest<'a>) -> Sending<'a>;
}

/// An authentication service, as configured for one route.
pub(super) struct External {
    /// Separates this route's cache entries from the entries of other routes and of earlier
    /// settings.
    pub(super) id: u64,
    pub(super) headers: Vec<(HeaderName, Template)>,
    pub(super) cache: Arc<Cache>,
}

pub(super) fn read_headers(map: &ConfigMap) -> Result<Vec<(HeaderName, Template)>, &'static str> {
    let sizes = || map.data.iter().flatten().map(|(name, value)| name.len() + value.len());
    if sizes().nth(HEADERS_MAX).is_some() || sizes().sum::<usize>() > HEADER_BYTES_MAX {
        return Err("it has more than 32 headers or 4 KiB");
    }
    let headers = map.data.iter().flatten().map(|(name, value)| {
        let name =
            name.parse().ok().filter(may_change).ok_or("a key is no header that may be set")?;
        let line = Some(value.trim()).filter(|line| !line.contains(char::is_control));
        let value = line.and_then(|line| Template::parse(line).ok());
        Ok((name, value.ok_or("a value is not one line with supported variables")?))
    });
    headers.collect()
}

impl External {
    /// Returns the authentication service's response for a request, from the cache if possible. The
    /// callback `describe` adds the client certificate headers.
    pub(super) async fn ask(
        &self,
        wanted: &ExternalAuth,
        proxy: &impl Subrequests,
        sent: &Variables<'_>,
        describe: impl FnOnce(&mut HeaderMap),
    ) -> Result<Arc<AuthResponse>, &'static str> {
        let key = wanted.cache.as_ref().and_then(|cache| sent.render(&cache.key));
        let key = key.map(|key| sha256(format!("{} {} {key}", self.id, sent.host)));
        if let Some(known) =
            key.and_then(|key| self.cache.lock().get(&key, Instant::now()).cloned())
        {
            return Ok(known);
        }
        let mut outgoing = Outgoing::new(&PodRequest::new(sent.head, sent.host, sent.client));
        describe(&mut outgoing.head.headers);
        let url =
            self.address(wanted, sent, &mut outgoing).ok_or("its URL or a header is invalid")?;
        let hops = named::next_hop(&sent.head.headers).map_err(|error| error.text)?;
        outgoing.head.headers.insert(named::HOPS, hops);
        let is_same_host = wanted.is_same_host && outgoing.host == without_port(&url.authority);
        let client = sent.client;
        let response = proxy.send(Subrequest { url, is_same_host, outgoing, client }).await;
        let response::Parts { status, headers, .. } = response.map_err(|error| error.text)?;
        let answer = Arc::new(AuthResponse::new(status, &headers, &wanted.response_headers));
        if let (Some(key), Some(cache)) = (key, &wanted.cache)
            && let Some(lifetime) = answer.lifetime(cache, &headers)
        {
            self.cache.lock().insert(key, answer.clone(), Instant::now() + lifetime);
        }
        Ok(answer)
    }

    /// Turns `to`, a copy of the client's request, into the authentication subrequest, and returns
    /// its URL. Returns `None` if the rendered URL or a header is invalid or too long.
    fn address(
        &self,
        wanted: &ExternalAuth,
        sent: &Variables<'_>,
        to: &mut Outgoing,
    ) -> Option<Url> {
        let url = Url::parse(&sent.render(&wanted.url)?)?;
        to.set_target(&percent_encoding::utf8_percent_encode(&url.path, TARGET).to_string())?;
        to.set_host(without_port(&url.authority))?;
        to.upgrade = None;
        to.head.method = wanted.method.clone().unwrap_or(Method::GET);
        let scheme = scheme(sent.client.https);
        let target = sent.target();
        let redirect = match &wanted.request_redirect {
            Some(template) => sent.render(template)?,
            None => target.to_owned(),
        };
        let headers = &mut to.head.headers;
        // ingress-nginx sends none of these headers, and services treat them as a sign of a
        // different proxy.
        for name in
            ["x-forwarded-host", "x-forwarded-port", "x-forwarded-proto", "x-forwarded-scheme"]
        {
            headers.remove(name);
        }
        headers.remove(header::CONTENT_LENGTH);
        hide_grpc_content_type(headers);
        for (name, value) in [
            ("x-original-url", format!("{scheme}://{}{target}", sent.host).as_str()),
            ("x-original-uri", target),
            ("x-original-method", sent.head.method.as_str()),
            ("x-scheme", scheme),
            ("x-forwarded-for", &sent.client.address),
            ("x-auth-request-redirect", &redirect),
            ("x-sent-from", "nginx-ingress-controller"),
        ] {
            headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
        }
        for (name, template) in self.headers.iter().chain(&wanted.headers) {
            let value = sent.render_header(template, &Groups::default())?;
            if name == header::HOST {
                to.set_host(&value)?;
            } else if value.is_empty() {
                to.head.headers.remove(name);
            } else {
                to.head.headers.insert(name, HeaderValue::from_bytes(value.as_bytes()).ok()?);
            }
        }
        Some(url)
    }
}

/// Removes gRPC's content type, with which an intermediate proxy would report its own errors with
/// status 200.
fn hide_grpc_content_type(headers: &mut HeaderMap) {
    let sent = headers.get_all(header::CONTENT_TYPE).iter();
    let shown: Vec<HeaderValue> = sent.filter(|value| !is_grpc(value)).cloned().collect();
    headers.remove(header::CONTENT_TYPE);
    for value in shown {
        headers.append(header::CONTENT_TYPE, value);
    }
}
