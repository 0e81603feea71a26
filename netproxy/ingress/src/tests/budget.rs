//! Tests that the memory budget drops the connections of clients that hold resources without making
//! progress.

use std::{net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use kontiki_base::{http1::send_once, tls::insecure};
use kontiki_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    sync::Semaphore,
};
use tokio_rustls::TlsConnector;

use super::world::{World, get, ingress, pod, read, run};

/// A budget with 56 places for clients.
const MEMORY: u64 = 6 << 20;

async fn connect(from: u8, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, from], 0).into()).unwrap();
    socket.connect(to).await.unwrap()
}

async fn fresh_request(world: &World) -> String {
    let connector = TlsConnector::from(Arc::new(insecure::client_config().unwrap()));
    let name = "shop.example".try_into().unwrap();
    let stream = connector.connect(name, connect(1, world.https).await).await.unwrap();
    read(send_once(stream, get("/")).await.unwrap()).await.unwrap().2
}

#[tokio::test]
async fn a_greedy_client_loses_its_own_connections_and_keeps_no_other_out() {
    let world = World::with(|options| options.memory = Some(MEMORY)).await;
    let arrived = Arc::new(Semaphore::new(0));
    let released = Arc::new(Semaphore::new(0));
    let signals = (arrived.clone(), released.clone());
    let pod = pod(move |request| {
        let (arrived, released) = signals.clone();
        async move {
            if request.uri().path() == "/wait" {
                arrived.add_permits(1);
                drop(released.acquire().await);
            }
            Response::new(Full::from("served"))
        }
    });
    world.service("web", &[pod.await]).await;
    world.apply(ingress("web", "shop.example", "/", "web")).await;
    let waiting = send_once(connect(3, world.http).await, get("/wait"));
    let flooding = async {
        drop(arrived.acquire().await);
        let request = "GET /wait HTTP/1.1\r\nhost: shop.example\r\n\r\n";
        let mut held = Vec::new();
        for (port, sent) in [(world.https, ""), (world.http, "GET / HT"), (world.http, request)] {
            for _ in 0..100 {
                let mut stream = connect(2, port).await;
                stream.write_all(sent.as_bytes()).await.unwrap();
                held.push(stream);
            }
            assert_eq!(fresh_request(&world).await, "served");
        }
        // The oldest connections are reset long before any timeout.
        for stream in &mut held[..240] {
            assert!(stream.read(&mut [0]).await.is_err());
        }
        released.add_permits(1);
    };
    let (response, ()) = tokio::join!(waiting, flooding);
    assert_eq!(read(response.unwrap()).await.unwrap().2, "served");
}

async fn http2_client(world: &World, window: u32) -> h2::client::SendRequest<Bytes> {
    let stream = connect(2, world.http).await;
    let mut builder = h2::client::Builder::new();
    let (client, connection) = builder.initial_window_size(window).handshake(stream).await.unwrap();
    run(async move { drop(connection.await) });
    client
}

#[tokio::test]
async fn tiny_frames_count_only_while_they_wait() {
    let world = World::with(|options| options.memory = Some(MEMORY)).await;
    let received = Arc::new(Semaphore::new(0));
    let counter = received.clone();
    let reading = pod(move |mut request| {
        let counter = counter.clone();
        async move {
            while let Some(frame) = request.frame().await {
                counter.add_permits(frame.unwrap().into_data().unwrap().len());
            }
            Response::new(Full::default())
        }
    });
    world.service("web", &[reading.await]).await;
    let mut streaming = ingress("web", "shop.example", "/", "web");
    streaming["metadata"]["annotations"] = json!({"kontiki.dev/proxy-request-buffering": "off"});
    world.apply(streaming).await;
    let silent = pod(|_| std::future::pending()).await;
    let mut guarded = ingress("guarded", "shop.example", "/guarded", "web");
    guarded["metadata"]["annotations"] =
        json!({"kontiki.dev/auth-url": format!("http://{silent}/")});
    world.apply(guarded).await;
    let mut client = http2_client(&world, 1 << 16).await;
    let mut upload = |path: &str| {
        let request = Request::put(format!("http://shop.example{path}")).body(()).unwrap();
        client.send_request(request, false).unwrap()
    };

    let (response, mut body) = upload("/");
    for _ in 0..20 {
        (0..1_000).for_each(|_| body.send_data("x".into(), false).unwrap());
        received.acquire_many(1_000).await.unwrap().forget();
    }
    body.send_data("x".into(), true).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);

    let (response, mut body) = upload("/guarded");
    (0..20_000).for_each(|_| body.send_data("x".into(), false).unwrap());
    assert!(response.await.unwrap_err().is_io());
}

#[tokio::test]
async fn downloads_count_although_their_client_reads_nothing() {
    let world = World::with(|options| options.memory = Some(MEMORY)).await;
    let large = pod(async |_| Response::new(Full::from(vec![0; 1 << 20])));
    world.service("web", &[large.await]).await;
    world.apply(ingress("web", "shop.example", "/", "web")).await;
    let mut client = http2_client(&world, 0).await;
    let mut unread = Vec::new();
    let request = Request::get("http://shop.example/").body(()).unwrap();
    while let Ok((response, _)) = client.send_request(request.clone(), true)
        && let Ok(response) = response.await
    {
        unread.push(response);
    }
    // Each request takes four places. The response head of the request that exceeds the budget may
    // still arrive.
    assert!((13..=14).contains(&unread.len()), "{}", unread.len());
}
