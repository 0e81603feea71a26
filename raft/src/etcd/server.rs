//! Serves the API: mutual TLS, connections, and routing of requests.
//!
//! Frequent requests are passed from hyper directly to their service, the others through tonic's
//! router. Requests without gRPC are handled by [`super::http_endpoints`] on the same port.

use std::{convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Either;
use kontiki_base::{
    https::{self, Http2, Limits, Peer, RequestBody},
    open_files,
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates},
};
use rustls::pki_types::UnixTime;
use tokio::net::TcpListener;
use tonic::{body::Body, service::Routes};
use tonic_health::{
    ServingStatus,
    server::{HealthReporter, HealthService},
};
use tower::Service;

use super::{
    Options,
    api::Api,
    auth::AuthService,
    cluster::ClusterService,
    election::ElectionService,
    expiring::{self, ExpiringBody, is_grpc},
    gateway, http_endpoints,
    kv::KvService,
    lease::LeaseService,
    lock::LockService,
    maintenance::MaintenanceService,
    observed::{self, Call},
    proto::{
        self,
        etcdserverpb::{
            auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
            lease_server::LeaseServer, maintenance_server::MaintenanceServer,
            watch_server::WatchServer,
        },
        v3electionpb::election_server::ElectionServer,
        v3lockpb::lock_server::LockServer,
    },
    queue::Queues,
    requests::REQUEST_BYTES_MAX,
    watch::WatchService,
};
use crate::{error::Error, peer::expiry::Expiry, store::Store};

const LISTENER: TaskKind = TaskKind::vital("etcd API listener");
const CONNECTION: TaskKind = TaskKind::logged("etcd API connection");
const HEALTH: TaskKind = TaskKind::vital("etcd API health");

/// The maximum number of connections, capped at a quarter of the open-file limit. A client uses one
/// or two connections.
const CONNECTIONS_MAX: usize = 16_384;
/// Concurrent calls of one connection; clients delay further ones.
const STREAMS_MAX: u32 = 16_384;
/// Flow-control windows for a call and a connection: more than the largest request.
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 8 << 20;
/// Read buffer of a connection, for many small requests or a large one.
const READ_BYTES: usize = 16 << 10;
/// Calls that a client may cancel before they are handled: test harnesses cancel in bursts.
const CANCELLED_MAX: usize = 1_024;
/// An unresponsive client is disconnected.
const KEEP_ALIVE_EVERY: Duration = Duration::from_secs(30);
const KEEP_ALIVE_MAX: Duration = Duration::from_secs(20);
/// Limit for decoding: larger than a valid request, so that it gets etcd's error.
const MESSAGE_BYTES_MAX: usize = REQUEST_BYTES_MAX + (512 << 10);
/// How long calls may take to finish at shutdown.
const DRAIN_MAX: Duration = Duration::from_secs(1);

/// Serves the API on a listener until the tasks are stopped.
pub fn serve(
    store: &Store,
    listener: TcpListener,
    options: Options,
    tasks: &Tasks,
) -> Result<(), Error> {
    let refused = |reason: String| Error::Listen {
        address: listener.local_addr().map_or_else(|_| String::new(), |at| at.to_string()),
        reason,
    };
    let config = tls::server_config(
        &options.identity,
        &options.roots,
        ClientCertificates::Required,
        &[b"h2", b"http/1.1"],
    )
    .map_err(|error| refused(error.to_string()))?;
    let trust =
        options.identity.trust(&options.roots).map_err(|error| refused(error.to_string()))?;
    let mut api = Api::new(store.clone(), options.read_only, tasks.shutdown());
    api.snapshot_attachments = options.snapshot_attachments;
    let progress_every = options.progress_notify_interval;
    let reporter = HealthReporter::new();
    let services = Services::new(api.clone(), progress_every, reporter.clone(), tasks)
        .map_err(|error| refused(format!("the API's descriptors: {error}")))?;
    observed::register();
    tasks.spawn_infallible(HEALTH, report(api, reporter));
    let server = https::Service::new(serving(), Arc::new(services)).closing_untrusted(trust);
    tasks.spawn_infallible(LISTENER, server.run(listener, config, tasks.clone()));
    Ok(())
}

fn serving() -> https::Options {
    let limits = Limits::new(CONNECTION, open_files::share(4, CONNECTIONS_MAX));
    https::Options {
        limits: Limits { read_bytes: READ_BYTES, ..limits },
        drain_max: DRAIN_MAX,
        http2: Http2 {
            streams_max: STREAMS_MAX,
            stream_window_bytes: Some(STREAM_WINDOW_BYTES),
            connection_window_bytes: Some(CONNECTION_WINDOW_BYTES),
            cancelled_max: CANCELLED_MAX,
            keep_alive: Some((KEEP_ALIVE_EVERY, KEEP_ALIVE_MAX)),
        },
    }
}

/// Reports to gRPC's health service whether there is a leader.
async fn report(api: Api, reporter: HealthReporter) {
    let (mut leadership, mut isolation) = (api.store.leadership(), api.store.isolation());
    loop {
        let led = api.has_leader();
        let status = if led { ServingStatus::Serving } else { ServingStatus::NotServing };
        reporter.set_service_status("", status).await;
        tokio::select! { biased;
            () = api.shutdown.cancelled() => return,
            changed = leadership.changed() => if changed.is_err() { return },
            changed = isolation.changed() => if changed.is_err() { return },
        }
    }
}

/// All services of one member.
pub(super) struct Services {
    api: Api,
    kv: KvServer<KvService>,
    lease: LeaseServer<LeaseService>,
    watch: WatchServer<WatchService>,
    others: Routes,
}

macro_rules! bounded {
    ($server:ident, $service:expr) => {
        $server::new($service)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(usize::MAX)
    };
}

impl Services {
    pub(super) fn new(
        api: Api,
        progress_every: Duration,
        reporter: HealthReporter,
        tasks: &Tasks,
    ) -> Result<Services, tonic_reflection::server::Error> {
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(proto::DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        let health = tonic_health::pb::health_server::HealthServer::new(
            HealthService::from_health_reporter(reporter),
        );
        let queues = Queues { api: api.clone(), tasks: tasks.clone() };
        let others = Routes::new(bounded!(ClusterServer, ClusterService(api.clone())))
            .add_service(bounded!(MaintenanceServer, MaintenanceService(api.clone())))
            .add_service(bounded!(AuthServer, AuthService(api.clone())))
            .add_service(bounded!(ElectionServer, ElectionService(queues.clone())))
            .add_service(bounded!(LockServer, LockService(queues)))
            .add_service(health)
            .add_service(reflection().build_v1()?)
            .add_service(reflection().build_v1alpha()?)
            .prepare();
        Ok(Services {
            kv: bounded!(KvServer, KvService(api.clone())),
            lease: bounded!(LeaseServer, LeaseService(api.clone())),
            watch: bounded!(WatchServer, WatchService::new(api.clone(), progress_every)),
            others,
            api,
        })
    }

    /// Passes a gRPC call to its service.
    pub(super) async fn call<B>(&self, request: Request<B>) -> Result<Response<Body>, Infallible>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<tonic::codegen::StdError> + Send,
    {
        let service = request.uri().path().trim_start_matches('/').split('/').next();
        match service.unwrap_or_default() {
            "etcdserverpb.KV" => self.kv.clone().call(request).await,
            "etcdserverpb.Lease" => self.lease.clone().call(request).await,
            "etcdserverpb.Watch" => self.watch.clone().call(request).await,
            _ => self.others.clone().call(request).await,
        }
    }

    async fn respond(self: Arc<Self>, request: Request<RequestBody>) -> Response<Body> {
        if is_grpc(request.headers()) {
            let (call, request) = Call::begin(request);
            let Ok(response) = self.call(request).await;
            return call.answer(response).map(Body::new);
        }
        if request.uri().path().starts_with(gateway::PREFIX) {
            return gateway::answer(self, request).await;
        }
        let (method, uri) = (request.method(), request.uri());
        http_endpoints::answer(&self.api, method, uri.path(), uri.query()).await
    }
}

impl https::Serve for Services {
    type Connection = Expiry;
    type Body = Either<ExpiringBody, Body>;

    fn connected(&self, peer: Peer) -> Expiry {
        Expiry::new(peer.certificates.as_ref().map(|chain| &*chain.0))
    }

    async fn handle(
        self: Arc<Self>,
        expiry: Expiry,
        request: Request<RequestBody>,
    ) -> Response<Self::Body> {
        if expiry.admits_call(UnixTime::now()) {
            ExpiringBody::wrap(self.respond(request).await, expiry).map(Either::Left)
        } else if is_grpc(request.headers()) {
            expiring::grpc_refusal().map(Either::Right)
        } else {
            expiring::http_refusal().map(Either::Right)
        }
    }
}
