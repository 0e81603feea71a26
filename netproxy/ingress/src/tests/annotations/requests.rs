//! The requests that pods receive, and the requests that never reach them.

use http_body_util::BodyExt;
use kontiki_json::json;
use kontiki_testkit::Wait;
use tokio::{sync::mpsc, time::timeout};

use super::{annotate, annotated, assert_lines, header, start};
use crate::{
    access_log::Destination,
    tests::world::{WAIT_MAX, World, echo, get_from, pod, post},
};

#[tokio::test]
async fn the_class_nginx_is_served_once_it_has_our_controller() {
    let world = start(&[pod(echo).await]).await;
    world.apply(annotated("other", "/other", "")).await;
    let mut ingress = annotated("web", "/", "");
    ingress["spec"]["ingressClassName"] = json!("nginx");
    world.apply(ingress).await;
    for (controller, status) in [("k8s.io/ingress-nginx", 404), ("kontiki.dev/ingress", 200)] {
        let spec = json!({"controller": controller});
        world
            .apply(json!({"kind": "IngressClass", "metadata": {"name": "nginx"}, "spec": spec}))
            .await;
        assert_eq!(world.get("/").await.0, status);
    }
}

pub(crate) async fn path_host_and_protocol_are_changed() {
    let world = start(&[pod(echo).await]).await;
    for (path, annotations, sent, line) in [
        ("/a(/|$)(.*)", "rewrite-target=/$2", "/A/b%20%0Ac?d", "GET /b%20%0Ac?d HTTP/1.1"),
        ("/a(/|$)(.*)", "rewrite-target=/$2", "/a", "GET / HTTP/1.1"),
        ("/a", "rewrite-target=/new?x=1", "/a/b?y", "GET /new?x=1&y HTTP/1.1"),
        ("/", "rewrite-target=/", "/kept", "GET /kept HTTP/1.1"),
        ("/v[0-9]+", "use-regex=true", "/V12/x", "GET /V12/x HTTP/1.1"),
        ("/(a|b)", "rewrite-target=/; x-forwarded-prefix=/$1", "/b", "x-forwarded-prefix: /b"),
        ("/", "upstream-vhost=$service_name.$namespace:$service_port", "/", "host: web.shop:80"),
        ("/", "upstream-vhost=inner", "/", "x-forwarded-host: shop.example"),
        ("/", "connection-proxy-header=close", "/", "connection: close"),
        ("/", "backend-protocol=GRPC", "/", "GET http://shop.example/ HTTP/2.0"),
    ] {
        world.apply(annotated("web", path, annotations)).await;
        assert_lines(&world.get(sent).await.2, &[line]);
    }
}

pub(crate) async fn redirects_and_closed_ingresses_need_no_pod() {
    let world = start(&[pod(echo).await]).await;
    for (annotations, sent, status, location) in [
        ("app-root=/app", "/", 302, "http://shop.example/app"),
        ("app-root=/app", "/app", 200, ""),
        ("permanent-redirect=https://a$request_uri", "/b?c", 301, "https://a/b?c"),
        ("permanent-redirect=https://a; permanent-redirect-code=308", "/b", 308, "https://a"),
        ("permanent-redirect=https://a; temporal-redirect=https://b", "/", 302, "https://b"),
        ("temporal-redirect=https://b; temporal-redirect-code=307", "/", 307, "https://b"),
        ("rewrite-target=https://a/b", "/?c", 302, "https://a/b?c"),
        ("force-ssl-redirect=true", "/a/", 308, "https://shop.example/a/"),
        ("force-ssl-redirect=1; preserve-trailing-slash=0", "/a/", 308, "https://shop.example/a"),
        ("configuration-snippet=return 200", "/", 503, ""),
        ("proxy-buffering=on", "/", 200, ""),
    ] {
        annotate(&world, annotations).await;
        let reply = world.get(sent).await;
        assert_eq!(
            (reply.0.as_u16(), header(&reply, "location")),
            (status, location),
            "{annotations}"
        );
    }
    world.apply(annotated("web", "/old/(.*)", "use-regex=true; permanent-redirect=/new/$1")).await;
    assert_eq!(header(&world.get("/old/a").await, "location"), "/new/a");
    for (annotations, status) in [("", 308), ("ssl-redirect=false", 200)] {
        let mut ingress = annotated("web", "/", annotations);
        ingress["spec"]["tls"] = json!([{"hosts": ["shop.example"]}]);
        world.apply(ingress).await;
        assert_eq!(world.get("/").await.0, status);
    }
}

pub(crate) async fn other_names_follow_all_ingresses_of_their_host() {
    let world = start(&[pod(echo).await]).await;
    annotate(&world, "server-alias=store.example; from-to-www-redirect=true").await;
    let reply = world.send(get_from("www.shop.example", "/a?b")).await;
    let location = header(&reply, "location").replace(&format!(":{}", world.http.port()), "");
    assert_eq!((reply.0.as_u16(), &*location), (308, "http://shop.example/a?b"));

    let status = async || world.send(get_from("store.example", "/admin")).await.0;
    assert_eq!(status().await, 200);
    world.apply(annotated("admin", "/admin", "denylist-source-range=127.0.0.1")).await;
    assert_eq!(status().await, 403);
    annotate(&world, "").await;
    assert_eq!(status().await, 404);
}

#[tokio::test]
async fn large_bodies_are_refused() {
    let world = start(&[pod(echo).await]).await;
    annotate(&world, "proxy-body-size=1k").await;
    assert_eq!(world.send(post(vec![b'a'; 1024])).await.0, 200);
    assert_eq!(world.send(post(vec![b'a'; 1025])).await.0, 413);
}

pub(crate) async fn a_mirror_gets_copies() {
    let world = start(&[pod(echo).await]).await;
    let (sender, mut copies) = mpsc::channel(2);
    let mirror = pod(move |request| {
        let sender = sender.clone();
        async move {
            let copy = echo(request).await.collect().await.unwrap().to_bytes();
            sender.send(String::from_utf8_lossy(&copy).into_owned()).await.unwrap();
            http::Response::default()
        }
    })
    .await;
    for (more, line) in [("", "order"), ("mirror-host=m; mirror-request-body=off", "host: m")] {
        annotate(&world, &format!("mirror-target=http://{mirror}/copy$request_uri; {more}")).await;
        assert_lines(&world.send(post("order")).await.2, &["order"]);
        let copy = timeout(WAIT_MAX, copies.recv()).await.unwrap().unwrap();
        assert_lines(&copy, &["POST /copy/ HTTP/1.1", line]);
        assert_eq!(copy.ends_with("order"), more.is_empty());
    }
}

pub(crate) async fn an_ingress_stays_out_of_the_access_log() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let log = Destination::File(file.path().to_owned());
    let world = World::with(|options| options.access_log = Some(log)).await;
    world.service("web", &[pod(echo).await]).await;
    for value in ["false", "true"] {
        annotate(&world, &format!("enable-access-log={value}")).await;
        assert_eq!(world.get(&format!("/{value}")).await.0, 200);
    }
    let logged = || std::fs::read_to_string(file.path()).unwrap();
    let wait = Wait::new("the second request is logged", WAIT_MAX);
    while !logged().contains("/true") {
        wait.again(logged()).await.unwrap();
    }
    assert!(!logged().contains("/false"));
}

pub(crate) async fn a_buffered_body_reaches_the_pod_with_its_length() {
    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::{BodyExt, Full, StreamBody};
    let folder = tempfile::tempdir().unwrap();
    let world =
        World::with(|options| options.spool_dir = Some(folder.path().join("uploads"))).await;
    let measuring = pod(async |request| {
        let length = request.headers().get("content-length").cloned();
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let is_intact =
            body.iter().enumerate().all(|(at, byte)| usize::from(*byte) == at / 1000 % 256);
        Response::new(Full::from(format!("{length:?} {} {is_intact}", body.len())))
    });
    let measuring = measuring.await;
    world.service("web", &[measuring]).await;
    let send = async |proxy: std::net::SocketAddr, parts: usize| {
        let part = |at: usize| {
            Ok::<_, std::io::Error>(http_body::Frame::data(Bytes::from(vec![at as u8; 1000])))
        };
        let body = StreamBody::new(futures::stream::iter((0..parts).map(part)));
        let request = Request::put("/").header("host", "shop.example").body(body).unwrap();
        let stream = tokio::net::TcpStream::connect(proxy).await.unwrap();
        let response = kontiki_base::http1::send_once(stream, request).await.unwrap();
        crate::tests::world::read(response).await.unwrap()
    };
    let upload = |parts| send(world.http, parts);
    annotate(&world, "proxy-request-buffering=off").await;
    assert_eq!(upload(2).await.2, "None 2000 true");
    annotate(&world, "").await;
    // The proxy must not need the path.
    let moved = folder.path().join("moved");
    std::fs::rename(folder.path().join("uploads"), &moved).unwrap();
    assert_eq!(upload(2).await.2, "Some(\"2000\") 2000 true");
    assert_eq!(upload(3000).await.2, "Some(\"3000000\") 3000000 true");
    // `remove_dir` fails unless the folder is empty, so this also checks that no spool file is
    // left.
    std::fs::remove_dir(moved).unwrap();

    let world = World::with(|options| options.spool_dir = None).await;
    world.service("web", &[measuring]).await;
    annotate(&world, "").await;
    assert_eq!(send(world.http, 70).await.0, 503);
}
