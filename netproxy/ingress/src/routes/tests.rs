//! Which rule matches a host and path.

use super::*;

#[test]
fn dot_segments_do_not_lead_out_of_a_prefix() {
    let mut routes = Routes::default();
    routes.add(&Host::Any, Path::prefix("/public"), ());
    for (path, matches) in [
        ("/public/../admin", false),
        ("/public/%2e%2E/admin", false),
        ("/public/..%2fadmin", false),
        ("/public//./../admin", false),
        ("/public/..", false),
        ("/public/a/../b", true),
        ("/public/a..b/c%2Fd", true),
        ("/../../public/", true),
    ] {
        assert_eq!(routes.find("a", path).is_some(), matches, "{path}");
    }
}

/// The table of Kubernetes' documentation: path type, path, request, whether it matches.
#[test]
fn paths_match_as_documented() {
    for (kind, path, request, expected) in [
        ("Prefix", "/", "/any/path", true),
        ("Exact", "/foo", "/foo", true),
        ("Exact", "/foo", "/bar", false),
        ("Exact", "/foo", "/foo/", false),
        ("Exact", "/foo/", "/foo", false),
        ("Prefix", "/foo", "/foo", true),
        ("Prefix", "/foo", "/foo/", true),
        ("Prefix", "/foo/", "/foo", true),
        ("Prefix", "/foo/", "/foo/", true),
        ("Prefix", "/aaa/bb", "/aaa/bbb", false),
        ("Prefix", "/aaa/bbb", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb/", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/ccc", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbbxyz", false),
        ("Prefix", "/aaa", "/ccc", false),
    ] {
        let rule = if kind == "Exact" { Path::Exact(path.to_owned()) } else { Path::prefix(path) };
        assert_eq!(rule.matches(request), expected, "{kind} {path}: {request}");
    }
}

#[test]
fn most_specific_rule_wins_whatever_the_order() {
    let mut rules = vec![
        ("", Path::prefix("/"), "any /"),
        ("shop.example", Path::prefix("/"), "shop /"),
        ("shop.example", Path::prefix("/api"), "shop /api"),
        ("shop.example", Path::prefix("/api/v1"), "shop /api/v1"),
        ("shop.example", Path::Exact("/api/v1".to_owned()), "shop =/api/v1"),
        ("*.example", Path::prefix("/api"), "*.example /api"),
        ("", Path::prefix("/only-any"), "any /only-any"),
    ];
    for _ in 0..rules.len() {
        rules.rotate_left(1);
        let mut routes = Routes::default();
        for (host, path, target) in rules.clone() {
            assert!(routes.add(&Host::parse(host), path, target));
        }
        routes.add_default(&Host::Any, "default");
        for (host, path, expected) in [
            ("shop.example", "/", "shop /"),
            ("SHOP.example.", "/x", "shop /"),
            ("shop.example", "/api/v2", "shop /api"),
            ("shop.example", "/api/v1", "shop =/api/v1"),
            ("shop.example", "/api/v1/", "shop /api/v1"),
            ("blog.example", "/api", "*.example /api"),
            ("blog.example", "/", "any /"),
            ("a.blog.example", "/api", "any /"),
            ("example", "/api", "any /"),
            ("10.0.0.1", "/only-any", "any /only-any"),
        ] {
            assert_eq!(routes.find(host, path), Some(&expected), "{host}{path}");
        }
    }
}

#[test]
fn default_is_used_only_if_no_rule_matches() {
    let mut routes = Routes::default();
    assert!(routes.is_empty() && routes.find("a", "/").is_none());
    assert!(routes.add(&Host::parse("a.example"), Path::prefix("/a"), "a"));
    assert!(!routes.add(&Host::parse("a.example"), Path::prefix("/a/"), "later"));
    routes.add_default(&Host::Any, "first default");
    routes.add_default(&Host::Any, "second default");
    routes.add_default(&Host::parse("a.example"), "default of a");
    assert_eq!(routes.find("a.example", "/a"), Some(&"a"));
    assert_eq!(routes.find("a.example", "/b"), Some(&"default of a"));
    assert_eq!(routes.find("b.example", "/a"), Some(&"first default"));
}

#[test]
fn wildcard_covers_one_label() {
    let covers = |a: &str, b: &str| Host::parse(a).covers(&Host::parse(b));
    assert!(covers("*.example", "a.example") && covers("", "a") && covers("a", "A"));
    assert!(!covers("*.example", "a.b.example") && !covers("*.example", "example"));
    assert!(!covers("a.example", "*.example") && covers("*.example", "*.example"));
}

#[test]
fn no_spelling_of_a_path_misses_its_rule() {
    let mut routes = Routes::default();
    for rule in ["/", "/admin", "/café", "/%7Eme", "/.well-known"] {
        routes.add(&Host::Any, Path::prefix(rule), rule);
    }
    for (path, rule) in [
        ("//admin", "/admin"),
        ("/./admin/x", "/admin"),
        ("/%61dmin", "/admin"),
        ("/admin%2Fx", "/admin"),
        ("/admin/%FF", "/admin"),
        ("/%2561dmin", "/"),
        ("/caf%C3%A9", "/café"),
        ("/~me", "/%7Eme"),
        ("/.well-known/", "/.well-known"),
    ] {
        assert_eq!(routes.find("a", path), Some(&rule), "{path}");
    }
}
