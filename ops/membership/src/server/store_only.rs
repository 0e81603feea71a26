//! The API's port with `--store-only`: `/kontiki/v1/` and health checks. Clients authenticate with a
//! certificate of the cluster's authority or with the token.

pub mod token;

use std::sync::Arc;

use anyhow::Result;
use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use kontiki_access::authn::ClusterCredential;
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{Body, response};
use kontiki_base::{
    https,
    https::{Http2, Limits, Peer, RequestBody},
    pki::fingerprint,
    tasks::{TaskKind, Tasks},
    tls,
    tls::{ClientCertificates, Credentials, Roots, peer::PeerCertificates},
};
use kontiki_pki::token::{Role, Token};
use kontiki_routes::paths::PREFIX;
use rustls::pki_types::UnixTime;
use tokio::net::TcpListener;

use super::{client_certificate, operations::Operations};

/// Size of a request's body.
const BODY_BYTES_MAX: usize = 64 << 10;
/// Concurrent connections: members and a few operators.
const CONNECTIONS_MAX: usize = 256;
/// Concurrent requests of one connection.
const STREAMS_MAX: u32 = 16;

/// The endpoints with their authentication.
pub struct Endpoint {
    operations: Operations,
    user: UserInfo,
    /// Hash of the token, so that the time of a comparison reveals nothing.
    bearer: String,
}

impl Endpoint {
    pub fn new(operations: Operations, token: &Token) -> Endpoint {
        let user = format!("system:bootstrap:{}", token.id);
        Endpoint {
            operations,
            user: UserInfo::new(&user, &[Role::Server.group()]),
            bearer: fingerprint(token.bearer().as_bytes()),
        }
    }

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
        let limits = Limits::new(TaskKind::logged("operations"), CONNECTIONS_MAX);
        let defaults = https::Options::new(limits);
        let http2 = Http2 { streams_max: STREAMS_MAX, ..defaults.http2 };
        let server = https::Service::new(https::Options { http2, ..defaults }, self);
        let kind = TaskKind::vital("operations listener");
        tasks.spawn_infallible(kind, server.run(listener, config, tasks.clone()));
        Ok(())
    }

    /// The token's user, if the request has the token.
    fn user_of_token(&self, request: &Request<RequestBody>) -> Option<UserInfo> {
        let value = request.headers().get(header::AUTHORIZATION)?.to_str().ok()?;
        let shown = value.strip_prefix("Bearer ")?;
        (fingerprint(shown.as_bytes()) == self.bearer).then(|| self.user.clone())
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
        match request.uri().path() {
            "/healthz" | "/healthz/loops" => {
                let (code, text) = super::health::check();
                return response::text(code, text);
            }
            "/livez" => return response::text(StatusCode::OK, "ok"),
            "/readyz" if self.operations.store.is_ready() => {
                return response::text(StatusCode::OK, "ok");
            }
            "/readyz" => {
                return response::text(StatusCode::SERVICE_UNAVAILABLE, "the store is not ready");
            }
            path if path.starts_with(PREFIX) => {}
            _ => return response::status(&Status::no_such_resource()),
        }
        let shown = client_certificate::user(certificates.as_ref(), UnixTime::now());
        let credential = match shown {
            Some(_) => ClusterCredential::Certificate,
            None => ClusterCredential::BootstrapToken,
        };
        let Some(user) = shown.or_else(|| self.user_of_token(&request)) else {
            let status = Status {
                code: 401,
                reason: "Unauthorized".into(),
                message: "a certificate of the cluster or its token is needed".to_owned(),
                details: None,
                continue_token: None,
                conflict: None,
            };
            return response::status(&status);
        };
        let (mut parts, body) = request.into_parts();
        parts.extensions.insert(credential);
        match Limited::new(body, BODY_BYTES_MAX).collect().await {
            Ok(body) => {
                let body: Bytes = body.to_bytes();
                kontiki_routes::serve(&self.operations, &user, &Request::from_parts(parts, body))
                    .await
            }
            Err(error) => response::status(&Status::bad_request(format!("the body: {error}"))),
        }
    }
}
