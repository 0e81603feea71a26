//! Trailers of requests, which some pods read as headers.

use http::{HeaderName, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;

const REQUEST: &str = "POST / HTTP/1.1\r\nhost: shop.example\r\nconnection: close\r\n\
    transfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\n\
    x-real-ip: 1\r\nx-role: admin\r\nx_role: admin\r\nsum: 7\r\n\r\n";

#[tokio::test]
async fn trailers_bypass_neither_filters_nor_the_authentication_service() {
    let world = shop(&[]).await;
    let listing = pod(async |request: Request<Incoming>| {
        let body = request.into_body().collect().await.unwrap();
        let trailers = body.trailers().cloned().unwrap_or_default();
        let mut names: Vec<&str> = trailers.keys().map(HeaderName::as_str).collect();
        names.sort_unstable();
        Response::new(Full::from(format!("[{}]", names.join(" "))))
    });
    world.service("web", &[listing.await]).await;
    world.service("auth", &[pod(echo).await]).await;
    for protocol in ["HTTP", "GRPC"] {
        for (annotation, expected) in [
            (("proxy-body-size", "1m"), "[sum x-role x_role]"),
            (("configuration-snippet", "proxy_set_header X-Role guest;"), "[sum]"),
            (("auth-url", "http://auth.shop.svc/"), "[]"),
        ] {
            let streams = ("proxy-request-buffering", "off");
            annotate(&world, &[("backend-protocol", protocol), streams, annotation]).await;
            let mut stream = TcpStream::connect(world.http).await.unwrap();
            stream.write_all(REQUEST.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            assert!(response.contains(expected), "{protocol} {annotation:?}: {response}");
        }
    }
}
