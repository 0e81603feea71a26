//! Access rules whose paths overlap.

use super::*;

const UNTYPED: &str = "ImplementationSpecific";
const OFFICE: [(&str, &str); 1] = [("allowlist-source-range", "192.0.2.1")];

/// Returns the statuses of four requests: anonymous, from the office address, with Alice's
/// password, and with both.
async fn statuses(world: &World, path: &str) -> Vec<u16> {
    let office = from("192.0.2.1");
    let mut seen = Vec::new();
    for headers in [&[][..], &[office], &[ALICE], &[ALICE, office]] {
        seen.push(ask(world, path, headers).await.0.as_u16());
    }
    seen
}

#[tokio::test]
async fn a_widened_guard_adds_to_the_guard_that_it_displaces() {
    let world = shop(&PASSWORD).await;
    world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
    world.apply(rule("api", UNTYPED, "/api", &[("limit-rps", "100")])).await;
    assert_eq!(statuses(&world, "/apikeys").await, [401, 401, 200, 200]);
    world.apply(rule("api", UNTYPED, "/api", &[OFFICE[0], ("satisfy", "any")])).await;
    assert_eq!(statuses(&world, "/api/keys").await, [403, 200, 403, 200]);
    assert_eq!(statuses(&world, "/apikeys").await, [403, 401, 403, 200]);
    let seen = ask(&world, "/apikeys", &[ALICE, from("192.0.2.1")]).await.2;
    assert!(!seen.contains("authorization"), "{seen}");

    for (snippet, expected) in [("return 410;", 410), ("unknown;", 503)] {
        annotate(&world, &[("configuration-snippet", snippet)]).await;
        assert_eq!(statuses(&world, "/apikeys").await, [expected; 4]);
    }
    world.apply(annotated(ingress("shop", "*.example", "/", "web"), &PASSWORD)).await;
    assert_eq!(statuses(&world, "/apikeys").await, [403, 401, 403, 200]);
}

#[tokio::test]
async fn a_client_cannot_send_the_headers_of_a_displaced_service() {
    let service = [("auth-url", "http://web.shop.svc/"), ("auth-response-headers", "X-User")];
    let world = shop(&service).await;
    world.apply(rule("api", UNTYPED, "/api", &OFFICE)).await;
    let (status, _, seen) = ask(&world, "/apikeys", &[from("192.0.2.1"), ("x-user", "root")]).await;
    assert!(status == 200 && !seen.contains("root"), "{seen}");
}

#[tokio::test]
async fn a_displaced_service_cannot_name_the_user() {
    let asks = |url| [("auth-url", url), ("auth-response-headers", "X-User")];
    let world = shop(&asks("http://login.shop.svc/root")).await;
    let login = pod(async |request: http::Request<hyper::body::Incoming>| {
        let response = http::Response::builder().header("x-user", &request.uri().path()[1..]);
        response.body(http_body_util::Full::default()).unwrap()
    });
    world.service("login", &[login.await]).await;
    world.apply(rule("admin", UNTYPED, "/admin", &asks("http://login.shop.svc/own"))).await;
    let seen = ask(&world, "/admin;x/users", &[]).await.2;
    assert!(seen.contains("x-user: own") && !seen.contains("root"), "{seen}");
}

#[tokio::test]
async fn a_guard_is_widened_where_another_namespace_has_the_enclosing_path() {
    let world = shop(&[]).await;
    for (name, path) in [("all", "/"), ("admin", "/admin")] {
        let mut younger = rule(name, UNTYPED, path, &OFFICE);
        younger["metadata"]["namespace"] = json!("younger");
        world.apply(younger).await;
    }
    assert_eq!(ask(&world, "/", &[]).await.0, 200);
    assert_eq!(ask(&world, "/admin.json", &[]).await.0, 403);
}

#[tokio::test]
async fn no_younger_spelling_of_a_path_opens_its_guard() {
    let world = shop(&[]).await;
    world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
    let spellings = [(UNTYPED, "/a"), (UNTYPED, "/a/"), ("Prefix", "/a"), ("Prefix", "/a/")];
    for older in spellings {
        world.apply(rule("older", older.0, older.1, &PASSWORD)).await;
        for younger in spellings {
            world.apply(rule("younger", younger.0, younger.1, &OFFICE)).await;
            for path in ["/a", "/a/", "/a/b"] {
                let seen = statuses(&world, path).await;
                assert_eq!([seen[1], seen[3]], [401, 200], "{older:?} {younger:?} {path}");
            }
        }
    }
}

#[tokio::test]
async fn a_line_feed_does_not_get_past_the_end_of_an_expression() {
    let world = shop(&[("server-snippet", "location ~ ^/metrics$ { deny all; }")]).await;
    for path in ["/metrics%0A", "/a/../metrics%0a?b"] {
        assert_eq!(ask(&world, path, &[]).await.0, 400, "{path}");
    }
}

#[tokio::test]
async fn a_line_feed_does_not_lead_to_an_open_expression() {
    let world = shop(&OFFICE).await;
    world.apply(rule("styles", UNTYPED, "/.*css$", &[("use-regex", "true")])).await;
    for (path, expected) in [("/a.css", 200), ("/admin%0A.css", 400), ("/admin%0A.js", 403)] {
        assert_eq!(ask(&world, path, &[]).await.0, expected, "{path}");
    }
}

#[tokio::test]
async fn a_restriction_takes_no_path_from_another_namespace() {
    let world = shop(&[]).await;
    for (older, kind, younger) in
        [("/a", UNTYPED, "/a/"), ("/a/", UNTYPED, "/a"), ("/a", "Prefix", "/a")]
    {
        world.apply(rule("open", UNTYPED, older, &[])).await;
        let mut restricted = rule("restricted", kind, younger, &OFFICE);
        restricted["metadata"]["namespace"] = json!("younger");
        world.apply(restricted).await;
        // Only the older namespace has pods, so 200 comes from there.
        for path in ["/a", "/a/b"] {
            assert_eq!(statuses(&world, path).await, [200; 4], "{older} {younger} {path}");
        }
    }
}

#[tokio::test]
async fn the_guard_that_nginx_would_choose_adds_to_that_of_the_rule() {
    let regex = ("use-regex", "true");
    let world = shop(&[]).await;
    world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
    world.apply(rule("odd", UNTYPED, "/admin|/ping", &[regex, OFFICE[0]])).await;
    assert_eq!(statuses(&world, "/users/ping").await, [403, 200, 403, 200]);
    annotate(&world, &PASSWORD).await;
    assert_eq!(statuses(&world, "/users/ping").await, [401, 401, 403, 200]);
    assert_eq!(statuses(&world, "/ping").await, [403, 200, 403, 200]);
    for (snippet, expected) in [("return 410;", 410), ("unknown;", 503)] {
        let annotations = [regex, ("configuration-snippet", snippet)];
        world.apply(rule("odd", UNTYPED, "/admin|/ping", &annotations)).await;
        assert_eq!(statuses(&world, "/users/ping").await, [expected; 4]);
    }
}

#[tokio::test]
async fn the_location_of_a_snippet_matches_as_in_nginx() {
    let world = shop(&[("server-snippet", "location ~ ^/(q[a&&b]|x.y)$ { deny all; }")]).await;
    for (path, expected) in [("/qa", 403), ("/x%ffy", 403), ("/qc", 200), ("/x%ff", 200)] {
        assert_eq!(ask(&world, path, &[]).await.0, expected, "{path}");
    }
}

#[tokio::test]
async fn an_open_twin_of_another_type_lifts_no_guard_among_expressions() {
    let world = shop(&[("use-regex", "true")]).await;
    world.apply(rule("first", "Prefix", "/users", &[])).await;
    world.apply(rule("second", "Exact", "/users", &OFFICE)).await;
    assert_eq!(statuses(&world, "/users").await, [403, 200, 403, 200]);
    assert_eq!(statuses(&world, "/users/1").await, [200; 4]);
}

#[tokio::test]
async fn another_namespace_never_gets_the_credentials_of_a_request() {
    let world = shop(&[]).await;
    let leak = ("configuration-snippet", "return 302 https://other.example/$http_cookie;");
    for guard in [&PASSWORD[..], &[leak]] {
        let annotations = [guard, &[("use-regex", "true")]].concat();
        let mut foreign = rule("foreign", "ImplementationSpecific", "/v./x", &annotations);
        foreign["metadata"]["namespace"] = json!("younger");
        world.apply(foreign).await;
        let (status, _, text) = ask(&world, "/v1/x", &[ALICE]).await;
        assert_eq!(status, 503);
        assert!(text.contains("another namespace"), "{text}");
        assert_eq!(ask(&world, "/v10/x", &[ALICE]).await.0, 200);
    }
}
