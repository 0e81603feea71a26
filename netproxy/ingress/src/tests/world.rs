//! A proxy on real ports, and pods that do what a test needs.

use std::{convert::Infallible, future::Future, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kontiki_api::ingress::annotations::{Protocol, Settings};
use kontiki_base::{
    http1::send_once,
    tasks::{TaskKind, Tasks},
};
use kontiki_client::ObjectKey;
use tokio::net::{TcpListener, TcpStream};

use crate::{
    backend::Backend,
    certificates::{self, Certificates},
    listener::{self, Port},
    live_target::LiveTarget,
    metrics::{Labels, Requests},
    plan::{BackendKey, Target},
    proxy::Proxy,
    routes::{Host, Path, Routes},
};

pub(super) type Reply = (StatusCode, HeaderMap, String);

pub(super) struct World {
    pub(super) tasks: Tasks,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) certificates: Arc<Certificates>,
    pub(super) backend: Arc<Backend>,
}

/// What differs between tests.
pub(super) struct Setup {
    pub(super) settings: Settings,
    pub(super) protocol: Protocol,
    pub(super) redirect: bool,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup { settings: Settings::default(), protocol: Protocol::Http1, redirect: false }
    }
}

impl World {
    /// A proxy with one Service of these pods, for all paths of `shop.example`.
    pub(super) async fn start(pods: &[SocketAddr], setup: Setup) -> World {
        let tasks = Tasks::new();
        let service = ObjectKey::new("shop", "web");
        let target = Target {
            ingress: service.clone(),
            service: "web".to_owned(),
            backend: Some(BackendKey { service, port: String::new(), protocol: setup.protocol }),
            redirect: setup.redirect,
            settings: Arc::new(setup.settings),
        };
        let backend = Arc::new(Backend::new(setup.protocol));
        backend.update(&pods.iter().copied().collect());
        let metrics = Arc::new(Requests::new(Labels::for_target(&target)));
        let live = Arc::new(LiveTarget { target, backend: Some(backend.clone()), metrics });
        let mut routes = Routes::default();
        assert!(routes.add(&Host::parse("shop.example"), Path::prefix("/"), live));
        let (http, https) = (listener::bind(0).unwrap(), listener::bind(0).unwrap());
        let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
        let proxy = Arc::new(Proxy {
            routes: Arc::new(routes).into(),
            trusted: Vec::new(),
            https_port: Some(port(&https)),
            log: None,
            tasks: tasks.clone(),
        });
        let certificates = Arc::new(Certificates::new().unwrap());
        let tls = certificates::server_config(certificates.clone()).unwrap();
        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let world = World {
            tasks: tasks.clone(),
            http: local(port(&http)),
            https: local(port(&https)),
            certificates,
            backend,
        };
        for (listener, tls) in [(http, None), (https, Some(Arc::new(tls)))] {
            let (port, tasks) =
                (Port { proxy: proxy.clone(), number: port(&listener), tls }, tasks.clone());
            run(async move { port.run(listener, &tasks).await });
        }
        world
    }

    /// Sends a request over a new connection.
    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> Reply {
        send(self.http, request).await.unwrap()
    }

    pub(super) async fn get(&self, path: &str) -> Reply {
        self.send(get(path)).await
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.shutdown().cancel();
    }
}

pub(super) fn get(path: &str) -> Request<Full<Bytes>> {
    Request::get(path).header("host", "shop.example").body(Full::default()).unwrap()
}

pub(super) fn post(body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    Request::post("/").header("host", "shop.example").body(Full::new(body.into())).unwrap()
}

pub(super) fn run(task: impl Future<Output = ()> + Send + 'static) {
    Tasks::new().spawn_infallible(TaskKind::logged("test"), task);
}

pub(super) async fn send(to: SocketAddr, request: Request<Full<Bytes>>) -> hyper::Result<Reply> {
    let stream = TcpStream::connect(to).await.unwrap();
    read(send_once(stream, request).await?).await
}

pub(super) async fn read(
    response: Response<impl http_body::Body<Error = hyper::Error>>,
) -> hyper::Result<Reply> {
    let (head, body) = response.into_parts();
    let body = body.collect().await?.to_bytes();
    Ok((head.status, head.headers, String::from_utf8_lossy(&body).into_owned()))
}

/// A pod that serves HTTP/1.1 and HTTP/2.
pub(super) async fn pod<F>(
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
) -> SocketAddr
where
    F: Future<Output = Response<Full<Bytes>>> + Send + 'static,
{
    connections(move |stream| {
        let answer = answer.clone();
        async move {
            let service = service_fn(move |request| {
                let answer = answer(request);
                async move { Ok::<_, Infallible>(answer.await) }
            });
            let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            let _ = server.serve_connection_with_upgrades(TokioIo::new(stream), service).await;
        }
    })
    .await
}

/// A pod that does something with each connection.
pub(super) async fn connections<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr
where
    F: Future<Output = ()> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    run(async move {
        while let Ok((stream, _)) = listener.accept().await {
            run(serve(stream));
        }
    });
    address
}

/// Answers with the request: its first line, its headers in order, and its body.
pub(super) async fn echo(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let mut lines: Vec<String> = head
        .headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
        .collect();
    lines.sort();
    lines.insert(0, format!("{} {} {:?}", head.method, head.uri, head.version));
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    lines.push(String::from_utf8_lossy(&body).into_owned());
    Response::new(Full::new(lines.join("\n").into()))
}

/// An address where nothing listens.
pub(super) async fn unreachable() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}

/// Settings with a short timeout, for pods that never answer.
pub(super) fn impatient() -> Setup {
    let settings = Settings { read_timeout: Duration::from_millis(100), ..Settings::default() };
    Setup { settings, ..Setup::default() }
}
