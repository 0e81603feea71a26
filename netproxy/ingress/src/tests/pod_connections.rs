//! HTTP/1.1 to pods, byte by byte: where messages end, and when a connection is used again.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::world::{Setup, World, connections, post, streaming};

/// Reads up to and including `end`; `None` if the connection ends before.
async fn read_until(stream: &mut TcpStream, end: &str) -> Option<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(stream.read_u8().await.ok()?.into());
    }
    Some(text)
}

/// A pod that answers each head with the same bytes, and the number of its connections.
async fn answering(response: &'static str) -> (SocketAddr, Arc<AtomicUsize>) {
    let accepted = Arc::new(AtomicUsize::new(0));
    let count = accepted.clone();
    let pod = connections(move |mut stream| {
        count.fetch_add(1, Relaxed);
        async move {
            while read_until(&mut stream, "\r\n\r\n").await.is_some() {
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        }
    });
    (pod.await, accepted)
}

/// Sends the first line of a request, its host, and what follows.
async fn begin(world: &World, method: &str, rest: &str) -> TcpStream {
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let request = format!("{method} / HTTP/1.1\r\nhost: shop.example\r\n{rest}");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn only_connections_that_ended_cleanly_are_used_again() {
    for (response, expected) in [
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", 1),
        ("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n", 1),
        ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok", 1),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\nok", 3),
        ("HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nok", 3),
        ("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nokHTTP/1.1 204 Surplus\r\n\r\n", 3),
    ] {
        let (pod, accepted) = answering(response).await;
        let world = World::start(&[pod], Setup::default()).await;
        for _ in 0..3 {
            assert_eq!(world.get("/").await.2, "ok", "{response:?}");
        }
        assert_eq!(accepted.load(Relaxed), expected, "{response:?}");
    }
}

#[tokio::test]
async fn early_response_arrives_and_ends_the_connection_to_the_pod() {
    let (pod, accepted) = answering("HTTP/1.1 401 Who\r\ncontent-length: 0\r\n\r\n").await;
    let world = World::start(&[pod], Setup::default()).await;
    let mut client = begin(&world, "POST", "content-length: 9\r\n\r\nhalf").await;
    assert_eq!(read_until(&mut client, "\r\n").await.unwrap(), "HTTP/1.1 401 Who\r\n");
    assert_eq!(world.get("/").await.0, 401);
    assert_eq!(accepted.load(Relaxed), 2, "the next request is not the rest of the body");
}

#[tokio::test]
async fn client_that_leaves_ends_the_connection_to_the_pod() {
    for response in ["", "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf"] {
        let (accepted, mut streams) = tokio::sync::mpsc::channel(1);
        let pod = connections(move |stream| {
            let accepted = accepted.clone();
            async move { accepted.send(stream).await.unwrap() }
        });
        let world = World::start(&[pod.await], Setup::default()).await;
        let mut client = begin(&world, "GET", "\r\n").await;
        let mut pod = streams.recv().await.unwrap();
        read_until(&mut pod, "\r\n\r\n").await.unwrap();
        pod.write_all(response.as_bytes()).await.unwrap();
        read_until(&mut client, &response[response.len().saturating_sub(4)..]).await.unwrap();
        drop(client);
        // Far less than the timeout for the response.
        let closed = tokio::time::timeout(Duration::from_secs(20), pod.read_u8()).await;
        assert!(closed.unwrap().is_err(), "{response:?}");
    }
}

#[tokio::test]
async fn response_to_head_has_a_length_and_no_body() {
    let (pod, accepted) = answering("HTTP/1.1 200 OK\r\ncontent-length: 7\r\n\r\n").await;
    let world = World::start(&[pod], Setup::default()).await;
    for _ in 0..2 {
        let head = read_until(&mut begin(&world, "HEAD", "\r\n").await, "\r\n\r\n").await.unwrap();
        assert!(head.contains("Content-Length: 7\r\n"), "{head}");
    }
    assert_eq!(accepted.load(Relaxed), 1);
}

#[tokio::test]
async fn bodies_larger_than_all_buffers_flow_in_both_directions_at_once() {
    const BYTES: u32 = 24 << 20;
    let pod = connections(|mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await.unwrap();
        let (from, mut to) = stream.split();
        to.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        tokio::io::copy(&mut from.take(BYTES.into()), &mut to).await.unwrap();
    });
    let world = World::start(&[pod.await], Setup::default()).await;
    let sent = "abc".repeat(BYTES as usize / 3);
    let (_, _, received) = world.send(post(sent.clone())).await;
    assert!(received == sent, "{} bytes", received.len());
}

#[tokio::test]
async fn trailers_cannot_tell_about_the_client() {
    let pod = connections(|mut stream| async move {
        read_until(&mut stream, "\r\n\r\n").await.unwrap();
        let body = read_until(&mut stream, "\r\n\r\n").await.unwrap();
        let response = format!("HTTP/1.1 200 {}\r\n\r\n", body.replace("\r\n", "|"));
        stream.write_all(response.as_bytes()).await.unwrap();
    });
    let world = World::start(&[pod.await], streaming()).await;
    let rest = "transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nx-real-ip: 1\r\nsum: 7\r\n\r\n";
    let status = read_until(&mut begin(&world, "POST", rest).await, "\r\n").await.unwrap();
    assert_eq!(status, "HTTP/1.1 200 1|a|0|sum: 7||\r\n");
}

#[tokio::test]
async fn protocols_are_switched_only_on_request_and_lose_no_bytes() {
    let agreed = "HTTP/1.1 101 OK\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\nfirst";
    let world = World::start(&[answering(agreed).await.0], Setup::default()).await;
    assert_eq!(world.get("/").await.0, 502);
    for (protocols, end) in [("websocket", "\r\n\r\nfirst"), ("websocket, h2c", " 502 ")] {
        let rest = format!("connection: upgrade\r\nupgrade: {protocols}\r\n\r\n");
        assert!(read_until(&mut begin(&world, "GET", &rest).await, end).await.is_some());
    }
}
