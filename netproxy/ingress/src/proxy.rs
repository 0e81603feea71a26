//! Handles requests: finds the target, and passes request and response on.

mod mirror;
mod pipeline;

use std::{
    convert::Infallible,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use arc_swap::ArcSwap;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header, request::Parts};
use http_body::Body;
use hyper::body::Incoming;
use ipnet::IpNet;
use kontiki_base::tasks::Tasks;
use kontiki_routing::{
    BackendKey, ListenerId, Path, Reach, Table,
    action::{Action, Destination, Settings},
    is_valid_path, normal_host,
};

use self::pipeline::Pipeline;
use crate::{
    access_log::AccessLog,
    acme::{self, Challenges},
    backend::Backend,
    body::{RequestBody, Spool},
    budget::Budget,
    client_body::ClientBody,
    drain,
    error_response::{
        self, CLOSED, ErrorResponse, INVALID_PATH, MISDIRECTED, NO_BACKEND, NO_HOST, NO_POD,
        NO_ROUTE, NO_TRACE, NO_TUNNEL, Origin, TWO_CREDENTIALS, UNKNOWN_CODING,
    },
    filters::redirect,
    forwarded::{Certificate, Client, Connection, remove_connection_headers},
    listeners::Listeners,
    live_target::LiveTarget,
    named::Names,
    record::{Entry, Record},
    request::{PodRequest, host_of, without_port},
    upgrade,
    upstream::Upstream,
    variables::Variables,
};

type ProxyResult = Result<Response<ClientBody>, ErrorResponse>;

/// Passes requests to pods.
pub(crate) struct Proxy {
    pub(crate) routes: ArcSwap<Table<LiveTarget>>,
    pub(crate) listeners: Listeners,
    pub(crate) names: Arc<Names>,
    pub(crate) challenges: Challenges,
    pub(crate) trusted: Vec<IpNet>,
    /// The port for redirects; `None` if HTTPS is not served.
    pub(crate) https_port: Option<u16>,
    pub(crate) log: Option<AccessLog>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) spool: Arc<Spool>,
    pub(crate) tasks: Tasks,
}

/// The result of looking up a request in the routing table.
enum Rule {
    Found {
        live: Arc<LiveTarget>,
        certificate: Certificate,
        /// The guards that the request has to pass besides those of its rule.
        guards: Vec<Arc<LiveTarget>>,
    },
    /// A rule exists only for the same path with a trailing slash.
    NeedsSlash,
}

impl Proxy {
    /// Completes when the grace period for the requests of a closing connection is over. Never
    /// completes during a shutdown.
    pub(crate) async fn closing_time(&self) {
        tokio::time::sleep(drain::CLOSING_MAX).await;
        if self.tasks.shutdown().is_cancelled() {
            // The drain drops all connections when its time is over.
            std::future::pending().await
        }
    }

    pub(crate) async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
        connection: Arc<Connection>,
        reach: Reach,
    ) -> Result<Response<ClientBody>, Infallible> {
        let mut record = Record::begin(connection);
        let (mut head, body) = request.into_parts();
        remove_connection_headers(&mut head.headers);
        let mut response = match self.answer(&head, body, reach, &mut record).await {
            Ok(response) => response,
            Err(refusal) => refusal.response().map(ClientBody::text),
        };
        record.status = response.status().as_u16();
        record.origin = origin(&response);
        record.responded = record.entry.as_ref().map(|_| record.started.elapsed());
        let is_own = response.body().pod().is_none();
        let status = response.status();
        let ends_connection = is_own
            && [MISDIRECTED.status, UNKNOWN_CODING.status].contains(&status)
            || record.connection.is_closing.load(Relaxed) && !status.is_informational();
        if ends_connection && head.version < Version::HTTP_2 {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        if is_own && error_response::to_grpc(&head, &mut response) {
            *response.body_mut() = ClientBody::text("");
        }
        if head.version == Version::HTTP_2 {
            response = response.map(ClientBody::for_http2);
        }
        response.body_mut().record(record);
        Ok(response)
    }

    pub(crate) fn upstream<'a>(
        &'a self,
        backend: &'a Backend,
        settings: &'a Settings,
    ) -> Upstream<'a> {
        Upstream { backend, settings, budget: &self.budget, tasks: &self.tasks }
    }

    async fn answer(
        self: &Arc<Self>,
        head: &Parts,
        body: Incoming,
        reach: Reach,
        record: &mut Record,
    ) -> ProxyResult {
        let upload = record.begin_upload(&body.size_hint());
        self.budget.make_room_for_request().await;
        let host = host_of(head).ok_or(NO_HOST)?;
        let mut client = Client::identify(&head.headers, &record.connection, &self.trusted);
        record.entry = self.log.as_ref().map(|log| Entry::new(log, head, host, &client));
        check(head)?;
        if let Some(token) = acme::token(head.uri.path())
            && let Some(response) = Box::pin(self.challenge(token, host, &record.connection)).await
        {
            return Ok(response.map(ClientBody::text));
        }
        let Rule::Found { live, certificate, guards } =
            self.find(head, host, reach, &record.connection)?
        else {
            return Ok(redirect::with_slash(&head.uri));
        };
        client.certificate = certificate;
        let live = &**record.live.insert(live);
        let action = &live.action;
        let settings = &*live.action.settings;
        if !settings.access_log {
            record.entry = None;
        }
        if action.closed {
            return Err(CLOSED);
        }

        if action.https_redirect
            && !client.https
            && let Some(port) = self.https_port
        {
            let url = redirect::with_https(host, &head.uri, port, settings.preserve_trailing_slash);
            return Ok(redirect::response(StatusCode::PERMANENT_REDIRECT, &url));
        }
        let share = pipeline::share(live, &head.headers);
        record.share = share.unwrap_or(0);
        let body = RequestBody::new(body, head.version, settings, upload);
        if !live.is_plain || !guards.is_empty() || body.needs_length(head, settings) {
            // The pipeline's future is boxed, so that plain requests do not pay for its size.
            let sent = Variables::new(head, host, &client);
            let running = Box::pin(
                Pipeline::new(self, live, guards, share, sent, record.places.as_ref()).run(body),
            );
            let (response, slot) = running.await;
            record.slot = slot;
            return Ok(response);
        }
        body.check_size()?;
        let backend = live.backend(destination(action, share)?).ok_or(NO_POD)?;
        let upstream = self.upstream(backend, settings);
        let response = upstream.forward(&PodRequest::new(head, host, &client), body).await?;
        Ok(upgrade::pass(head, response, &upstream, record.places.as_ref(), || ()))
    }

    fn find(
        &self,
        head: &Parts,
        host: &str,
        reach: Reach,
        connection: &Connection,
    ) -> Result<Rule, ErrorResponse> {
        let request = kontiki_routing::Request::new(without_port(host), head);
        let routes = self.routes.load();
        let search = |request: &kontiki_routing::Request<'_>| {
            let admits = |id: &ListenerId| self.listeners.admits(connection, id, request.host());
            let is_visible = |target: &LiveTarget| target.is_served_at(connection.local);
            routes.find_among(request, reach, admits, is_visible).map_err(ErrorResponse::from)
        };
        let found = search(&request)?;
        let listener = found.as_ref().map(|found| found.listener);
        if self.listeners.is_misdirected(connection, request.host(), listener) {
            return Err(MISDIRECTED);
        }
        if let Some(found) = found {
            let certificate =
                self.listeners.certificate(connection, found.listener, request.host());
            let live = found.target.clone();
            let guards =
                found.guards.into_iter().filter(|guard| guard.adds_to(&live)).cloned().collect();
            return Ok(Rule::Found { live, certificate, guards });
        }
        let near = search(&request.with_slash())?;
        let is_near = near.is_some_and(|near| {
            matches!((near.listener, near.path), (ListenerId::Ingress, Path::Exact(_)))
        });
        if is_near { Ok(Rule::NeedsSlash) } else { Err(NO_ROUTE) }
    }

    async fn challenge(
        &self,
        token: &str,
        host: &str,
        connection: &Connection,
    ) -> Option<Response<String>> {
        let host = normal_host(without_port(host));
        let admits = |id: &ListenerId| self.listeners.admits(connection, id, &host);
        self.challenges.answer(token, &host, admits).await
    }
}

/// Rejects requests that nginx would not forward to a pod.
fn check(head: &Parts) -> Result<(), ErrorResponse> {
    let mut codings = head.headers.get_all(header::TRANSFER_ENCODING).iter();
    let is_chunked = |coding: &HeaderValue| coding.as_bytes().eq_ignore_ascii_case(b"chunked");
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    match head.method {
        Method::CONNECT => Err(NO_TUNNEL),
        Method::TRACE => Err(NO_TRACE),
        _ if !is_valid_path(head.uri.path()) || target.starts_with('?') => Err(INVALID_PATH),
        // With two such headers, an access rule might check the first while the pod trusts the
        // second.
        _ if head.headers.get_all(header::AUTHORIZATION).iter().nth(1).is_some() => {
            Err(TWO_CREDENTIALS)
        }
        _ if !codings.next().is_none_or(is_chunked) || codings.next().is_some() => {
            Err(UNKNOWN_CODING)
        }
        _ => Ok(()),
    }
}

fn origin(response: &Response<ClientBody>) -> Origin {
    let of_pod = || Some(Origin::from_pod(response.body().pod()?, response.status()));
    response.extensions().get().copied().or_else(of_pod).unwrap_or_default()
}

fn destination(action: &Action, share: Option<usize>) -> Result<&BackendKey, ErrorResponse> {
    match share.and_then(|share| action.backends.get(share)).map(|backend| &backend.to) {
        Some(Destination::Backend(key)) => Ok(key),
        Some(Destination::Missing { .. }) => Err(NO_POD),
        Some(Destination::Invalid) | None => Err(NO_BACKEND),
    }
}
