//! A kubelet with mutual TLS that answers as a test says.

use std::{
    convert::Infallible,
    net::{IpAddr, SocketAddr},
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use kontiki_base::{
    pki::{CertificateRequest, Usage},
    tasks::TaskKind,
    tls::{self, ClientCertificates, Roots},
};
use kontiki_json::json;

use crate::support::{Caller, Cluster};

pub(crate) type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// Starts the kubelet. It answers one request after the other.
pub(crate) async fn start(
    cluster: &Cluster,
    answer: impl Fn(&Request<Incoming>) -> HttpResponse + Send + Sync + 'static,
) -> SocketAddr {
    start_at(cluster, "127.0.0.1".parse().unwrap(), answer).await
}

/// The same on another address of this machine.
pub(crate) async fn start_at(
    cluster: &Cluster,
    local: IpAddr,
    answer: impl Fn(&Request<Incoming>) -> HttpResponse + Send + Sync + 'static,
) -> SocketAddr {
    let request = CertificateRequest::serving("n1", Vec::new(), vec![local], Usage::Server);
    let identity = cluster.authority.issue(&request).unwrap();
    let roots = Roots { pem: cluster.authority.certificate_pem.clone() };
    let alpn: [&[u8]; 1] = [b"http/1.1"];
    let acceptor =
        tls::server_config(&identity, &roots, ClientCertificates::Required, &alpn).unwrap();
    let listener = tokio::net::TcpListener::bind((local, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let shutdown = cluster.tasks.shutdown();
    let serving = async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let service = hyper::service::service_fn(|request: Request<Incoming>| {
                std::future::ready(Ok::<_, Infallible>(answer(&request)))
            });
            let io = hyper_util::rt::TokioIo::new(stream);
            let connection = hyper::server::conn::http1::Builder::new();
            drop(connection.serve_connection(io, service).await);
        }
    };
    cluster.tasks.spawn_infallible(TaskKind::logged("test kubelet"), async move {
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            () = serving => {}
        }
    });
    address
}

pub(crate) async fn create_node(admin: &Caller, name: &str, kubelet: SocketAddr) {
    admin.create("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.ok();
    let status = json!({"status": {
        "addresses": [{"type": "InternalIP", "address": kubelet.ip().to_string()}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": kubelet.port()}},
    }});
    admin.merge(&format!("/api/v1/nodes/{name}/status"), &status).await.ok();
}
