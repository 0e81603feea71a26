//! The kubelet's HTTPS server: logs, commands, ports, pods, statistics, health, metrics.
//!
//! Requests are authenticated by a client certificate or by a bearer token ([`token_review`]) and
//! authorized by the API server ([`authorization`]). The API server itself may do everything.

mod authorization;
mod configz;
mod generation;
mod health;
mod host_logs;
mod image_archives;
mod logs;
mod metrics;
mod new_container;
mod query;
mod stats;
mod streaming;
mod token_review;
mod volume_data;

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::StreamExt;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::body::Frame;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::{
    https::{self, Limits, Peer, RequestBody},
    listen,
    tasks::{TaskKind, Tasks},
    tls::{
        self, ClientCertificates, Trust,
        peer::{PeerCertificates, verify_client},
    },
};
use kontiki_json::json;
use rustls::pki_types::UnixTime;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use crate::{
    images::archives,
    metrics::node::{observe_request, request_labels},
    node::context::Context,
    stats::{DiskUsages, Usages},
};

/// Connections at once; more wait to be accepted.
const CONNECTIONS_MAX: usize = 512;
/// How long requests may continue when the kubelet stops. Followed logs would never end.
const DRAIN_MAX: Duration = Duration::from_millis(500);

/// Why the server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is in use or not available.
    #[error("cannot listen on {address}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// Certificate or roots are unusable.
    #[error("cannot serve")]
    Tls(#[from] tls::Error),
}

type Body = BoxBody<Bytes, Infallible>;

/// The state that all connections share.
struct ServerState {
    context: Arc<Context>,
    tasks: Tasks,
    /// Limits proxied streams.
    streams: Arc<Semaphore>,
    token_reviews: Arc<token_review::TokenReviewCache>,
    generation: generation::OwnGeneration,
    /// `None` unless queries for the logs of the host's services are enabled.
    journal: Option<host_logs::Journal>,
    usages: Usages,
    disks: DiskUsages,
    /// The CAs of client certificates.
    client_roots: Trust,
}

/// Listens and serves until the tasks are stopped.
pub async fn start(context: &Arc<Context>, tasks: &Tasks) -> Result<(), Error> {
    let options = &context.options;
    let config = tls::server_config(
        &options.serving,
        &options.client_roots,
        ClientCertificates::Requested,
        &[b"h2", b"http/1.1"],
    )?;
    let address = options.listen;
    let listener = listen::bind(address).map_err(|source| Error::Listen { address, source })?;
    let trust = options.serving.trust(&options.client_roots)?;
    let shared = ServerState {
        context: context.clone(),
        tasks: tasks.child(),
        streams: Arc::new(Semaphore::new(streaming::STREAMS_MAX)),
        token_reviews: Arc::default(),
        generation: generation::OwnGeneration::default(),
        journal: options.enable_system_log_query.then(|| host_logs::Journal::new(tasks.child())),
        usages: Usages::default(),
        disks: DiskUsages::default(),
        client_roots: trust.clone(),
    };
    let limits = Limits::new(TaskKind::logged("kubelet connection"), CONNECTIONS_MAX);
    let serving = https::Options { drain_max: DRAIN_MAX, ..https::Options::new(limits) };
    let server = https::Service::new(serving, Arc::new(shared)).closing_untrusted(trust);
    let kind = TaskKind::vital("kubelet server");
    tasks.spawn_infallible(kind, server.run(listener, config, tasks.clone()));
    Ok(())
}

impl https::Serve for ServerState {
    type Connection = Option<PeerCertificates>;
    type Body = Body;

    fn connected(&self, peer: Peer) -> Self::Connection {
        peer.certificates
    }

    async fn handle(
        self: Arc<Self>,
        certificates: Self::Connection,
        request: Request<RequestBody>,
    ) -> Response<Body> {
        let caller = certificates.and_then(|chain| self.caller(&chain, UnixTime::now()));
        let labels = request_labels(request.method().as_str(), request.uri().path());
        let started = tokio::time::Instant::now();
        let response = answer(&self, caller.as_ref(), request).await;
        observe_request(labels, started.elapsed());
        response
    }
}

impl ServerState {
    /// The caller of a client certificate, if the certificate is valid now.
    fn caller(&self, chain: &PeerCertificates, now: UnixTime) -> Option<authorization::Caller> {
        verify_client(&chain.0, &self.client_roots.store(), now).ok()?;
        authorization::Caller::from_certificate(chain.0.first()?)
    }
}

async fn answer(
    shared: &ServerState,
    caller: Option<&authorization::Caller>,
    request: Request<RequestBody>,
) -> Response<Body> {
    let (context, tasks) = (&shared.context, &shared.tasks);
    let path = request.uri().path().to_owned();
    let by_token = match caller {
        Some(_) => None,
        None => shared.token_reviews.caller(context, request.headers()).await,
    };
    let caller = caller.or(by_token.as_deref());
    if let Err((status, problem)) =
        authorization::authorize(context, caller, request.method(), &path).await
    {
        return text(status, problem);
    }
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let stream = streaming::StreamRequest::parse(&parts, request.uri().query().unwrap_or_default());
    // Plain GET requests skip the generation check: they change nothing, and must work while the
    // node cannot reach its servers.
    if (stream.is_some() || request.method() != Method::GET)
        && let Some((status, problem)) =
            Box::pin(shared.generation.refusal(&context.node.client, request.headers())).await
    {
        return text(status, problem);
    }
    if path == archives::KUBELET_PATH {
        let uploads = &context.images.archives.uploads;
        return Box::pin(image_archives::handle(uploads, caller, request)).await;
    }
    if path == kontiki_transfer::KUBELET_PATH {
        return volume_data::handle(shared, caller, request);
    }
    if let Some(asked) = stream {
        return streaming::handle(shared, asked, request).await;
    }
    if request.method() != Method::GET {
        return text(StatusCode::METHOD_NOT_ALLOWED, "405 method not allowed\n");
    }
    let since_round = || context.state.since_relist();
    match parts[..] {
        ["configz"] => {
            json_text(configz::configz(&context.options, context.cgroups().driver).to_string())
        }
        ["healthz"] | ["healthz", _] => {
            let query = request.uri().query().unwrap_or_default();
            let (status, body) = health::answer(parts.get(1).copied(), query, since_round());
            text(status, body)
        }
        ["logs", ..] => {
            let query = request.uri().query().unwrap_or_default();
            let file = parts[1..].join("/");
            host_logs::handle(host_logs::ROOT.as_ref(), shared.journal.as_ref(), &file, query).await
        }
        ["metrics"] => metrics::own(context).await,
        ["metrics", "cadvisor"] => metrics::cadvisor(shared).await,
        ["metrics", "probes"] => metrics::response(crate::metrics::probes_text()),
        ["metrics", "resource"] => metrics::resource(shared).await,
        ["metrics", "slis"] => text(StatusCode::OK, health::as_metrics(since_round())),
        ["pods"] | ["runningpods"] => pods(context),
        ["stats", "summary"] => {
            stats::handle(shared, request.uri().query().unwrap_or_default()).await
        }
        ["containerLogs", namespace, pod, container] => {
            let query = request.uri().query().unwrap_or_default();
            logs::handle(context, tasks, (namespace, pod, container), query).await
        }
        _ => text(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

fn pods(context: &Context) -> Response<Body> {
    let workers = context.workers.inboxes();
    let items: Vec<kontiki_json::Value> =
        workers.iter().filter_map(|inbox| inbox.latest()).map(|pod| Pod::to_value(&pod)).collect();
    let list = json!({ "kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items });
    json_text(list.to_string())
}

fn json_text(json: String) -> Response<Body> {
    let mut response = text(StatusCode::OK, json);
    let json = header::HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

fn text(status: StatusCode, text: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(Full::new(text.into()).boxed());
    *response.status_mut() = status;
    let plain = header::HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    response
}

fn stream_body(receiver: mpsc::Receiver<Bytes>) -> Response<Body> {
    let frames = ReceiverStream::new(receiver).map(|bytes| Ok::<_, Infallible>(Frame::data(bytes)));
    let mut response = text(StatusCode::OK, "");
    *response.body_mut() = BodyExt::boxed(StreamBody::new(frames));
    response
}
