//! Tells the clients of a stopped server to list anew.
//!
//! A client that has kept running resumes its watch at a revision of Kontiki, which lies far in the
//! future of the old cluster. Kubernetes accepts such a watch and then sends nothing, for good. It
//! refuses a list at that revision, and clients recover from that.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use bytes::Bytes;
use http::{Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::Full;
use kontiki_api::Status;
use kontiki_base::{
    https::{Limits, Options, Peer, RequestBody, Serve, Service},
    listen,
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates},
};
use kontiki_import_plan::Settings;
use kontiki_json::json;
use tokio::net::TcpListener;

use crate::{connection::Credentials, old::Control, settings, shut_out};

/// How long clients need whose attempts to connect were only delayed.
const AFTER_A_STOP: Duration = Duration::from_secs(10);
/// After refused connections, Kubernetes' client waits up to a minute between its attempts.
const AFTER_AN_OUTAGE: Duration = Duration::from_secs(65);
const CONNECTIONS_MAX: usize = 4096;
const REASON: &str = "this cluster goes back from Kontiki to its former API server";

/// The stand-in for a server that is about to stop.
pub(super) struct StandIn {
    address: SocketAddr,
    credentials: Credentials,
    pub(super) duration: Duration,
}

impl StandIn {
    /// Delays new connections. A refused client would wait longer with each attempt, and could miss
    /// the stand-in.
    pub(super) async fn prepare(control: &Control, was_serving: bool) -> Result<StandIn> {
        let address = settings::check_server(&Settings::new(), true)?.0.api_listen();
        let credentials = control.key_files.api_server(&settings::names_of_api(control)?)?;
        shut_out::delay(address.port()).await?;
        let duration = if was_serving { AFTER_A_STOP } else { AFTER_AN_OUTAGE };
        Ok(StandIn { address, credentials, duration })
    }

    pub(super) async fn run(self) -> Result<()> {
        let listener = listen::bind(self.address);
        shut_out::end().await?;
        let listener = listener.with_context(|| format!("cannot listen on {}", self.address))?;
        serve(listener, self.credentials, tokio::time::sleep(self.duration)).await
    }
}

async fn serve(listener: TcpListener, own: Credentials, until: impl Future) -> Result<()> {
    let protocols: [&[u8]; 2] = [b"h2", b"http/1.1"];
    let tls =
        tls::server_config(own.identity, &own.roots, ClientCertificates::Requested, &protocols)?;
    let limits = Limits::new(TaskKind::logged("client"), CONNECTIONS_MAX);
    let service = Service::new(Options::new(limits), Arc::new(Expiry));
    let tasks = Tasks::new();
    let stop = async {
        until.await;
        tasks.stop().await;
    };
    tokio::join!(service.run(listener, tls, tasks.clone()), stop);
    Ok(())
}

/// Ends each watch as expired, and refuses all other requests.
struct Expiry;

impl Serve for Expiry {
    type Connection = ();
    type Body = Full<Bytes>;

    fn connected(&self, _: Peer) {}

    async fn handle(
        self: Arc<Self>,
        (): (),
        request: Request<RequestBody>,
    ) -> Response<Full<Bytes>> {
        let query = request.uri().query().unwrap_or_default();
        let is_watch = request.uri().path().contains("/watch/")
            || query.split('&').any(|pair| matches!(pair, "watch=true" | "watch=True" | "watch=1"));
        // Clients would repeat an expired streaming list without a pause.
        let is_list = query.contains("sendInitialEvents=true");
        let (code, body) = if is_watch && !is_list {
            (StatusCode::OK, json!({"type": "ERROR", "object": Status::expired(REASON).to_value()}))
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, Status::service_unavailable(REASON).to_value())
        };
        let mut response = Response::new(Full::from(format!("{body}\n")));
        *response.status_mut() = code;
        response
            .headers_mut()
            .insert(CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
        response
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use kontiki_base::{
        pki::{Authority, CertificateRequest, Usage},
        tls::Roots,
    };
    use kontiki_client::Body;
    use kontiki_json::Value;

    use super::*;

    #[tokio::test]
    async fn a_watch_expires_and_a_list_is_refused() {
        let authority = Authority::generate("old").unwrap();
        let names = vec![kontiki_pki::API_SERVER_NAME.to_owned()];
        let request = CertificateRequest::serving("api", names, Vec::new(), Usage::Peer);
        let identity = authority.issue(&request).unwrap();
        let credentials = Credentials { roots: Roots { pem: authority.certificate_pem }, identity };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let servers = [listener.local_addr().unwrap().to_string()];
        let client = credentials.client(&servers).unwrap().without_retries();
        let get = async |uri: &str| {
            let request = Request::get(uri).body(Body::empty()).unwrap();
            let (head, body) = client.send_request(request).await.unwrap().into_parts();
            let body = body.collect().await.unwrap().to_bytes();
            (head.status.as_u16(), serde_json::from_slice::<Value>(&body).unwrap())
        };
        let ask = async {
            let (code, event) = get("/api/v1/pods?resourceVersion=1000000001&watch=true").await;
            assert_eq!((code, event["type"].as_str()), (200, Some("ERROR")));
            assert_eq!(event["object"]["code"], 410);
            assert_eq!(get("/api/v1/pods?watch=false").await.0, 503);
            assert_eq!(get("/api/v1/pods?watch=true&sendInitialEvents=true").await.0, 503);
        };
        serve(listener, credentials, ask).await.unwrap();
    }
}
