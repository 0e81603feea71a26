//! HTTP/2 from clients and to pods, as gRPC needs it.

use std::convert::Infallible;

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::{body::Incoming, client::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kontiki_routing::Protocol;
use tokio::net::TcpStream;

use super::world::{Setup, World, connections, echo, pod, read, run, streaming, unreachable};

async fn client(world: &World) -> http2::SendRequest<Full<Bytes>> {
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (sender, io) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    run(async move { drop(io.await) });
    sender
}

fn call() -> Request<Full<Bytes>> {
    let request = Request::post("http://shop.example/shop.Cart/Add").header("te", "trailers");
    request.header("content-type", "application/grpc").body(Full::new("message".into())).unwrap()
}

/// Answers as gRPC servers do: the outcome comes behind the body.
async fn grpc(
    request: Request<Incoming>,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    assert_eq!(request.headers()["te"], "trailers");
    assert_eq!(request.uri(), "http://shop.example/shop.Cart/Add");
    let body = request.into_body().collect().await.unwrap().to_bytes();
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", "0".parse().unwrap());
    let frames = [Ok(Frame::data(body)), Ok(Frame::trailers(trailers))];
    Ok(Response::new(StreamBody::new(futures::stream::iter(frames))))
}

#[tokio::test]
async fn grpc_calls_pass_with_their_trailers() {
    let server = connections(|stream| async move {
        let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ = server.serve_connection(TokioIo::new(stream), service_fn(grpc)).await;
    });
    let setup = Setup { protocol: Protocol::H2c, ..Setup::default() };
    let world = World::start(&[unreachable().await, server.await], setup).await;
    let mut client = client(&world).await;
    for _ in 0..4 {
        let response = client.send_request(call()).await.unwrap();
        assert_eq!(response.status(), StatusCode::OK);
        let body = response.into_body().collect().await.unwrap();
        assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
        assert_eq!(body.to_bytes(), "message");
    }
}

#[tokio::test]
async fn requests_over_http2_reach_pods_that_speak_http1() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let mut client = client(&world).await;
    let calls = (0..20).map(|_| client.send_request(call()));
    for response in futures::future::join_all(calls).await {
        let (status, _, body) = read(response.unwrap()).await.unwrap();
        assert_eq!(status, StatusCode::OK);
        assert!(body.starts_with("POST /shop.Cart/Add HTTP/1.1\n"), "{body}");
        assert!(body.contains("\nhost: shop.example\n") && !body.contains("\nte:"), "{body}");
    }
}

#[tokio::test]
async fn uploads_without_a_length_get_one_unless_they_are_grpc() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut client, io) = h2::client::handshake(stream).await.unwrap();
    run(async move { drop(io.await) });
    for (kind, expected) in [
        ("text/plain", "\ncontent-length: 5\n"),
        ("application/grpc-web+proto", "\ntransfer-encoding: chunked\n"),
    ] {
        let request = Request::put("http://shop.example/").header("content-type", kind);
        let (response, mut body) = client.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data("hello".into(), true).unwrap();
        let echoed = response.await.unwrap().into_body().data().await.unwrap().unwrap();
        let echoed = String::from_utf8_lossy(&echoed);
        assert!(echoed.contains(expected), "{echoed}");
    }
}

#[tokio::test]
async fn cookies_of_a_browser_reach_http1_pods_in_one_header() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let request = Request::get("http://shop.example/").header("cookie", "a=1").header("x", "y");
    let request = request.header("cookie", "b=2").body(Full::default()).unwrap();
    let response = client(&world).await.send_request(request).await.unwrap();
    let (_, _, body) = read(response).await.unwrap();
    assert!(body.contains("\ncookie: a=1; b=2\nhost:"), "{body}");
}

#[tokio::test]
async fn cancelled_upload_does_not_look_complete_to_the_pod() {
    let (report, mut reports) = tokio::sync::mpsc::channel(2);
    let pod = pod(move |request| {
        let report = report.clone();
        async move {
            run(async move {
                report.send("begun").await.unwrap();
                let body = request.into_body().collect().await;
                report.send(if body.is_ok() { "complete" } else { "cut off" }).await.unwrap();
            });
            std::future::pending().await
        }
    });
    let world = World::start(&[pod.await], Setup::default()).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut client, io) = h2::client::handshake(stream).await.unwrap();
    run(async move { drop(io.await) });
    for (reset, expected) in [
        (Some(h2::Reason::CANCEL), "cut off"),
        (Some(h2::Reason::NO_ERROR), "cut off"),
        (None, "complete"),
    ] {
        let (_response, mut body) = client.send_request(call().map(drop), false).unwrap();
        body.send_data("half".into(), false).unwrap();
        assert_eq!(reports.recv().await, Some("begun"));
        match reset {
            Some(reason) => body.send_reset(reason),
            None => body.send_data("rest".into(), true).unwrap(),
        }
        assert_eq!(reports.recv().await, Some(expected), "{reset:?}");
    }
}

#[tokio::test]
async fn clients_that_read_nothing_stall_no_other() {
    let server = connections(|stream| async move {
        let large = service_fn(async |_: Request<Incoming>| {
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(vec![0; 2 << 20]))))
        });
        let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let _ =
            server.max_concurrent_streams(100).serve_connection(TokioIo::new(stream), large).await;
    });
    let setup = Setup { protocol: Protocol::H2c, ..Setup::default() };
    let world = World::start(&[server.await], setup).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut stalled, io) = h2::client::handshake(stream).await.unwrap();
    run(async move { drop(io.await) });
    let mut unread = Vec::new();
    for _ in 0..110 {
        unread.push(stalled.send_request(call().map(drop), true).unwrap().0.await.unwrap());
    }
    let response = client(&world).await.send_request(call()).await.unwrap();
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes().len(), 2 << 20);
}

#[tokio::test]
async fn an_upload_to_a_busy_pod_stalls_no_other_of_its_connection() {
    let pod = pod(async |request: Request<Incoming>| {
        if request.uri().path() == "/busy" {
            std::future::pending::<()>().await;
        }
        let length = request.into_body().collect().await.unwrap().to_bytes().len();
        Response::new(Full::from(length.to_string()))
    });
    let world = World::start(&[pod.await], streaming()).await;
    let stream = TcpStream::connect(world.http).await.unwrap();
    let (mut client, io) = h2::client::handshake(stream).await.unwrap();
    run(async move { drop(io.await) });
    let mut upload = |path: &str, bytes: usize| {
        let request = Request::put(format!("http://shop.example{path}")).body(()).unwrap();
        let (response, mut body) = client.send_request(request, false).unwrap();
        body.send_data(vec![0; bytes].into(), true).unwrap();
        response
    };
    let _busy = [upload("/busy", 32 << 20), upload("/busy", 32 << 20)];
    // The second iteration ends long after the buffers of the busy pod are full.
    for _ in 0..2 {
        let mut body = upload("/", 16 << 20).await.unwrap().into_body();
        assert_eq!(body.data().await.unwrap().unwrap(), (16 << 20).to_string());
    }
}

/// Servers of gRPC close a connection after a few pings.
#[tokio::test]
async fn pods_get_no_pings() {
    use tokio::io::AsyncReadExt;
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u8 = 1;
    const PING: u8 = 6;
    let (report, mut kinds) = tokio::sync::mpsc::unbounded_channel();
    let pod = connections(move |mut stream| {
        let report = report.clone();
        async move {
            stream.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
            let mut head = [0; 9];
            while stream.read_exact(&mut head).await.is_ok() {
                let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
                stream.read_exact(&mut vec![0; length as usize]).await.unwrap();
                report.send(head[3]).unwrap();
            }
        }
    });
    let backend = crate::connection::Connector::new(Protocol::H2c);
    let connections = crate::http2::Http2::default();
    let tasks = kontiki_base::tasks::Tasks::new();
    let opening = connections.sender(pod.await, &backend, super::world::WAIT_MAX, &tasks);
    let (mut sender, _stream) = opening.await.unwrap();
    let _call = sender.send_request(call().map(|_| crate::body::RequestBody::default()));
    while kinds.recv().await != Some(HEADERS) {}
    tokio::time::pause();
    tokio::time::sleep(std::time::Duration::from_mins(10)).await;
    tokio::time::resume();
    let _next = sender.send_request(call().map(|_| crate::body::RequestBody::default()));
    loop {
        match kinds.recv().await.unwrap() {
            HEADERS => break,
            kind => assert_ne!(kind, PING),
        }
    }
}
