//! An aggregated API server: HTTPS on loopback, for clients with the front proxy's certificate.
//!
//! It has one group and version, and answers other requests with what it got.

use std::{convert::Infallible, net::SocketAddr};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::StreamExt;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use kontiki_base::{
    pki::{Authority, CertificateRequest, Usage},
    tasks::TaskKind,
    tls::{self, ClientCertificates},
};
use kontiki_json::{Value, json};
use kontiki_testkit::eventually;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::watch,
};

use crate::support::{APPLY_MAX, Caller, Cluster};

const SERVING: TaskKind = TaskKind::logged("test extension server");
const SERVICES: &str = "/api/v1/namespaces/default/services";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
pub(crate) const REGISTRATIONS: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

type HttpResponse = Response<UnsyncBoxBody<Bytes, Infallible>>;

/// The server, and the cluster that knows it as the Service `default/extension`.
pub(crate) struct Extension {
    pub(crate) cluster: Cluster,
    authority: Authority,
    group: &'static str,
    version: &'static str,
    /// Whether it answers; otherwise requests hang.
    pub(crate) answers: watch::Sender<bool>,
}

impl Extension {
    pub(crate) async fn start(group: &'static str, version: &'static str) -> Extension {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let cluster = Cluster::start_with(|options| {
            options.service_addresses.insert("default/extension".to_owned(), address);
        })
        .await;
        let authority = Authority::generate("extension").unwrap();
        let answers = watch::Sender::new(true);
        let extension = Extension { cluster, authority, group, version, answers };
        extension.serve(listener);
        extension.create_service(address).await;
        extension
    }

    fn serve(&self, listener: TcpListener) {
        let names = vec!["extension.default.svc".to_owned()];
        let request = CertificateRequest::serving("extension", names, vec![], Usage::Server);
        let identity = self.authority.issue(&request).unwrap();
        let clients = &self.cluster.options.front_proxy.roots;
        let required = ClientCertificates::Required;
        let acceptor = tls::server_config(&identity, clients, required, &[b"http/1.1"]).unwrap();
        let (tasks, answers) = (self.cluster.tasks.clone(), self.answers.subscribe());
        let own = (self.group, self.version);
        let shutdown = self.cluster.tasks.shutdown();
        let serving = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, answers, stop) =
                    (acceptor.clone(), answers.clone(), tasks.shutdown());
                let connection = async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service = hyper::service::service_fn(move |request| {
                        let mut answers = answers.clone();
                        async move {
                            answers.wait_for(|answers| *answers).await.unwrap();
                            Ok::<_, Infallible>(answer(own, request).await)
                        }
                    });
                    let builder = hyper::server::conn::http1::Builder::new();
                    let io = TokioIo::new(stream);
                    drop(builder.serve_connection(io, service).with_upgrades().await);
                };
                tasks.spawn_infallible(SERVING, async move {
                    tokio::select! { biased;
                        () = stop.cancelled() => {}
                        () = connection => {}
                    }
                });
            }
        };
        self.cluster.tasks.spawn_infallible(SERVING, async move {
            tokio::select! { biased;
                () = shutdown.cancelled() => {}
                () = serving => {}
            }
        });
    }

    /// Creates the Service with an endpoint in a documentation range. The API server connects to
    /// the loopback address in its options instead.
    async fn create_service(&self, address: SocketAddr) {
        let admin = self.cluster.admin();
        let service = json!({"metadata": {"name": "extension"}, "spec": {
            "ports": [{"name": "https", "port": 443, "targetPort": address.port()}],
        }});
        admin.create(SERVICES, &service).await.ok();
        let slice = json!({
            "metadata": {"name": "extension-1", "labels": {"kubernetes.io/service-name": "extension"}},
            "addressType": "IPv4",
            "ports": [{"name": "https", "port": address.port(), "protocol": "TCP"}],
            "endpoints": [{"addresses": ["192.0.2.7"], "conditions": {"ready": true}}],
        });
        admin.create(SLICES, &slice).await.ok();
    }

    /// The path of its group and version.
    pub(crate) fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Creates the APIService and waits until it has this reason.
    pub(crate) async fn register(&self, reason: &str) {
        let object = json!({"metadata": {"name": self.name()}, "spec": {
            "group": self.group, "version": self.version,
            "groupPriorityMinimum": 2000, "versionPriority": 10,
            "caBundle": STANDARD.encode(&self.authority.certificate_pem),
            "service": {"namespace": "default", "name": "extension"},
        }});
        self.cluster.admin().create(REGISTRATIONS, &object).await.ok();
        self.wait_for(reason).await;
    }

    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.version, self.group)
    }

    /// Waits until the APIService is available, or not, for this reason.
    pub(crate) async fn wait_for(&self, reason: &str) {
        let path = format!("{REGISTRATIONS}?watch=1&fieldSelector=metadata.name={}", self.name());
        let mut events = self.cluster.admin().watch(&path).await;
        let waited = async {
            while let Some(event) = events.next().await {
                if event["object"]["status"]["conditions"][0]["reason"] == reason {
                    return;
                }
            }
        };
        let in_time = tokio::time::timeout(std::time::Duration::from_secs(60), waited).await;
        in_time.unwrap_or_else(|_| panic!("{} did not become {reason}", self.name()));
    }

    /// Deletes the APIService and waits until this server has its group no more.
    pub(crate) async fn unregister(&self, admin: &Caller) {
        admin.delete(&format!("{REGISTRATIONS}/{}", self.name())).await.ok();
        let echoes =
            |value: &Value| value["kind"] == "APIResourceList" && value["extension"] == true;
        let is_gone = async || !echoes(&admin.get(&self.path()).await.value);
        eventually("the group is gone", APPLY_MAX, is_gone).await.unwrap();
    }
}

fn body(bytes: impl Into<Bytes>) -> UnsyncBoxBody<Bytes, Infallible> {
    Full::new(bytes.into()).boxed_unsync()
}

async fn answer((group, version): (&str, &str), mut request: Request<Incoming>) -> HttpResponse {
    let path = request.uri().path().to_owned();
    if request.headers().contains_key(header::UPGRADE) {
        return echo_upgraded(&mut request);
    }
    if path == format!("/apis/{group}/{version}") {
        let list = json!({
            "kind": "APIResourceList", "apiVersion": "v1", "extension": true,
            "groupVersion": format!("{group}/{version}"),
            "resources": [{"name": "flunders", "singularName": "flunder", "namespaced": true,
                "kind": "Flunder", "verbs": ["delete", "get", "list", "watch"]}],
        });
        return Response::new(body(list.to_string()));
    }
    if path == "/openapi/v3" {
        let own = format!("apis/{group}/{version}");
        let url = format!("/openapi/v3/{own}?hash=ABC");
        let index = json!({"paths": {own: {"serverRelativeURL": url}}});
        return Response::new(body(index.to_string()));
    }
    if path == "/openapi/v2" {
        let flunders = format!("/apis/{group}/{version}/flunders");
        let document = json!({"swagger": "2.0", "paths": {flunders: {"get": {}}, "/version": {}}});
        return Response::new(body(document.to_string()));
    }
    if path.ends_with("/elsewhere") {
        let mut response = Response::new(body(""));
        *response.status_mut() = StatusCode::FOUND;
        response.headers_mut().insert(header::LOCATION, "/api/v1/secrets".parse().unwrap());
        return response;
    }
    if request.uri().query().is_some_and(|query| query.contains("watch=1")) {
        let first = json!({"type": "ADDED", "object": {"metadata": {"name": "one"}}});
        let frame = Frame::data(Bytes::from(format!("{first}\n")));
        let events = futures::stream::iter([Ok(frame)]).chain(futures::stream::pending());
        return Response::new(StreamBody::new(events).boxed_unsync());
    }
    let uri = request.uri().to_string();
    let method = request.method().to_string();
    let mut headers: Vec<String> = request
        .headers()
        .iter()
        .filter(|(name, _)| name.as_str().starts_with("x-remote-") || *name == "authorization")
        .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
        .collect();
    headers.sort();
    let sent = request.into_body().collect().await.unwrap().to_bytes();
    let sent = String::from_utf8_lossy(&sent);
    let echo = json!({"method": method, "uri": uri, "headers": headers, "body": sent});
    Response::new(body(echo.to_string()))
}

/// Switches protocols and returns what it gets.
fn echo_upgraded(request: &mut Request<Incoming>) -> HttpResponse {
    let upgrade = hyper::upgrade::on(request);
    kontiki_base::tasks::Tasks::new().spawn_infallible(SERVING, async move {
        let Ok(upgraded) = upgrade.await else { return };
        let mut stream = TokioIo::new(upgraded);
        let mut bytes = [0; 64];
        while let Ok(count @ 1..) = stream.read(&mut bytes).await {
            stream.write_all(&bytes[..count]).await.unwrap();
            stream.flush().await.unwrap();
        }
    });
    let mut response = Response::new(body(""));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, "Upgrade".parse().unwrap());
    headers.insert(header::UPGRADE, "echo".parse().unwrap());
    response
}
