//! Snippets as they appear in the installation guides of applications.

use http::Response;
use http_body_util::Full;

use super::*;
use crate::tests::world::post;

pub(crate) async fn headers_and_sizes_are_applied() {
    let snippet = r#"
        # A comment; with a semicolon.
        proxy_set_header X-Role guest; proxy_set_header Accept "";
        proxy_set_header Connection "upgrade"; chunked_transfer_encoding off;
        more_set_headers "X-Id: $req_id"; add_header X-Ok 'a "b"'; add_header X-Any ${host} always;
        client_max_body_size 4; proxy_read_timeout 5m;"#;
    let world = shop(&[("configuration-snippet", snippet), ("proxy-body-size", "1m")]).await;
    let sent = [("x_role", "admin"), ("accept", "*/*"), ("x-request-id", "7")];
    let (_, headers, seen) = ask(&world, "/", &sent).await;
    assert_lines(&seen, &["x-role: guest"]);
    assert!(!seen.contains("admin") && !seen.contains("accept"), "{seen}");
    assert_eq!(
        [&headers["x-id"], &headers["x-ok"], &headers["x-any"]],
        ["7", "a \"b\"", "shop.example"]
    );
    let (status, headers, _) = world.send(post("large")).await;
    assert_eq!(
        (status.as_u16(), headers.contains_key("x-ok"), headers.contains_key("x-any")),
        (413, false, true)
    );
    annotate(&world, &[("server-snippet", "client_max_body_size 0;")]).await;
    assert_eq!(world.send(post("large")).await.0, 200);
}

#[tokio::test]
async fn the_first_range_that_has_the_client_decides() {
    let snippet = "deny 192.0.2.2; allow 192.0.2.0/24; deny all;";
    let world = shop(&[]).await;
    world.apply(ingress("other", "shop.example", "/other", "web")).await;
    for (name, of_other) in [("configuration-snippet", 200), ("server-snippet", 403)] {
        annotate(&world, &[(name, snippet)]).await;
        for (client, expected) in
            [("192.0.2.1", 200), ("192.0.2.2", 403), ("2001:db8::1", 403), ("é", 403)]
        {
            assert_eq!(status(&world, &[from(client)]).await, expected, "{name} {client}");
        }
        assert_eq!(ask(&world, "/other", &[from("192.0.2.2")]).await.0, of_other, "{name}");
    }
}

#[tokio::test]
async fn locations_of_a_server_answer_for_all_its_ingresses() {
    let snippet = r"
        location ~* /auth/realms/[^/]+/metrics { return 403; }
        location /config { deny all; }
        location = /config/old { return 301 $scheme://$host/new; }
        location = /robots.txt { access_log off; return 200 'Disallow: /\n'; }";
    let world = shop(&[("server-snippet", snippet)]).await;
    for (name, path) in [("auth", "/auth"), ("public", "/config/public")] {
        world.apply(ingress(name, "shop.example", path, "web")).await;
    }
    for (path, expected) in [
        ("/auth/realms/a", 200),
        ("/auth/realms/a/%4detrics", 403),
        ("//config.php", 403),
        ("/config/public/a", 200),
        ("/config/old", 301),
        ("/robotsatxt", 200),
    ] {
        assert_eq!(ask(&world, path, &[]).await.0, expected, "{path}");
    }
    assert_eq!(ask(&world, "/robots.txt", &[]).await.2, "Disallow: /\n");
    assert_eq!(ask(&world, "/config/old", &[]).await.1["location"], "http://shop.example/new");
}

pub(crate) async fn the_service_gets_the_headers_of_its_snippet() {
    let world = shop(&[
        ("auth-url", "http://outpost.shop.svc/outpost.goauthentik.io/auth/nginx"),
        ("auth-snippet", "proxy_set_header X-Forwarded-Host $http_host;"),
    ])
    .await;
    let outpost = pod(async |request| {
        let status =
            if request.headers()["x-forwarded-host"] == "shop.example" { 200 } else { 404 };
        Response::builder().status(status).body(Full::default()).unwrap()
    });
    world.service("outpost", &[outpost.await]).await;
    assert_eq!(status(&world, &[]).await, 200);
}

#[tokio::test]
async fn a_denial_yields_neither_to_an_expression_nor_to_a_slash() {
    let world = shop(&[("server-snippet", "location ^~ /admin { deny all; }")]).await;
    world.apply(ingress("admin", "shop.example", "/admin/", "web")).await;
    assert_eq!(ask(&world, "/admin", &[]).await.0, 403);
    let mut expression = ingress("admin", "shop.example", "/admin/(.+)", "web");
    expression["metadata"]["annotations"]["kontiki.dev/use-regex"] = json!("true");
    world.apply(expression).await;
    assert_eq!(ask(&world, "/admin/users", &[]).await.0, 403);
}

#[tokio::test]
async fn a_snippet_of_a_server_that_is_not_understood_closes_its_other_ingresses() {
    let world = shop(&[("server-snippet", "if ($remote_addr != 192.0.2.1) { return 403; }")]).await;
    world.apply(ingress("other", "shop.example", "/other", "web")).await;
    assert_eq!(ask(&world, "/other", &[]).await.0, 503);
}

#[tokio::test]
async fn a_denial_by_any_snippet_of_a_server_counts_for_all_its_ingresses() {
    let world = shop(&[]).await;
    for (older, younger) in [
        ("deny all;", "allow all;"),
        ("allow all;", "deny all;"),
        ("allow all;", "location ~ /b { deny all; }"),
    ] {
        annotate(&world, &[("server-snippet", older)]).await;
        world.apply(rule("younger", "Prefix", "/a", &[("server-snippet", younger)])).await;
        for path in ["/b", "/a/b"] {
            assert_eq!(ask(&world, path, &[]).await.0, 403, "{younger} {path}");
        }
    }
}

#[tokio::test]
async fn a_younger_snippet_of_a_server_replaces_no_password() {
    let oldest = ("server-snippet", "proxy_buffering off;");
    let world = shop(&[PASSWORD[0], PASSWORD[1], ("satisfy", "any"), oldest]).await;
    world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
    world.apply(rule("younger", "Prefix", "/a", &[("server-snippet", "allow all;")])).await;
    assert_eq!(status(&world, &[]).await, 401);
}

#[tokio::test]
async fn a_server_limits_all_its_ingresses_but_sets_no_request_headers() {
    let world = shop(&[]).await;
    let snippet = "client_max_body_size 4; proxy_set_header X-Real-IP $http_claimed;";
    world.apply(rule("other", "Prefix", "/a", &[("server-snippet", snippet)])).await;
    assert_lines(&ask(&world, "/a", &[("claimed", "::1")]).await.2, &["x-real-ip: 127.0.0.1"]);
    assert_eq!(world.send(post("large")).await.0, 413);
    for own in [("proxy-body-size", "9"), ("configuration-snippet", "client_max_body_size 9;")] {
        annotate(&world, &[own]).await;
        assert_eq!(world.send(post("large")).await.0, 200);
    }
}

#[tokio::test]
async fn locations_answer_without_a_rule_and_yield_to_an_exact_one() {
    let snippet = r"location ~ /\. { deny all; } location = /.gone { return 410; }";
    let world = shop(&[]).await;
    world.apply(ingress("wildcard", "*.example", "/", "web")).await;
    world.apply(rule("shop", "Exact", "/.token", &[("server-snippet", snippet)])).await;
    for (path, expected) in [("/.token", 200), ("/.git", 403), ("/.gone", 410), ("/a", 200)] {
        assert_eq!(ask(&world, path, &[]).await.0, expected, "{path}");
    }
}

#[tokio::test]
async fn hiding_a_header_spares_the_value_that_a_snippet_sets() {
    let snippet = "proxy_set_header Authorization token; add_header A own; proxy_hide_header A;";
    let world = shop(&[PASSWORD[0], PASSWORD[1], ("configuration-snippet", snippet)]).await;
    world.apply(secret("users", &[("auth", "alice:{PLAIN}secret")])).await;
    assert_lines(&ask(&world, "/", &[ALICE]).await.2, &["authorization: token"]);
    let web = pod(async |_| Response::builder().header("a", "pod").body(Full::default()).unwrap());
    world.service("web", &[web.await]).await;
    let headers = ask(&world, "/", &[ALICE]).await.1;
    assert_eq!(headers.get_all("a").iter().collect::<Vec<_>>(), ["own"]);
}

#[tokio::test]
async fn variables_in_headers_keep_text_and_encode_paths_and_line_breaks() {
    let snippet = "proxy_set_header A $http_x_name; proxy_set_header B $uri; \
        proxy_set_header C $remote_user; add_header D $http_x_name;";
    let world = shop(&[("configuration-snippet", snippet)]).await;
    let credentials = format!("Basic {}", BASE64_STANDARD.encode("a\r\nb:secret"));
    let sent = [("x-name", "é"), ("authorization", credentials.as_str())];
    let (_, headers, seen) = ask(&world, "/a%20b", &sent).await;
    assert_lines(&seen, &["a: é", "b: /a%20b", "c: a%0D%0Ab"]);
    assert_eq!(headers["d"], "é");
}
