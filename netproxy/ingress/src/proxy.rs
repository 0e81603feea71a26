//! Handles requests: finds the target, and passes request and response on.

mod pipeline;

use std::{convert::Infallible, sync::Arc};

use arc_swap::ArcSwap;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header, request::Parts};
use hyper::body::Incoming;
use ipnet::IpNet;
use kontiki_base::tasks::Tasks;
use kontiki_routing::{
    BackendKey, ListenerId, Table,
    action::{Action, Destination},
    normal_host,
};

use self::pipeline::Pipeline;
use crate::{
    access_log::{AccessLog, Entry, Record},
    acme::{self, Challenges},
    body::RequestBody,
    client_body::ClientBody,
    error_response::{
        self, CLOSED, ErrorResponse, MISDIRECTED, NO_BACKEND, NO_HOST, NO_POD, NO_ROUTE, NO_TUNNEL,
        TOO_COSTLY,
    },
    filters::redirect,
    forwarded::{Client, Connection},
    listeners::Listeners,
    live_target::LiveTarget,
    named::Names,
    request::{PodRequest, host_of, without_port},
    upgrade,
    upstream::Upstream,
    variables::Variables,
};

type Answer = Result<Response<ClientBody>, ErrorResponse>;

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
        if response.body().is_own() {
            if response.status() == MISDIRECTED.0 && head.version < Version::HTTP_2 {
                response
                    .headers_mut()
                    .insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            if error_response::to_grpc(&head, &mut response) {
                *response.body_mut() = ClientBody::text("");
            }
        }
        response.body_mut().record(record);
        Ok(response)
    }

    async fn answer(self: &Arc<Self>, head: &Parts, body: Incoming, record: &mut Record) -> Answer {
        let host = host_of(head).ok_or(NO_HOST)?;
        if head.method == Method::CONNECT {
            return Err(NO_TUNNEL);
        }
        let client = Client::identify(&head.headers, &record.connection, &self.trusted);
        record.entry = self.log.as_ref().map(|log| Entry::new(log, head, host, &client.address));
        let token = acme::token(head.uri.path());
        if let Some(token) = token
            && let Some(response) = Box::pin(self.challenge(token, host, &record.connection)).await
        {
            return Ok(response.map(ClientBody::text));
        }
        let live = &**record.live.insert(self.find(head, host, &record.connection)?);
        let (action, settings) = (&live.action, &*live.action.settings);
        if !settings.access_log {
            record.entry = None;
        }
        if action.closed {
            return Err(CLOSED);
        }
        // An authority asks for its token before there is a certificate.
        if action.https_redirect
            && !client.https
            && token.is_none()
            && let Some(port) = self.https_port
        {
            let url = redirect::with_https(host, &head.uri, port, settings.preserve_trailing_slash);
            return Ok(redirect::response(StatusCode::PERMANENT_REDIRECT, &url));
        }
        let share = pipeline::share(live, &head.headers);
        record.share = share.unwrap_or(0);
        let body = RequestBody::new(body, head.version, settings);
        if !live.is_plain {
            // Boxed, so that plain requests do not pay for its size.
            let sent = Variables::new(head, host, &client);
            let running = Box::pin(Pipeline::new(self, live, share, sent).run(body));
            let (response, slot) = running.await;
            record.slot = slot;
            return Ok(response);
        }
        body.check_size()?;
        let backend = live.backend(destination(action, share)?).ok_or(NO_POD)?;
        let upstream = Upstream { backend, settings, tasks: &self.tasks };
        let response = upstream.forward(&PodRequest::new(head, host, &client), body).await?;
        Ok(upgrade::pass(head, response, &upstream, || ()))
    }

    fn find(
        &self,
        head: &Parts,
        host: &str,
        connection: &Connection,
    ) -> Result<Arc<LiveTarget>, ErrorResponse> {
        let request = kontiki_routing::Request::new(without_port(host), head);
        let routes = self.routes.load();
        let admits = |id: &ListenerId| self.listeners.admits(connection, id, request.host());
        let found = routes.find(&request, admits).map_err(|_| TOO_COSTLY)?;
        let listener = found.as_ref().map(|found| found.listener);
        if self.listeners.is_misdirected(connection, request.host(), listener) {
            return Err(MISDIRECTED);
        }
        Ok(found.ok_or(NO_ROUTE)?.target.clone())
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

fn destination(action: &Action, share: Option<usize>) -> Result<&BackendKey, ErrorResponse> {
    match share.and_then(|share| action.backends.get(share)).map(|backend| &backend.to) {
        Some(Destination::Backend(key)) => Ok(key),
        Some(Destination::Missing { .. }) => Err(NO_POD),
        Some(Destination::Invalid) | None => Err(NO_BACKEND),
    }
}
