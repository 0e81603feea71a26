//! Clients and pods.

use std::{convert::Infallible, future::Future, net::SocketAddr};

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kontiki_base::{
    http1::send_once,
    tasks::{TaskKind, Tasks},
};
use tokio::net::{TcpListener, TcpStream};

pub(crate) type Reply = (StatusCode, HeaderMap, String);

/// Starts a pod that responds with `name`.
pub(crate) async fn named_pod(name: &'static str) -> SocketAddr {
    pod(move |_| async move { Response::new(Full::from(name)) }).await
}

pub(crate) fn get_from(host: &str, path: &str) -> Request<Full<Bytes>> {
    Request::get(path).header("host", host).body(Full::default()).unwrap()
}

pub(crate) fn get(path: &str) -> Request<Full<Bytes>> {
    get_from("shop.example", path)
}

pub(crate) fn post(body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    Request::post("/").header("host", "shop.example").body(Full::new(body.into())).unwrap()
}

pub(crate) fn run(task: impl Future<Output = ()> + Send + 'static) {
    Tasks::new().spawn_infallible(TaskKind::logged("test"), task);
}

pub(crate) async fn send(to: SocketAddr, request: Request<Full<Bytes>>) -> hyper::Result<Reply> {
    let stream = TcpStream::connect(to).await.unwrap();
    read(send_once(stream, request).await?).await
}

pub(crate) async fn read(
    response: Response<impl http_body::Body<Error = hyper::Error>>,
) -> hyper::Result<Reply> {
    let (head, body) = response.into_parts();
    let body = body.collect().await?.to_bytes();
    Ok((head.status, head.headers, String::from_utf8_lossy(&body).into_owned()))
}

/// Starts a pod that serves HTTP/1.1 and HTTP/2.
pub(crate) async fn pod<F>(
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

/// Starts a pod that calls `serve` for each TCP connection.
pub(crate) async fn connections<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr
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

/// Responds with the request's first line, its sorted headers, and its body.
pub(crate) async fn echo(request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (head, body) = request.into_parts();
    let mut lines: Vec<String> = head
        .headers
        .iter()
        .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())))
        .collect();
    lines.sort();
    lines.insert(0, format!("{} {} {:?}", head.method, head.uri, head.version));
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    lines.push(String::from_utf8_lossy(&body).into_owned());
    Response::new(Full::new(lines.join("\n").into()))
}

/// Returns an address where nothing listens.
pub(crate) async fn unreachable() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap()
}
