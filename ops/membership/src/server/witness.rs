//! What a witness serves on the API port: health checks, node tunnels and reports for
//! administrators. The endpoints are read-only and expose neither objects nor keys.

use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response, StatusCode, request::Parts};
use kontiki_api::{
    Status,
    user::{MASTERS, UserInfo},
};
use kontiki_apiserver::{Body, response};
use kontiki_base::{
    https::{self, Limits, Peer, RequestBody},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Credentials, Roots, peer::PeerCertificates},
};
use kontiki_routes::{Handler, HandlerResult, Route, calling_node, forbidden, paths::PREFIX};
use kontiki_tunnel::server::Agents;
use prometheus::TextEncoder;
use rustls::pki_types::UnixTime;
use tokio::net::TcpListener;

use super::{client_certificate, operations::Operations, rotation};

/// The maximum number of concurrent connections, sized for nodes, servers and a few operators.
const CONNECTIONS_MAX: usize = 1024;

/// The endpoints with their authentication.
pub struct Endpoint {
    pub operations: Operations,
    pub agents: Agents,
}

impl Endpoint {
    /// Serves a listener until the tasks are stopped.
    pub fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        suites: &[rustls::SupportedCipherSuite],
        identity: &Credentials,
        roots: &Roots,
        tasks: &Tasks,
    ) -> Result<()> {
        let optional = ClientCertificates::Optional;
        let config =
            tls::server_config_with(suites, identity, roots, optional, &[b"h2", b"http/1.1"])?;
        let limits = Limits::new(TaskKind::logged("witness connection"), CONNECTIONS_MAX);
        let server = https::Service::new(https::Options::new(limits), self)
            .closing_untrusted(identity.trust(roots)?);
        let kind = TaskKind::vital("witness listener");
        tasks.spawn_infallible(kind, server.run(listener, config, tasks.clone()));
        Ok(())
    }

    async fn answer(
        &self,
        certificates: Option<PeerCertificates>,
        mut parts: Parts,
    ) -> HandlerResult {
        let store = &self.operations.store;
        let user = client_certificate::user(certificates.as_ref(), UnixTime::now());
        match (parts.uri.path(), &user) {
            ("/readyz", _)
                if !store.is_ready() || store.is_isolated() || store.may_serve().is_err() =>
            {
                Ok(response::text(StatusCode::SERVICE_UNAVAILABLE, "the store is not ready"))
            }
            ("/healthz" | "/healthz/loops", _) => {
                let (code, text) = super::health::check();
                Ok(response::text(code, text))
            }
            ("/livez" | "/readyz", _) => Ok(response::text(StatusCode::OK, "ok")),
            (kontiki_tunnel::PATH, Some(user)) => {
                match self.agents.accept(calling_node(user)?, certificates.as_ref(), &mut parts) {
                    Ok(response) => Ok(response.map(|()| Body::empty())),
                    Err(error) => Err(kontiki_apiserver::tunnels::refusal_status(&error)),
                }
            }
            ("/metrics", Some(user)) if !user.in_group(MASTERS) => {
                Err(forbidden(user, "only for administrators"))
            }
            ("/metrics", Some(_)) => {
                match TextEncoder::new().encode_to_string(&prometheus::gather()) {
                    Ok(text) => Ok(response::text(StatusCode::OK, text)),
                    Err(error) => Err(Status::internal_error(&error.to_string())),
                }
            }
            (path, Some(user)) if path.starts_with(PREFIX) => {
                Ok(kontiki_routes::serve(self, user, &Request::from_parts(parts, Bytes::new()))
                    .await)
            }
            _ => Err(not_served()),
        }
    }
}

fn not_served() -> Status {
    Status::bad_request(
        "this is a witness, which has no API: use one of the cluster's other servers",
    )
}

impl Handler for Endpoint {
    async fn handle(
        &self,
        route: Route,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> HandlerResult {
        match route {
            Route::RotationReport => rotation::report(&self.operations.keys).await,
            Route::ListMembers | Route::MemberStatus | Route::Hash => {
                self.operations.handle(route, user, request).await
            }
            _ => Err(not_served()),
        }
    }
}

impl https::Serve for Endpoint {
    /// The client's certificates, which the handshake has verified.
    type Connection = Option<PeerCertificates>;
    type Body = Body;

    fn connected(&self, peer: Peer) -> Option<PeerCertificates> {
        peer.certificates
    }

    async fn handle(
        self: Arc<Self>,
        certificates: Option<PeerCertificates>,
        request: Request<RequestBody>,
    ) -> Response<Body> {
        let (parts, _body) = request.into_parts();
        self.answer(certificates, parts).await.unwrap_or_else(|status| response::status(&status))
    }
}
