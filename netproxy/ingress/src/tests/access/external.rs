//! An authentication service.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;

use super::*;
use crate::tests::world::post;

const URL: (&str, &str) = ("auth-url", "http://auth.shop.svc.cluster.local/check?for=$host");

/// Starts the Service `auth`, which responds with the status and cookie from the headers `want` and
/// `want-cookie`. Returns its request log.
async fn service(world: &World) -> Arc<Mutex<Vec<String>>> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let log = seen.clone();
    let address = pod(move |request: Request<Incoming>| {
        let log = log.clone();
        async move {
            let sent = |name: &str| {
                request.headers().get(name).map_or("", |value| value.to_str().unwrap())
            };
            let response = Response::builder()
                .status(sent("want").parse::<u16>().unwrap_or(200))
                .header("set-cookie", sent("want-cookie"))
                .header("www-authenticate", "Bearer")
                .header("x-user", "alice");
            let echoed = echo(request).await.into_body().collect().await.unwrap().to_bytes();
            log.lock().push(String::from_utf8_lossy(&echoed).into_owned());
            response.body(Full::new(Bytes::from_static(b"internal text"))).unwrap()
        }
    });
    world.service("auth", &[address.await]).await;
    seen
}

#[tokio::test]
async fn the_status_of_the_service_decides() {
    let world = shop(&[URL]).await;
    assert_eq!(status(&world, &[]).await, 500);
    service(&world).await;
    for (want, expected) in [("202", 200), ("401", 401), ("403", 403), ("302", 500), ("404", 500)] {
        let (code, headers, body) = ask(&world, "/", &[("want", want)]).await;
        assert_eq!(code, expected, "{body}");
        assert_eq!(headers.contains_key("www-authenticate"), code == 401);
        assert!(!body.contains("internal text") && !body.contains("alice"), "{body}");
    }
    world.service("auth", &[]).await;
    assert_eq!(status(&world, &[]).await, 500);
}

pub(crate) async fn the_service_gets_the_head_and_the_pod_the_body() {
    let world = shop(&[URL]).await;
    let seen = service(&world).await;
    let mut order = post("an order");
    order.headers_mut().insert("x-request-id", 7.into());
    assert_lines(&world.send(order).await.2, &["an order"]);
    let expected = "GET /check?for=shop.example HTTP/1.1\nhost: auth.shop.svc.cluster.local\n\
        x-auth-request-redirect: /\nx-forwarded-for: 127.0.0.1\nx-kontiki-hops: 1\n\
        x-original-method: POST\nx-original-uri: /\nx-original-url: http://shop.example/\n\
        x-real-ip: 127.0.0.1\nx-request-id: 7\nx-scheme: http\nx-sent-from: nginx-ingress-controller\n";
    assert_eq!(seen.lock()[0], expected);

    let method = ("auth-method", "POST");
    let redirect = ("auth-request-redirect", "/welcome");
    annotate(&world, &[URL, method, redirect, ("auth-proxy-set-headers", "shop/more")]).await;
    assert_eq!(status(&world, &[]).await, 503);
    let map =
        |data: Value| json!({"kind": "ConfigMap", "metadata": {"name": "more"}, "data": data});
    world.apply(map(json!({"X-Forwarded-Host": "$http_host", "Want": ""}))).await;
    assert_eq!(status(&world, &[("cookie", "a=b"), ("want", "403")]).await, 200);
    assert_lines(
        &seen.lock()[1],
        &[
            "POST /check?for=shop.example HTTP/1.1",
            "cookie: a=b",
            "x-auth-request-redirect: /welcome",
            "x-forwarded-host: shop.example",
        ],
    );
    for invalid in [json!({"Content-Length": "1"}), json!({"A": "b\r\nc: d"})] {
        world.apply(map(invalid)).await;
        assert_eq!(status(&world, &[]).await, 503);
    }
}

pub(crate) async fn only_the_service_tells_the_pod_who_the_user_is() {
    let passed = ("auth-response-headers", "X-User, X-Role");
    let world =
        shop(&[URL, passed, ("satisfy", "any"), ("allowlist-source-range", "192.0.2.1")]).await;
    service(&world).await;
    for (client, is_asked) in [("192.0.2.1", false), ("192.0.2.2", true)] {
        let sent =
            [from(client), ("x_user", "admin"), ("x-role", "admin"), ("connection", "x-user")];
        let (code, _, echoed) = ask(&world, "/", &sent).await;
        assert!(code == 200 && !echoed.contains("admin"), "{echoed}");
        assert_eq!(echoed.contains("x-user: alice"), is_asked, "{echoed}");
    }
}

pub(crate) async fn clients_are_sent_to_sign_in() {
    let world = shop(&[]).await;
    service(&world).await;
    for (page, parameter, expected) in [
        ("https://$host/in", "", "https://shop.example/in?rd=http://shop.example%2Fa%3Fb"),
        ("/in?c=d", "next", "/in?c=d&next=http://shop.example%2Fa%3Fb"),
        ("/in?rd=$escaped_request_uri", "", "/in?rd=%2Fa%3Fb"),
    ] {
        annotate(&world, &[URL, ("auth-signin", page), ("auth-signin-redirect-param", parameter)])
            .await;
        let (code, headers, _) =
            ask(&world, "/a?b", &[("want", "401"), ("want-cookie", "a=b")]).await;
        assert_eq!(code, 302);
        assert_eq!([&headers["location"], &headers["set-cookie"]], [expected, "a=b"]);
    }
    assert_eq!(status(&world, &[("want", "403")]).await, 403);
}

pub(crate) async fn cookies_come_with_errors_only_if_wanted() {
    let world = shop(&[URL]).await;
    service(&world).await;
    let has_cookie =
        async || ask(&world, "/", &[("want-cookie", "a=b")]).await.1.contains_key("set-cookie");
    assert!(has_cookie().await);
    world.service("web", &[]).await;
    assert!(!has_cookie().await);
    annotate(&world, &[URL, ("auth-always-set-cookie", "true")]).await;
    assert!(has_cookie().await);
}

pub(crate) async fn answers_are_kept_by_key_status_and_route() {
    let cached = [URL, ("auth-cache-key", "$http_want"), ("auth-cache-duration", "200 403 1h")];
    let world = shop(&cached).await;
    world.apply(annotated(ingress("other", "shop.example", "/other", "web"), &cached)).await;
    let seen = service(&world).await;
    for (path, want, asked) in
        [("/", "200", 1), ("/", "403", 1), ("/", "401", 2), ("/other", "200", 1)]
    {
        for _ in 0..2 {
            assert_eq!(ask(&world, path, &[("want", want)]).await.0.as_str(), want);
        }
        assert_eq!(std::mem::take(&mut *seen.lock()).len(), asked, "{path} {want}");
    }
}

#[tokio::test]
async fn a_service_behind_the_proxy_sees_the_client() {
    let world = shop(&[]).await;
    let seen = service(&world).await;
    let by_port = format!("http://{}/oauth2/auth", world.http);
    for (url, host) in [("https://$host/oauth2/auth", "shop.example"), (&by_port, "")] {
        annotate(&world, &[("auth-url", url)]).await;
        // The first URL leads back to its own rule, and the second to none.
        assert_eq!(status(&world, &[]).await, 500);
        let (_, _, body) = ask(&world, "/", &[("content-type", "application/grpc")]).await;
        assert!(!body.contains("x-real-ip"), "{body}");

        world.apply(ingress("auth", host, "/oauth2", "auth")).await;
        assert_eq!(status(&world, &[("want", "401")]).await, 401);
        assert_eq!(status(&world, &[from("192.0.2.1")]).await, 200);
        assert_lines(&seen.lock().pop().unwrap(), &["x-real-ip: 192.0.2.1"]);
    }
}

#[tokio::test]
async fn the_site_of_a_wildcard_does_not_stand_in_for_a_missing_service() {
    let world = shop(&[]).await;
    world.delete("Ingress", "shop", "shop").await;
    let guarded = ingress("app", "shop.example", "/app", "web");
    world.apply(annotated(guarded, &[("auth-url", "http://$host/oauth2/auth")])).await;
    for host in ["*.example", ""] {
        world.apply(ingress("others", host, "/", "web")).await;
        assert_eq!(ask(&world, "/app", &[]).await.0, 500);
    }
    world.apply(ingress("login", "shop.example", "/oauth2", "web")).await;
    assert_eq!(ask(&world, "/app", &[]).await.0, 200);
}

#[tokio::test]
async fn the_pod_gets_no_header_that_is_hidden_from_the_service() {
    let world = shop(&[]).await;
    let seen = service(&world).await;
    let sent = [("x_tenant", "forged"), ("x.tenant", "forged"), ("content-type", "text/xml")];
    assert_lines(&ask(&world, "/", &sent).await.2, &["x_tenant: forged", "x.tenant: forged"]);

    annotate(&world, &[URL, ("configuration-snippet", "proxy_set_header X_Own 1;")]).await;
    let (_, _, of_pod) = ask(&world, "/", &sent).await;
    assert_lines(&of_pod, &["x_own: 1"]);
    let of_service = seen.lock().pop().unwrap();
    for echoed in [of_pod, of_service] {
        assert_lines(&echoed, &["content-type: text/xml"]);
        assert!(!echoed.contains("forged"), "{echoed}");
    }
}

#[tokio::test]
async fn no_variable_gives_the_pod_a_header_that_is_hidden_from_the_service() {
    // Unlike `shop`, this world does not trust the client as a proxy.
    let world = World::new().await;
    world.service("web", &[pod(echo).await]).await;
    service(&world).await;
    let snippet = "proxy_set_header X-Copy a$http_x_tenant$http_x_forwarded_tenant;";
    annotate(&world, &[URL, ("configuration-snippet", snippet)]).await;
    let sent =
        [("x-tenant", "forged"), ("connection", "x-tenant"), ("x-forwarded-tenant", "forged")];
    let (_, _, of_pod) = ask(&world, "/", &sent).await;
    assert_lines(&of_pod, &["x-copy: a"]);
    assert!(!of_pod.contains("forged"), "{of_pod}");
}
