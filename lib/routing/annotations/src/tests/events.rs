//! Tests of the problems that close an Ingress or are only reported, and of the objects that nodes
//! may read.

use expect_test::expect;
use kontiki_api::Object;

use super::ingresses;
use crate::{
    ambiguous_paths, config_maps, conflicts, hidden_paths, problems, profile::Profile, secrets,
};

/// Each case has annotations that are joined by `&`.
#[track_caller]
fn check(cases: &str, events: usize, closes: bool) {
    for case in cases.split_whitespace() {
        let ingress = &ingresses(&format!("a/main h/ {}", case.replace('&', " ")))[0];
        let seen = (problems(ingress, None).len(), Profile::read(ingress, None).is_closed);
        assert_eq!(seen, (events, closes), "{case:.80}: {:?}", problems(ingress, None));
    }
}

#[test]
fn snippets_and_restrictions_that_are_not_understood_close() {
    let cases = "auth-snippet=x configuration-snippet=x server-snippet=x stream-snippet=x
        modsecurity-snippet=x enable-modsecurity=true enable-owasp-core-rules=yes
        enable-global-auth=true auth-future=x kontiki.dev/blacklist-source-range=::1
        proxy-ssl-secret=b/ca proxy-ssl-verify=please kontiki.dev/allowlist-source-ranges=::1
        kontiki.dev/auth_url=http://a kontiki.dev/adresses=::1 kontiki.dev/addresses=::1";
    check(cases, 1, true);
    let aliases = ["x"; 100].join(",");
    check(&format!("server-alias={aliases}&rewrite-target={}", "/".repeat(20_000)), 1, true);
}

#[test]
fn other_annotations_that_are_not_understood_are_reported() {
    let cases = r"future=x proxy-buffering=on auth-keepalive=1 ssl-ciphers=ALL proxy-http-version=1.0
        ssl-redirect=maybe backend-protocol=FCGI proxy-body-size=-1 proxy-connect-timeout=0
        proxy-next-upstream=http_200 upstream-vhost=a\nb x-forwarded-prefix=/\nb rewrite-target=/$x
        permanent-redirect=javascript:x temporal-redirect=/a&temporal-redirect-code=200 app-root=a
        affinity=cookie&session-cookie-name=a;b enable-cors=true&cors-allow-origin=a.example
        custom-headers=b/headers default-backend=b/web mirror-target=file:///x server-alias=~.*
        canary=true&canary-by-header=a&canary-by-header-pattern=( proxy-cookie-path=/";
    check(cases, 1, false);
}

#[test]
fn annotations_that_ask_for_nothing_give_no_event() {
    let cases = "server-snippet= enable-modsecurity=false enable-global-auth=false
        auth-tls-verify-client=off whitelist-source-range=0.0.0.0/0,::/0 proxy-http-version=1.1
        proxy-body-size=0 proxy-ssl-verify=false kontiki.dev/acme=true example.com/auth-type=basic";
    check(cases, 0, false);
}

#[test]
fn nodes_read_only_objects_of_the_own_namespace() {
    let line = "a/tls h/ tls=h auth-secret=users auth-tls-secret=a/ca proxy-ssl-secret=b/key \
                custom-headers=a/headers auth-proxy-set-headers=a/../b";
    let ingress = &ingresses(line)[0];
    assert_eq!(secrets(ingress).collect::<Vec<_>>(), ["tls", "users", "ca"]);
    assert_eq!(config_maps(ingress).collect::<Vec<_>>(), ["headers"]);
}

#[test]
fn events_name_the_cause() {
    let all = ingresses(
        "a/main h/ server-alias=free
         a/fine h/ canary=true
         b/canary h/new canary=true
         b/pass h/ ssl-passthrough=true
         b/ask h/ask auth-tls-secret=ca
         b/alias x/ server-alias=h
         b/deep y/deep ssl-passthrough=true
         b/path z/a(?!b) use-regex=true kontiki.dev/proxy-body-size=big",
    );
    let mut text = String::new();
    for ingress in &all {
        for problem in problems(ingress, None).into_iter().chain(conflicts(
            ingress,
            all.iter().map(|served| &**served),
            &|_| true,
        )) {
            text += &format!("{} {}: {}\n", ingress.name(), problem.reason, problem.message);
        }
    }
    expect![[r#"
        canary HostConflict: host h: the canary gets no requests for "/new"; another Ingress of its namespace needs the same path and pathType
        pass HostConflict: host h: ssl-passthrough would take it from an older Ingress of another namespace, so requests get 503
        ask HostConflict: host h: clients are not asked for certificates, because the oldest Ingress is of another namespace that has no auth-tls-secret
        alias HostConflict: host h: it has rules of its own, so it is no alias and is not redirected
        deep HostConflict: host y: ssl-passthrough has no effect; it needs a host without wildcard, and the path /
        path InvalidAnnotation: annotation kontiki.dev/proxy-body-size: "big" is not a size like 8m
        path InvalidPath: path "/a(?!b)" is invalid, so requests for "/a" get 503: look-around, including look-ahead and look-behind, is not supported; use the syntax of RE2, which has no look-around and no backreferences
    "#]].assert_eq(&text);
}

#[test]
fn an_event_names_the_directive_that_closes() {
    let mut text = String::new();
    for snippet in [
        "proxy_buffering off; rewrite ^ /a;",
        "if ($a) { return 403; }",
        "deny 10.0.0.0/33;",
        "more_set_headers -s 404 'A: b';",
        "proxy_set_header A $upstream_addr;",
        "proxy_set_header Content-Length 0;",
        r"add_header A 'b\r\nc: d';",
        "location /a { allow 10.0.0.1; deny all; }",
        "location @a { return 403; }",
        "return 403",
        "return '403;",
        "deny all; }",
        "proxy_buffering off;",
    ] {
        let mut ingress = (*ingresses("a/main h/")[0]).clone();
        let place =
            if snippet.starts_with("proxy_set_header") { "configuration" } else { "server" };
        let key = format!("kontiki.dev/{place}-snippet");
        ingress.metadata.annotations = Some([(key.clone(), snippet.into())].into());
        for problem in problems(&ingress, None) {
            text += problem.message.trim_start_matches(&format!("annotation {key}: "));
            text.push('\n');
        }
    }
    expect![[r#"
        the directive "rewrite" is not supported here, so all requests get 503
        the directive "if" is not supported here, so all requests get 503
        the directive deny is not supported with "10.0.0.0/33", so all requests get 503
        the directive more_set_headers is not supported with "-s 404 A: b", so all requests get 503
        the directive proxy_set_header is not supported with "A $upstream_addr", so all requests get 503
        the directive proxy_set_header is not supported with "Content-Length 0", so all requests get 503
        the directive add_header is not supported with "A b\r\nc: d", so all requests get 503
        the directive location "/a" has "allow", but only return and deny all are supported, so all requests get 503
        the directive location "@a" is not supported, so all requests get 503
        a semicolon is missing, so all requests get 503
        a quote is not closed, so all requests get 503
        its braces do not match, so all requests get 503
        proxy_buffering has no meaning here; it can be removed
    "#]].assert_eq(&text);
}

#[test]
fn a_path_that_an_older_namespace_serves_is_reported() {
    for (text, expected) in [
        ("a/old h/admin\nb/twin h/admin/\nc/longer h/admin/x\nd/far i/admin", &[0, 1, 0, 0][..]),
        ("a/old h/admin\nb/twin h/admin/\nc/third h/other use-regex=true", &[0, 1, 0]),
        ("a/first h/other use-regex=true\nb/guard h/admin/\na/open h/admin", &[0, 1, 1]),
        ("a/canary h/admin canary=true\nb/main h/admin", &[0, 0]),
    ] {
        let objects = ingresses(text);
        let served: Vec<_> = objects.iter().map(|ingress| &**ingress).collect();
        let counts = served.iter().map(|ingress| hidden_paths(ingress, &served).len());
        assert_eq!(Vec::from_iter(counts), expected, "{text}");
        assert!(
            served.iter().all(|ingress| ambiguous_paths(ingress, &served).is_empty()),
            "{text}"
        );
    }
}

#[test]
fn paths_that_nginx_may_order_differently_are_reported() {
    for (text, expected) in [
        ("a/open h/admin\nb/guard h/admin(/|$)(.*) use-regex=true", &[1, 1][..]),
        ("a/open h/admin\nb/guard h/admin/.* use-regex=true", &[1, 1]),
        ("a/open h/api\nb/guard h/.*/admin use-regex=true", &[1, 1]),
        ("a/open h/admin\nb/guard h/x|/admin/x use-regex=true", &[1, 1]),
        ("a/open h/app\na/guard h/app/admin\nb/far h/other use-regex=true", &[1, 1, 0]),
        ("a/open h/app\na/guard h/app/admin use-regex=true", &[0, 0]),
        ("a/open h/admin\nb/guard h/x[(]|/admin/x use-regex=true", &[1, 1]),
        ("a/old h/admin\na/twin h/admin/", &[1, 1]),
        ("a/old h/admin\na/same h/admin", &[1, 1]),
        ("a/shop h/shop\nb/admin h/admin(/|$)(.*) use-regex=true", &[0, 0]),
        ("a/site h/\nb/admin h/admin", &[0, 0]),
    ] {
        let objects = ingresses(text);
        let served: Vec<_> = objects.iter().map(|ingress| &**ingress).collect();
        let counts = served.iter().map(|ingress| ambiguous_paths(ingress, &served).len());
        assert_eq!(Vec::from_iter(counts), expected, "{text}");
        assert!(served.iter().all(|ingress| hidden_paths(ingress, &served).is_empty()), "{text}");
    }
}
