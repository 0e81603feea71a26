//! Tests of request routing and TLS handshakes.

use std::{collections::BTreeSet, sync::Arc};

use kontiki_routing::{
    Host, ObjectKey, Protocol, Request, Table,
    action::{Action, Destination, Filter},
    listener::IngressTls,
};

use super::{ingresses, site};

fn describe(name: &str, action: &Action) -> String {
    let key = action.backend_keys().next();
    let redirects =
        |filter: &Filter| matches!(filter, Filter::Redirect(_) | Filter::RedirectTo { .. });
    let traits = [
        (true, name),
        (action.closed, "closed"),
        (!action.closed && !action.backends.is_empty() && key.is_none(), "missing"),
        (key.is_some_and(|key| key.protocol == Protocol::H2c), "h2c"),
        (action.https_redirect, "https"),
        (action.access.is_some(), "guarded"),
        (action.canary.is_some(), "canary"),
        (action.filters.iter().any(redirects), "redirect"),
    ];
    traits.iter().filter(|entry| entry.0).map(|entry| entry.1).collect::<Vec<_>>().join(" ")
}

/// `cases` are `HOST/PATH EXPECTED`, separated by commas.
#[track_caller]
fn check(lines: &str, cases: &str) {
    let all = ingresses(lines);
    let mut table = Table::default();
    let hosts: BTreeSet<Host> = all.iter().flat_map(|ingress| crate::hosts(ingress)).collect();
    for route in hosts.iter().flat_map(|host| site(&all, host, false).routes) {
        table.insert(
            route.map(|source, action| Arc::new((describe(&source.key.name, &action), action))),
        );
    }
    for (url, expected) in cases.split(',').map(|case| case.trim().split_once(' ').unwrap()) {
        let (host, path) = url.split_at(url.find('/').unwrap());
        let (head, ()) = http::Request::get(path).body(()).unwrap().into_parts();
        let found = table.find(&Request::new(host, &head), |_| true).unwrap();
        let mut seen = found.as_ref().map_or("none", |found| &found.target.0).to_owned();
        if let Some(found) = found.filter(|found| !found.target.1.closed) {
            for (_, guard) in found.guards.iter().map(|guard| &***guard) {
                if guard.closed {
                    seen += " +closed";
                } else if guard.checks() != found.target.1.checks() {
                    seen += " +guard";
                }
            }
        }
        assert_eq!(seen, expected, "{url} in {lines}");
    }
}

fn handshake(lines: &str, host: &str) -> IngressTls {
    site(&ingresses(lines), &Host::parse(host), false).tls.unwrap_or_default()
}

#[test]
fn rules_for_one_host_are_joined_and_the_oldest_wins() {
    check(
        "a/shop h/ tls=h
         a/solver h/token type=ImplementationSpecific service=solver
         a/later h/
         a/grpc h/grpc type=Exact port=9000 ssl-redirect=true kontiki.dev/ssl-redirect=False",
        "h/ shop https, h/token solver missing https, h/grpc grpc h2c, h/grpc/a shop https, x/ none",
    );
}

#[test]
fn default_backend_stays_with_the_hosts_of_its_rules() {
    check("a/own h", "h/x own, x/x none");
    check(
        "a/rules *.h/a port=1 tls= \n a/default - backend-protocol=grpc",
        "x.h/a rules missing https, x.h/b default h2c, x/a default h2c",
    );
}

#[test]
fn a_wildcard_bypasses_no_restriction_or_redirect_of_a_whole_host() {
    for (own, expected) in [
        ("x.h", "wild"),
        ("x.h limit-rps=1", "wild"),
        ("x.h force-ssl-redirect=true", "own https"),
        ("x.h service= force-ssl-redirect=true", "wild"),
        ("x.h service= denylist-source-range=::/0 \n a/new x.h", "new +guard"),
        ("x.h service= denylist-source-range=::/0 \n b/guest x.h", "guest"),
        ("x.h/ui denylist-source-range=::/0", "wild"),
        ("x.h denylist-source-range=::/0", "own guarded"),
        ("x.h service= denylist-source-range=::/0", "none"),
        ("x.h permanent-redirect=https://new.example", "own redirect"),
        ("x.h service= permanent-redirect=https://new.example", "own redirect"),
        (r"x.h service= server-snippet=return\n403;", "own"),
        (r"x.h/ui server-snippet=deny\nall;", "none"),
        ("x.h/ui server-snippet=unknown;", "own closed"),
        ("x.h/ui auth-tls-secret=ca", "none"),
        ("x.h/ui server-snippet=unknown; \n b/guest x.h", "guest"),
    ] {
        let cases = format!("x.h/api {expected}, y.h/api wild");
        check(&format!("a/wild *.h/ \n a/own {own}"), &cases);
    }
}

#[test]
fn an_expression_guards_what_it_matches_in_nginx_and_takes_no_other_path() {
    for (path, events, cases) in [
        ("/admin|/ping", 1, "h/x/PING root +guard, h/x/admin root, h/ping own guarded"),
        ("/(admin|ping)", 0, "h/x/ping root"),
        ("/a[]|]b", 0, "h/x/%5Db root"),
        ("/v./x", 0, "h/v1/x root +guard, h/v%0A/x root, h/v10/x root"),
        ("/robots.txt", 0, "h/robots.txt own guarded, h/robots root"),
        ("/q[a&&b]", 0, "h/qa root +guard, h/q& root +guard, h/qc root"),
        ("/q[[:digit:]a~~a]", 0, "h/q1 own guarded, h/qa root +guard, h/qd root"),
        ("/q[a[b]]", 0, "h/q%5B%5D root +guard"),
        (r"/k\<", 0, "h/k%3c root +guard, h/k root"),
        ("/x.y$", 0, "h/x%ffy root +guard, h/a/..//x%ffy root +guard, h/x%ef%bf%bdy root"),
        (r"/s\v", 1, "h/s%0c root +closed, h/x root"),
        (r"/a\\.php", 1, "h/a.php root +closed, h/x root"),
        (r"/t/[\\w]+/x", 1, "h/t/a/x root +closed"),
        (r"/f/[^\\/]+", 1, "h/f/%5ca root +closed, h/x root"),
        ("/a(?!x)|/b", 2, "h/a own closed guarded, h/x/b root +closed, h/x root"),
    ] {
        let guarded = format!("a/own h{path} use-regex=true denylist-source-range=::/0");
        assert_eq!(crate::problems(&ingresses(&guarded)[0], None).len(), events, "{path}");
        check(&format!("a/root h/ \n {guarded}"), cases);
    }
    for path in ["/v./x", "/admin|/ping", "/(admin|ping)", "/a.php"] {
        let open = format!("a/own h{path} use-regex=true");
        assert_eq!(crate::problems(&ingresses(&open)[0], None).len(), 0, "{path}");
    }
}

#[test]
fn an_open_rule_lifts_no_guard_from_paths_that_it_misses_in_nginx() {
    for (path, cases) in [
        ("/a%2fb", "h/a/b open +guard, h/pub public, h/pub/x public"),
        ("/x//y", "h/x/y open +guard"),
        ("/z/../s", "h/s open +guard"),
        ("/.well-known/", "h/.well-known/x open"),
        (r"/k\> use-regex=true", "h/k open +guard"),
        (r"/.*+\.css use-regex=true", "h/a.css open +guard"),
        ("/x...$ use-regex=true", "h/x%ff open +guard, h/xabc open"),
    ] {
        for root in ["h/", "h"] {
            let guarded = format!("a/root {root} denylist-source-range=::/0");
            check(&format!("{guarded} \n a/public h/pub/ \n a/open h{path}"), cases);
        }
    }
}

#[test]
fn a_rule_that_inherits_guards_gets_an_event() {
    for rule in ["/a%2fb", "/x//y", "/z/../s", r"/a\\b use-regex=true", "/a++ use-regex=true"] {
        let problems = crate::problems(&ingresses(&format!("a/open h{rule}"))[0], None);
        assert_eq!(problems.len(), 1, "{rule}");
        assert!(problems[0].message.contains("also gets any guards"), "{rule}");
    }
}

#[test]
fn ingresses_of_one_second_keep_the_guard_that_nginx_would_take() {
    for (open, guarded) in [
        ("h/", "h/"),
        ("h/a type=Exact", "h/a type=Exact"),
        ("h/a use-regex=true", "h/a"),
        ("h", "h"),
        ("h", "h service="),
    ] {
        let both = format!("a/first {open} \n a/last {guarded} denylist-source-range=::/0");
        check(&format!("{both} second=0"), "h/a first +guard");
        check(&format!("{both} second=1"), "h/a first");
    }
    let chart = "a/app h/a type=Exact \n a/private h/a second=0 denylist-source-range=::/0";
    check(chart, "h/a app, h/a/b private guarded");
    check(&format!("{chart} \n a/odd h/x//y"), "h/a app");
}

#[test]
fn guards_reach_no_further_into_another_namespace_than_a_prefix_would() {
    let guard = "use-regex=true denylist-source-range=::/0";
    check(&format!("a/root h/ \n b/odd h/a|/ {guard}"), "h/x root");
    check(&format!("a/root h/ \n b/odd h/v./x {guard}"), "h/v1/x root +guard");
    check(&format!("a/own x.h \n b/odd *.h/a|/b {guard}"), "x.h/x/b own");
    check(&format!("a/wild *.h/ \n b/odd x.h/a|/b {guard}"), "x.h/x/b wild +guard, y.h/x/b wild");
    let demoted = "a/shop h/(en|de)/shop use-regex=true \n a/pub h/api/pub";
    let rival = format!("b/x h/(v1|v2)/x {guard} \n b/api h/api {guard}");
    check(&format!("{demoted} \n {rival}"), "h/api/pub pub");
    let older = format!("b/odd h/a|/b {guard} \n a/root h/ \n a/docs h/docs");
    check(&older, "h/x/b root +guard, h/docs/b docs");
}

#[test]
fn ordinary_rules_need_no_locations() {
    for rule in ["/robots.txt", "/.well-known/", "/admin(/|$) use-regex=true"] {
        let all = ingresses(&format!("a/own h{rule} denylist-source-range=::/0"));
        assert_eq!(site(&all, &Host::parse("h"), false).routes.len(), 1, "{rule}");
    }
}

#[test]
fn certificates_go_by_age_and_reach_other_names_only_within_the_namespace() {
    let all = "b/old h/b tls=h \n a/new h/ tls= server-alias=x from-to-www-redirect=true";
    let keys = [ObjectKey::new("b", "old"), ObjectKey::new("a", "new")];
    assert_eq!(handshake(all, "h").certificates, keys);
    assert_eq!(handshake(all, "x").certificates, keys[1..]);
    assert_eq!(handshake(all, "www.h").certificates, keys[1..]);
}

#[test]
fn within_a_namespace_the_longest_expression_comes_first() {
    check(
        "a/plain h/foo/bar/bar
         a/root h/ rewrite-target=/new
         a/three h/foo/bar/[a-z]{3}
         a/app h/app
         a/guard h/.*/admin denylist-source-range=::/0
         a/solver h/.well-known/acme-challenge/x type=Exact",
        "h/foo/bar/bar three, h/APPLE app, h/app/admin guard guarded, h/x root,
         h/.well-known/acme-challenge/x solver",
    );
    check("a/root h/ rewrite-target=/ \n a/app h/app", "h/apple root");
}

#[test]
fn expressions_take_no_more_from_another_namespace_than_their_prefix_would() {
    check(
        "a/root h/
         a/api h/api
         b/all h/(.*|very|long|text) use-regex=true
         c/same h/api(/|$)(.*) rewrite-target=/$2
         c/docs h/docs(/|$)(.*) rewrite-target=/$2",
        "h/x root, h/api/x api, h/apis root, h/docs/x docs",
    );
    check("a/all h/(.*) use-regex=true \n b/root h/ \n b/api h/api", "h/x all, h/api api");
}

#[test]
fn an_invalid_expression_closes_what_it_might_have_matched() {
    let all = "a/root h/ \n a/free h/app/free \n a/bad h/app/(?!free).* use-regex=true";
    check(all, "h/x root, h/app/x bad closed, h/app/free free");
    check(&format!("{all} denylist-source-range=::/0"), "h/app/free bad closed guarded");
}

#[test]
fn canaries_need_the_same_namespace_host_and_path() {
    check("a/new h/ canary=true \n a/main h/ limit-rps=1", "h/ main guarded canary");
    check("a/new - canary=true \n a/main -", "h/ main canary");
    for other in ["b/new h/", "a/new x/", "a/new h/x", "a/new -", "a/new h/ server-snippet=x"] {
        check(&format!("{other} canary=true \n a/main h/"), "h/x main, x/ none");
    }
}

#[test]
fn an_alias_has_all_rules_of_its_namespace_and_yields_to_real_hosts() {
    check(
        "b/old taken/old
         a/main h/ server-alias=x,taken,own,later  from-to-www-redirect=true
         a/admin h/admin denylist-source-range=::/0
         a/own own/own
         a/solver www.h/.well-known/acme-challenge/x
         b/guest h/guest
         b/late later/late",
        "x/ main, x/admin admin guarded, x/guest main, taken/ none, own/ none, later/ none,
         www.h/ main redirect, www.h/.well-known/acme-challenge/x solver",
    );
}

#[test]
fn app_root_leaves_the_root_of_another_namespace_alone() {
    check("a/app h/app app-root=/app", "h/ app redirect, h/app app, h/x none");
    check("a/app h/app app-root=/app \n a/root h/", "h/ root redirect");
    check("a/app h/app app-root=/app \n b/root h/", "h/ root");
}

#[test]
fn client_certificates_guard_the_host_within_the_namespace() {
    let all = |secret| format!("a/one h/1 \n a/two h/2 auth-tls-secret={secret} \n b/guest h/");
    check(&all("ca"), "h/1 one guarded, h/2 two guarded, h/ guest");
    check("a/off h/ auth-tls-verify-client=off \n a/on h/on auth-tls-secret=ca", "h/on on guarded");
    check("a/main h/ \n a/new h/new canary=true auth-tls-secret=ca", "h/ main guarded");
    let broken_canary = "a/main h/ \n a/new h/ canary=true auth-tls-secret=b/ca";
    check(broken_canary, "h/ main closed");
    let both = ingresses(broken_canary);
    assert_eq!(crate::all_conflicts(&both[0], &[&both[0], &both[1]]).len(), 1);
    let older_canary = "a/blue h/1 canary=true auth-tls-secret=a \n a/one h/1 auth-tls-secret=b";
    check(&format!("{older_canary} \n a/heir h/3"), "h/3 heir closed guarded");
    for name in ["auth-tls-secret=", "auth-tls-secret=ca auth-tls-match-cn=CN="] {
        let tie = format!("a/one h/1 {name}a \n a/two h/2 {name}b second=0 \n a/heir h/3");
        check(&tie, "h/1 one guarded, h/2 two guarded, h/3 heir closed guarded");
        let all = ingresses(&tie);
        assert_eq!(crate::all_conflicts(&all[2], &[&all[0], &all[1], &all[2]]).len(), 1);
        let challenge = "h/.well-known/acme-challenge/token";
        check(&format!("{tie} \n a/solver {challenge}"), &format!("{challenge} solver"));
    }
    check(&all("b/ca"), "h/1 one closed, h/2 two closed, h/ guest");
    assert_eq!(handshake(&all("ca"), "h").client_authorities, Some(ObjectKey::new("a", "ca")));
    let several = "a/one h/1 auth-tls-secret=x \n a/two h/2 auth-tls-secret=y \n b/guest h/3 auth-tls-secret=z";
    assert_eq!(handshake(several, "h").client_authorities, Some(ObjectKey::new("a", "x")));
}

#[test]
fn own_settings_for_client_certificates_are_tightened_or_reported() {
    let any_ca = "auth-tls-verify-client=optional_no_ca";
    for (older, newer, expected, events) in [
        ("auth-tls-match-cn=CN=a", "", "On CN=a", 0),
        ("", &*format!("{any_ca} auth-tls-match-cn=CN=b"), "On CN=b", 1),
        (any_ca, "", "On ", 1),
        (any_ca, "auth-tls-verify-client=optional", "OptionalNoCa ", 0),
        (any_ca, "auth-tls-verify-client=optional second=0", "Optional ", 0),
        ("", &format!("{any_ca} second=0"), "On ", 0),
        ("auth-tls-match-cn=CN=a", "auth-tls-match-cn=CN=b", "On CN=b", 1),
        ("", "auth-tls-secret=other", "On ", 1),
        ("", "auth-tls-verify-depth=2", "On ", 1),
    ] {
        let secret = "auth-tls-secret=ca";
        let all = ingresses(&format!("a/one h/1 {secret} {older} \n a/two h/2 {secret} {newer}"));
        let routes = site(&all, &Host::parse("h"), false).routes;
        let access = routes[1].rules[0].action.access.as_ref().unwrap();
        let wanted = access.certificate.as_ref().unwrap();
        let subject = wanted.subject.as_ref().map_or("", |subject| subject.as_str());
        assert_eq!(format!("{:?} {subject}", wanted.verify), expected, "{older}, {newer}");
        let conflicts = crate::conflicts(&all[1], all.iter().map(|ingress| &**ingress), &|_| true);
        let is_own = |other: &super::Ingress| *other == *all[1];
        let apart = crate::conflicts(&all[1], all.iter().map(|ingress| &**ingress), &is_own);
        assert_eq!(apart, [], "{older}, {newer}");
        assert_eq!(conflicts.len(), events, "{older}, {newer}");
    }
}

#[test]
fn only_the_oldest_namespace_changes_the_handshake() {
    let all = "a/main h/a \n b/pass h/ ssl-passthrough=true \n c/ask h/c auth-tls-secret=ca";
    assert_eq!(handshake(all, "h"), IngressTls::default());
    check(all, "h/a main, h/ pass closed, h/c ask guarded");
    assert_eq!(handshake("a/pass *.h/ ssl-passthrough=true", "*.h").passthrough, None);
}

#[test]
fn passthrough_bypasses_no_restriction() {
    let to = |more| handshake(&format!("a/pass h/ ssl-passthrough=true {more}"), "h").passthrough;
    assert!(matches!(to(""), Some(Destination::Backend(_))));
    for more in ["server-snippet=x", "whitelist-source-range=::1", "\n a/b h/b auth-tls-secret=ca"]
    {
        assert!(matches!(to(more), Some(Destination::Missing { .. })), "{more}");
    }
}

#[test]
fn external_names_have_to_be_allowed() {
    let line = "a/main h/ service=far port=8443";
    check(line, "h/ main missing");
    let site = site(&ingresses(line), &Host::parse("h"), true);
    let key = site.routes[0].rules[0].action.backend_keys().next().unwrap();
    assert_eq!(key.external.as_deref(), Some(&("far.example".to_owned(), 8443)));
}

#[test]
fn only_namespaces_with_a_rule_for_a_host_give_it_certificates() {
    let all = "b/old other/ tls=h \n a/near - tls=h \n a/own h/ tls=h";
    let keys = [ObjectKey::new("a", "own"), ObjectKey::new("a", "near")];
    assert_eq!(handshake(all, "h").certificates, keys);
    check("b/old other/ tls=h \n a/own h/", "h/ own");
    // cert-manager's solver may be the only rule that a host has.
    let solved = "b/old other/ tls=h \n a/solver h/.well-known/acme-challenge/x";
    assert_eq!(handshake(solved, "h").certificates, [ObjectKey::new("b", "old")]);
}

#[test]
fn a_guard_without_a_path_type_matches_characters() {
    check(
        "a/open h/
         a/blog h/blog type=ImplementationSpecific
         a/login h/wp-login type=ImplementationSpecific denylist-source-range=::/0
         a/private h/private denylist-source-range=::/0",
        "h/wp-login.php login guarded, h/wp-login;x/y login guarded, h/blogs open, h/privateer open",
    );
}

#[test]
fn limits_and_equal_guards_take_no_requests() {
    let api = "a/api h/api type=ImplementationSpecific limit-rps=1";
    check(&format!("a/root h/ \n {api}"), "h/apikeys root");
    let guard = "denylist-source-range=::/0";
    check(&format!("a/root h/ {guard} \n {api} {guard}"), "h/apikeys root guarded");
}

#[test]
fn a_guard_wins_the_ties_that_it_wins_in_nginx() {
    for (open, guard, cases) in [
        ("/a", "/a/ type=ImplementationSpecific", "h/a open, h/a/b new guarded"),
        ("/a", "/a", "h/a new guarded, h/a/b new guarded"),
        ("/a/", "/a type=ImplementationSpecific", "h/a new guarded, h/a/b open"),
        ("/a", "/a type=ImplementationSpecific", "h/a open, h/a/b open"),
    ] {
        let open = format!("a/open h{open} type=ImplementationSpecific");
        check(&format!("{open} \n a/new h{guard} denylist-source-range=::/0"), cases);
    }
}

#[test]
fn annotations_for_a_host_stay_within_the_binding_of_their_class() {
    for annotation in
        ["use-regex=true", "server-snippet=x", "server-alias=x", "ssl-passthrough=true"]
    {
        let all = format!("a/inner h/in class=internal {annotation} \n a/hook h/hook type=Exact");
        // `check` sees the routes of all addresses, and an invalid snippet closes the rest of its host.
        let rest = if annotation == "server-snippet=x" { "inner closed" } else { "none" };
        check(&all, &format!("h/hook hook, h/hooks {rest}, x/hook none"));
    }
    check("a/outer h/ server-snippet=x \n a/inner h/in class=internal", "h/in inner");
    assert_eq!(handshake("a/inner h/ class=internal ssl-passthrough=true", "h").passthrough, None);
    let all = "a/pass h/ ssl-passthrough=true \n a/inner h/in class=internal auth-tls-secret=ca";
    check(all, "h/ pass closed");
}

#[test]
fn too_many_snippets_close_their_host() {
    let lines = |count| {
        let line = |index| format!("a/n{index} h/ server-snippet=#{index}");
        (0..count).map(line).collect::<Vec<_>>().join("\n")
    };
    check(&lines(8), "h/ n0");
    check(&lines(9), "h/ n0 closed");
    let all = ingresses(&lines(9));
    assert_eq!(crate::conflicts(&all[0], all.iter().map(|ingress| &**ingress), &|_| true).len(), 1);
}

#[test]
fn an_outranked_ingress_changes_no_conflict_about_whole_hosts() {
    let kinds = [
        "",
        "auth-tls-secret=x",
        "auth-tls-secret=y second=0",
        "auth-tls-secret=x auth-tls-verify-client=off",
        "auth-tls-secret=y canary=true",
        "ssl-passthrough=true",
    ];
    let mut compared = 0;
    for (older, changed) in kinds.iter().flat_map(|older| kinds.map(|changed| (older, changed))) {
        for neighbor in [
            "a/c h/3 auth-tls-secret=x",
            "b/c h/3 auth-tls-secret=x",
            "a/c h/ ssl-passthrough=true",
        ] {
            let text = format!("a/a h/1 {older} \n a/b h/2 {changed} \n {neighbor}");
            let made = ingresses(&text);
            let all = [&*made[0], &*made[1], &*made[2]];
            if crate::is_outranked(all[1], &all) {
                let with = crate::conflicts(all[2], all.into_iter(), &|_| true);
                let without = crate::conflicts(all[2], [all[0], all[2]].into_iter(), &|_| true);
                assert_eq!(with, without, "{text}");
                compared += 1;
            }
        }
    }
    assert!(compared > 30, "{compared}");
}
