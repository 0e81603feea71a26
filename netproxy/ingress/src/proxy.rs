//! Handles requests: finds the target, and passes request and response on.

use std::{convert::Infallible, sync::Arc};

use arc_swap::ArcSwap;
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Uri, header, request::Parts,
    uri::PathAndQuery,
};
use http_body::Body as _;
use hyper::{body::Incoming, upgrade::OnUpgrade};
use ipnet::IpNet;
use kontiki_base::tasks::Tasks;

use crate::{
    access_log::{AccessLog, Entry, Record},
    body::RequestBody,
    client_body::ClientBody,
    error_response::{CLOSED, ErrorResponse, NO_HOST, NO_POD, NO_ROUTE, NO_TUNNEL},
    failure::Failure,
    forwarded::{Client, Connection},
    live_target::LiveTarget,
    request::{PodRequest, host_of, without_port},
    routes::Routes,
    upgrade,
    upstream::Upstream,
};

/// Passes requests to pods.
pub(crate) struct Proxy {
    pub(crate) routes: ArcSwap<Routes<Arc<LiveTarget>>>,
    pub(crate) trusted: Vec<IpNet>,
    /// The port for redirects; `None` if HTTPS is not served.
    pub(crate) https_port: Option<u16>,
    pub(crate) log: Option<AccessLog>,
    pub(crate) tasks: Tasks,
}

impl Proxy {
    pub(crate) async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        connection: Arc<Connection>,
    ) -> Result<Response<ClientBody>, Infallible> {
        let mut record = Record::begin(connection);
        let (head, body) = request.into_parts();
        let mut response = match self.answer(&head, body, &mut record).await {
            Ok(response) => response,
            Err(refusal) => refusal.response().map(ClientBody::text),
        };
        record.status = response.status().as_u16();
        response.body_mut().record(record);
        Ok(response)
    }

    async fn answer(
        &self,
        head: &Parts,
        body: Incoming,
        record: &mut Record,
    ) -> Result<Response<ClientBody>, ErrorResponse> {
        let host = host_of(head).ok_or(NO_HOST)?;
        if head.method == Method::CONNECT {
            return Err(NO_TUNNEL);
        }
        let client = Client::identify(&head.headers, &record.connection, &self.trusted);
        record.entry = self.log.as_ref().map(|log| Entry::new(log, head, host, &client.address));
        record.live = self.routes.load().find(without_port(host), head.uri.path()).cloned();
        let LiveTarget { target, backend, .. } = record.live.as_deref().ok_or(NO_ROUTE)?;
        if target.settings.is_closed {
            return Err(CLOSED);
        }
        if target.redirect
            && !client.https
            && !is_acme_challenge(head.uri.path())
            && let Some(port) = self.https_port
        {
            return Ok(redirect(host, &head.uri, port));
        }
        let settings = &*target.settings;
        if settings.body_max.is_some_and(|max| body.size_hint().lower() > max) {
            return Err(Failure::RequestTooLarge.into());
        }
        let backend = backend.as_deref().ok_or(NO_POD)?;
        let upstream = Upstream { backend, settings, tasks: &self.tasks };
        let request = PodRequest::new(head, host, &client);
        let body = RequestBody::new(body, head.version, settings);
        let response = upstream.forward(&request, body).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS
            && let Some(client) = head.extensions.get::<OnUpgrade>()
        {
            return Ok(upgrade::switch(client.clone(), response, &upstream));
        }
        Ok(response.map(ClientBody::proxied))
    }
}

/// Whether a certificate authority asks for its token, which it does before there is a certificate.
fn is_acme_challenge(path: &str) -> bool {
    let is_of_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    path.strip_prefix("/.well-known/acme-challenge/")
        .is_some_and(|token| token.bytes().all(is_of_token))
}

/// Sends a client to HTTPS. One that named a port reached ours directly, and is sent to our port.
fn redirect(host: &str, uri: &Uri, https_port: u16) -> Response<ClientBody> {
    let name = without_port(host);
    let port = if name.len() == host.len() || https_port == 443 {
        String::new()
    } else {
        format!(":{https_port}")
    };
    let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
    let mut response = Response::new(ClientBody::text(""));
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    if let Ok(location) = HeaderValue::from_str(&format!("https://{name}{port}{path}")) {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirects_keep_path_and_query() {
        for (host, uri, port, expected) in [
            ("shop.example", "/a?b=1", 443, "https://shop.example/a?b=1"),
            ("shop.example:80", "/", 443, "https://shop.example/"),
            ("shop.example:8080", "/", 8443, "https://shop.example:8443/"),
            ("shop.example", "/", 8443, "https://shop.example/"),
            ("[fd00::1]", "/", 443, "https://[fd00::1]/"),
        ] {
            let response = redirect(host, &uri.parse().unwrap(), port);
            assert_eq!(response.headers()[header::LOCATION], expected);
        }
    }

    #[test]
    fn only_tokens_are_acme_challenges() {
        assert!(is_acme_challenge("/.well-known/acme-challenge/a-B_9"));
        assert!(!is_acme_challenge("/.well-known/acme-challenge/../../admin"));
        assert!(!is_acme_challenge("/admin"));
    }
}
