//! HTTP/1.1 clients, and pods and clients that misbehave.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use expect_test::expect;
use http::{Response, StatusCode};
use http_body_util::Full;
use kontiki_routing::{
    Match, Rule,
    action::{Action, Destination},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::world::{Setup, World, connections, echo, get, impatient, pod, post, send, unreachable};

/// The answer to bytes that are no proper request.
async fn raw(world: &World, request: &str) -> String {
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).lines().next().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn pod_gets_the_request_and_the_address_of_the_client() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let (status, headers, body) = world.send(post("hello")).await;
    assert_eq!(status, StatusCode::OK);
    assert!(!headers.contains_key("transfer-encoding"), "{headers:?}");
    let id = body.lines().find_map(|line| line.strip_prefix("x-request-id: ")).unwrap();
    assert_eq!(hex::decode(id).unwrap().len(), 16);
    let body = body.replace(id, "ID").replace(&world.http.port().to_string(), "PORT");
    expect![[r#"
        POST / HTTP/1.1
        content-length: 5
        host: shop.example
        x-forwarded-for: 127.0.0.1
        x-forwarded-host: shop.example
        x-forwarded-port: PORT
        x-forwarded-proto: http
        x-forwarded-scheme: http
        x-real-ip: 127.0.0.1
        x-request-id: ID
        x-scheme: http
        hello"#]]
    .assert_eq(&body);
}

#[tokio::test]
async fn requests_that_nginx_takes_are_passed() {
    let pod = connections(|mut stream| async move {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        assert!(!head.contains(&b'%'), "{}", head.escape_ascii());
        stream.write_all(b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n").await.unwrap();
    });
    let world = World::start(&[pod.await], Setup::default()).await;
    for (target, headers, status) in
        [("/a<b>?q=\"c\"", 0, "204"), ("/", 200, "204"), ("/", 300, "431")]
    {
        let headers = "a: b\r\n".repeat(headers);
        let request = format!(
            "GET {target} HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n{headers}\r\n"
        );
        assert_eq!(raw(&world, &request).await.split(' ').nth(1), Some(status), "{target}");
    }
}

#[tokio::test]
async fn refused_upload_can_be_finished_before_its_response_is_read() {
    let world = World::start(&[], Setup::default()).await;
    let body = "x".repeat(16 << 20);
    let request =
        format!("POST / HTTP/1.1\r\nhost: other\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    assert_eq!(raw(&world, &request).await, "HTTP/1.1 404 Not Found");
}

#[tokio::test]
async fn unreachable_pods_are_left_out_for_requests_of_any_method() {
    let pods = [unreachable().await, unreachable().await, pod(echo).await];
    let world = World::start(&pods, Setup::default()).await;
    for _ in 0..6 {
        assert_eq!(world.send(post("once")).await.0, StatusCode::OK);
    }
    let world = World::start(&pods[..2], Setup::default()).await;
    let (status, _, text) = world.get("/").await;
    assert_eq!(
        (status.as_u16(), &*text),
        (502, "502 Bad Gateway: no pod of the Service can be reached\n")
    );
    let world = World::start(&[], Setup::default()).await;
    assert_eq!(world.get("/").await.0, StatusCode::SERVICE_UNAVAILABLE);
}

#[tokio::test]
async fn only_requests_that_read_are_sent_again_when_a_pod_closes_the_connection() {
    let seen = Arc::new(AtomicUsize::new(0));
    let count = seen.clone();
    let closing = connections(move |mut stream| {
        let count = count.clone();
        async move {
            let _ = stream.read(&mut [0; 4096]).await;
            count.fetch_add(1, Relaxed);
        }
    });
    let pods = [closing.await, pod(echo).await];
    let world = World::start(&pods, Setup::default()).await;
    for _ in 0..4 {
        assert_eq!(world.get("/").await.0, StatusCode::OK);
    }
    seen.store(0, Relaxed);
    let mut failed = 0;
    for _ in 0..4 {
        failed += usize::from(world.send(post("pay")).await.0 == StatusCode::BAD_GATEWAY);
    }
    assert_eq!((failed, seen.load(Relaxed)), (2, 2), "each was sent to one pod only");
}

#[tokio::test]
async fn slow_and_broken_pods_get_an_answer_that_says_so() {
    let silent = connections(|stream| async move {
        let _open = stream;
        std::future::pending::<()>().await;
    });
    let world = World::start(&[silent.await], impatient()).await;
    assert_eq!(world.get("/").await.0, StatusCode::GATEWAY_TIMEOUT);

    let garbage = connections(|mut stream| async move {
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(b"220 smtp.example ready\r\n").await;
    });
    let world = World::start(&[garbage.await], Setup::default()).await;
    assert_eq!(world.get("/").await.0, StatusCode::BAD_GATEWAY);

    let stuck = connections(|mut stream| async move {
        let _ = stream.read(&mut [0; 4096]).await;
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf").await;
        std::future::pending::<()>().await;
    });
    let world = World::start(&[stuck.await], impatient()).await;
    let cut = send(world.http, get("/")).await;
    assert!(cut.is_err(), "half a body is no success: {cut:?}");
}

#[tokio::test]
async fn bodies_have_the_limit_of_their_ingress() {
    let mut setup = Setup::default();
    setup.settings.body_max = Some(10);
    let world = World::start(&[pod(echo).await], setup).await;
    assert_eq!(world.send(post("0123456789")).await.0, StatusCode::OK);
    assert_eq!(world.send(post("0123456789x")).await.0, StatusCode::PAYLOAD_TOO_LARGE);
    let chunked = "POST / HTTP/1.1\r\nhost: shop.example\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n";
    let answer = raw(&world, &format!("{chunked}5\r\nabcde\r\n0\r\n\r\n")).await;
    assert_eq!(answer, "HTTP/1.1 200 OK");
    let answer = raw(&world, &format!("{chunked}b\r\n0123456789x\r\n0\r\n\r\n")).await;
    assert_eq!(answer, "HTTP/1.1 413 Payload Too Large");
}

#[tokio::test]
async fn upload_may_take_longer_than_the_timeout_for_the_response() {
    let world = World::start(&[pod(echo).await], impatient()).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let head =
        "POST / HTTP/1.1\r\nhost: shop.example\r\ncontent-length: 6\r\nconnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(40)).await;
        stream.write_all(b"x").await.unwrap();
    }
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 OK") && answer.ends_with("xxxxxx"), "{answer}");
}

#[tokio::test]
async fn invalid_requests_are_refused_and_reach_no_pod() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let host = "host: shop.example\r\nconnection: close\r\n";
    for (request, expected) in [
        ("GET / HTTP/1.1\r\nconnection: close\r\n\r\n".to_owned(), "400 Bad Request"),
        (format!("GET / HTTP/1.1\r\n{host}host: b\r\n\r\n"), "400 Bad Request"),
        (format!("GET / HTTP/1.1\r\n{host}a b: c\r\n\r\n"), "400 Bad Request"),
        (
            format!("POST / HTTP/1.1\r\n{host}content-length: 1\r\ncontent-length: 2\r\n\r\nab"),
            "400 Bad Request",
        ),
        (format!("POST / HTTP/1.1\r\n{host}transfer-encoding: gzip\r\n\r\n"), "400 Bad Request"),
        (format!("CONNECT shop.example:80 HTTP/1.1\r\n{host}\r\n"), "405 Method Not Allowed"),
        (
            format!("GET / HTTP/1.1\r\n{host}a: {}\r\n\r\n", "x".repeat(100_000)),
            "431 Request Header Fields Too Large",
        ),
        (
            "GET / HTTP/1.1\r\nhost: other.example\r\nconnection: close\r\n\r\n".to_owned(),
            "404 Not Found",
        ),
    ] {
        let start: String = request.chars().take(80).collect();
        assert_eq!(raw(&world, &request).await, format!("HTTP/1.1 {expected}"), "{start:?}");
    }
}

#[tokio::test]
async fn length_of_a_body_cannot_be_read_in_two_ways() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let request = "POST / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\ncontent-length: 99\r\n\
        transfer-encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.contains("\ncontent-length: 3\n"), "{answer}");
    assert!(
        !answer.contains("content-length: 99")
            && !answer.contains("\ntransfer-encoding: chunked\n"),
        "{answer}"
    );
}

#[tokio::test]
async fn websocket_passes_in_both_directions() {
    let pod = pod(|mut request| async move {
        assert_eq!(request.headers()["upgrade"], "websocket");
        let upgrade = hyper::upgrade::on(&mut request);
        super::world::run(async move {
            let mut stream = hyper_util::rt::TokioIo::new(upgrade.await.unwrap());
            let mut buffer = [0; 5];
            stream.read_exact(&mut buffer).await.unwrap();
            buffer.reverse();
            stream.write_all(&buffer).await.unwrap();
        });
        let response = Response::builder().status(101).header("connection", "upgrade");
        response.header("upgrade", "websocket").body(Full::default()).unwrap()
    });
    let world = World::start(&[pod.await], Setup::default()).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    let request = "GET /ws HTTP/1.1\r\nhost: shop.example\r\nconnection: keep-alive, Upgrade\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap();
    assert!(head.starts_with("HTTP/1.1 101 ") && head.contains("Upgrade: websocket"), "{head}");
    stream.write_all(b"hello").await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert_eq!(answer, "olleh");
}

#[tokio::test]
async fn refused_upgrade_is_a_normal_response() {
    let world = World::start(&[pod(echo).await], Setup::default()).await;
    for protocol in ["websocket", "h2c"] {
        let request = format!(
            "GET / HTTP/1.1\r\nhost: shop.example\r\nconnection: upgrade, close\r\nupgrade: {protocol}\r\n\r\n"
        );
        assert_eq!(raw(&world, &request).await, "HTTP/1.1 200 OK");
    }
}

#[tokio::test]
async fn http_is_redirected_where_the_ingress_has_tls() {
    let setup = Setup { redirect: true, ..Setup::default() };
    let world = World::start(&[pod(echo).await], setup).await;
    let (status, headers, _) = world.get("/cart?id=1").await;
    assert_eq!(status, StatusCode::PERMANENT_REDIRECT);
    assert_eq!(headers["location"], "https://shop.example/cart?id=1");
}

#[tokio::test]
async fn closed_ingress_reaches_no_pod() {
    let world = World::new().await;
    let to = Destination::Backend(world.service("web", &[pod(echo).await]).await);
    let action = Action { closed: true, ..Action::forward(to) };
    world.serve(vec![Rule { matches: vec![Match::default()], action }]).await;
    let (status, _, body) = world.get("/").await;
    assert!(
        status == StatusCode::SERVICE_UNAVAILABLE && body.contains("restricts access"),
        "{body}"
    );
}

#[tokio::test]
async fn names_of_headers_keep_their_case() {
    let pod = connections(|mut stream| async move {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let names = "HTTP/1.1 200 OK\r\nX-API-Version: 2\r\netag: a\r\nSet-Cookie: b\r\n\r\n";
        stream.write_all(&[names.as_bytes(), &head].concat()).await.unwrap();
    });
    let world = World::start(&[pod.await], Setup::default()).await;
    let mut stream = TcpStream::connect(world.http).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for part in
        ["GET / HTTP/1.0\r\nhost: shop.example\r\nSOAPAc", "tion: a:", "b\r\nlower: c\r\n\r\n"]
    {
        stream.write_all(part.as_bytes()).await.unwrap();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let mut both = String::new();
    stream.read_to_string(&mut both).await.unwrap();
    for line in [
        "X-API-Version: 2",
        "etag: a",
        "Set-Cookie: b",
        "SOAPAction: a:b",
        "lower: c",
        "X-Real-IP: 127.0.0.1",
    ] {
        assert!(both.lines().any(|actual| actual == line), "{line} is not in:\n{both}");
    }
}
