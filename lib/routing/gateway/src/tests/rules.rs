//! Matches, filters, timeouts and retries.

use std::time::Duration;

use http::{Method, StatusCode};
use kontiki_routing::{
    Match, Path, Pattern, Rule, Text,
    action::{Action, Filter, HeaderChanges, PathChange, Redirect, Settings, Template},
};

use super::world::{World, yaml};
use crate::Addresses;

const WEB: &str = "backendRefs: [{name: web, port: 80}]";

fn rule(kind: &str, fields: &str) -> Rule {
    let mut world = World::with("HTTP 80");
    world.route(kind, &format!("{{{fields}}}"));
    world.translate("route").routes.remove(0).rules.remove(0)
}

fn filters(filter: &str) -> Vec<Filter> {
    let fields = format!("matches: [{{path: {{value: /old/}}}}], filters: [{{{filter}}}]");
    rule("HTTPRoute", &fields).action.filters
}

#[test]
fn matches_are_translated() {
    let exact = |text: &str| Text::Exact(text.to_owned());
    let pattern = |text| Pattern::whole(text).unwrap();
    let headers = vec![("a".parse().unwrap(), exact("one"))];
    let query = vec![("a".to_owned(), exact("one")), ("A".to_owned(), exact("two"))];
    let twice = "[{name: a, value: one}, {name: A, value: two}, {name: a, value: three}]";
    for (written, expected) in [
        ("", Match::default()),
        ("{path: {value: /a/}}", Path::prefix("/a").into()),
        ("{path: {type: Exact, value: /a/}}", Path::exact("/a/").into()),
        ("{path: {type: RegularExpression, value: /a.}}", Path::Pattern(pattern("/a.")).into()),
        ("{method: PUT}", Match { method: Some(Method::PUT), ..Match::default() }),
        (&format!("{{headers: {twice}}}"), Match { headers, ..Match::default() }),
        (&format!("{{queryParams: {twice}}}"), Match { query, ..Match::default() }),
    ] {
        assert_eq!(rule("HTTPRoute", &format!("matches: [{written}]")).matches, [expected]);
    }
    for (written, service, method) in [
        ("service: a.B, method: C", Some(exact("a.B")), Some(exact("C"))),
        ("service: a.B", Some(exact("a.B")), None),
        ("type: RegularExpression, method: C.", None, Some(Text::Pattern(pattern("C.")))),
    ] {
        let found = rule("GRPCRoute", &format!("matches: [{{method: {{{written}}}}}]")).matches;
        assert_eq!(found, [Path::Grpc { service, method }.into()]);
    }
}

#[test]
fn redirects_and_rewrites_are_translated() {
    let plain =
        Redirect { status: StatusCode::FOUND, https: None, host: None, port: None, path: None };
    assert_eq!(filters("requestRedirect: {}"), [Filter::Redirect(Box::new(plain))]);
    let full = Redirect {
        status: StatusCode::PERMANENT_REDIRECT,
        https: Some(true),
        host: Some("a.test".to_owned()),
        port: Some(8443),
        path: Some(PathChange::Full("/new".to_owned())),
    };
    let written = "requestRedirect: {statusCode: 308, scheme: https, hostname: a.test, port: 8443, \
                   path: {type: ReplaceFullPath, replaceFullPath: /new}}";
    assert_eq!(filters(written), [Filter::Redirect(Box::new(full))]);
    let written =
        "urlRewrite: {hostname: a.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /$1}}";
    let prefix = PathChange::Prefix { matched: "/old".to_owned(), with: "/$1".to_owned() };
    assert_eq!(filters(written), [Filter::Host(Template::literal("a.test")), Filter::Path(prefix)]);
}

#[test]
fn headers_are_changed_for_a_rule_or_for_one_backend() {
    let written = "{set: [{name: a, value: b}, {name: A, value: c}], \
                   add: [{name: d, value: \"$host\\n\"}], remove: [E]}";
    let header = |name: &str, value: &str| vec![(name.parse().unwrap(), value.parse().unwrap())];
    let remove = vec!["e".parse().unwrap()];
    let changes = HeaderChanges { set: header("a", "b"), add: header("d", "$host"), remove };
    let found = filters(&format!("responseHeaderModifier: {written}"));
    assert_eq!(found, [Filter::ResponseHeaders(changes.clone())]);
    let own = format!("weight: 7, filters: [{{requestHeaderModifier: {written}}}]");
    let fields = format!("backendRefs: [{{name: web, port: 80, {own}}}, {{name: web, port: 80}}]");
    let backends = rule("HTTPRoute", &fields).action.backends.into_iter();
    let found: Vec<_> = backends.map(|backend| (backend.weight, backend.filters)).collect();
    assert_eq!(found, [(7, vec![Filter::RequestHeaders(changes)]), (1, vec![])]);
}

#[test]
fn cors_has_its_lists_as_headers() {
    let found =
        filters("cors: {allowOrigins: ['*'], allowMethods: [GET, PUT], exposeHeaders: [a]}");
    let [Filter::Cors(cors)] = &found[..] else { panic!("{found:?}") };
    assert_eq!(cors.origins, ["*"]);
    assert_eq!(cors.methods.as_ref().unwrap(), "GET, PUT");
    assert_eq!(cors.expose.as_ref().unwrap(), "a");
    assert_eq!((&cors.headers, cors.credentials, cors.max_age), (&None, false, 5));
}

#[test]
fn mirror_has_a_share_and_needs_a_grant() {
    for (share, expected) in [
        ("", (100, 100)),
        ("percent: 0", (0, 100)),
        ("fraction: {numerator: 3}", (3, 100)),
        ("fraction: {numerator: 1, denominator: 8}", (1, 8)),
    ] {
        let found =
            filters(&format!("requestMirror: {{backendRef: {{name: web, port: 80}}, {share}}}"));
        assert!(
            matches!(&found[..], [Filter::Mirror(mirror)] if mirror.fraction == expected),
            "{share}"
        );
    }
    let mut world = World::with("HTTP 80");
    let mirror = "{requestMirror: {backendRef: {namespace: other, name: web, port: 80}}}";
    world.route("HTTPRoute", &format!("{{{WEB}, filters: [{mirror}]}}"));
    assert_eq!(world.entries("route", "parents"), ["!ResolvedRefs:RefNotPermitted"]);
    assert_eq!(world.translate("route").routes[0].rules, [rule("HTTPRoute", WEB)]);
}

#[test]
fn timeouts_replace_the_limit_on_silence() {
    let minute = Duration::from_secs(60);
    let never = Settings::NO_TIMEOUT;
    for (kind, fields, expected) in [
        ("HTTPRoute", "timeouts: {}", (minute, None, None)),
        ("GRPCRoute", "", (never, None, None)),
        ("HTTPRoute", "timeouts: {request: 0s}", (never, None, None)),
        ("HTTPRoute", "timeouts: {request: 1h1m}", (never, Some(minute * 61), None)),
        ("HTTPRoute", "timeouts: {backendRequest: 500ms}", (never, None, Some(minute / 120))),
    ] {
        let found = rule(kind, fields).action.settings;
        assert_eq!((found.read_timeout, found.request_timeout, found.attempt_timeout), expected);
    }
}

#[test]
fn retries_come_after_the_first_attempt() {
    for (written, attempts) in
        [("", 4), ("attempts: 2", 3), ("attempts: -1", 1), ("attempts: 9999999999", u32::MAX)]
    {
        let rule = rule("HTTPRoute", &format!("retry: {{codes: [503], backoff: 1s, {written}}}"));
        let retry = &rule.action.settings.retry;
        assert_eq!((retry.attempts, &retry.statuses[..]), (attempts, &[503][..]));
        assert_eq!((retry.backoff.as_secs(), retry.on_timeout), (1, true));
    }
}

#[test]
fn invalid_rule_answers_with_an_error_and_spares_the_others() {
    for fields in [
        "filters: [{type: ExternalAuth, externalAuth: {}}]",
        "filters: [{requestHeaderModifier: {set: [{name: a, value: \"b\\r\\nc: d\"}]}}]",
        "filters: [{requestHeaderModifier: {remove: [Content-Length]}}]",
        "filters: [{responseHeaderModifier: {remove: ['a b']}}]",
        "filters: [{requestRedirect: {scheme: ftp}}]",
        "filters: [{requestRedirect: {statusCode: 200}}]",
        "filters: [{urlRewrite: {hostname: 'a@b'}}]",
        "filters: [{urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: '/ HTTP/1.0'}}}]",
        "matches: [{path: {type: Exact}}], filters: [{urlRewrite: {path: {type: ReplacePrefixMatch}}}]",
        "matches: [{}, {path: {type: RegularExpression, value: '/(?!a)'}}]",
        "matches: [{}, {headers: [{type: Future, name: a}]}]",
        "timeouts: {request: soon}",
        "sessionPersistence: {type: Cookie}",
    ] {
        let mut world = World::with("HTTP 80");
        world.route("HTTPRoute", &format!("{{{WEB}}}, {{{WEB}, {fields}}}"));
        let expected = ["PartiallyInvalid:UnsupportedValue"];
        assert_eq!(world.entries("route", "parents"), expected, "{fields}");
        let message = world.status("route")["parents"][0]["conditions"][2]["message"].take();
        assert!(message.as_str().unwrap().starts_with("Dropped Rule 1: "), "{message}");
        let rules = world.translate("route").routes.remove(0).rules;
        assert_eq!(rules[0], rule("HTTPRoute", WEB));
        assert_eq!((rules[1].matches.len(), &rules[1].action), (1, &Action::default()), "{fields}");
    }
}

#[test]
fn route_without_a_valid_rule_is_refused_and_stays_closed() {
    for (filters, expected) in [
        ("{requestRedirect: {}}, {urlRewrite: {}}", "!Accepted:IncompatibleFilters"),
        ("{extensionRef: {kind: Login}}", "!Accepted:UnsupportedValue !ResolvedRefs:InvalidKind"),
    ] {
        let mut world = World::with("HTTP 80");
        world.route("HTTPRoute", &format!("{{{WEB}, filters: [{filters}]}}"));
        assert_eq!(world.entries("route", "parents"), [expected]);
        assert_eq!(world.status("edge")["listeners"][0]["attachedRoutes"].as_u64(), Some(0));
        assert_eq!(world.translate("route").routes[0].rules[0].action, Action::default());
    }
}

#[test]
fn restrictions_that_are_not_applied_close_a_route() {
    let ranges = "{service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}";
    let accepted = "{konghq.com/plugins: cors, kontiki.dev/accept-unenforced: cors}";
    for (object, annotations, is_shared, is_closed) in [
        ("route", "{konghq.com/plugins: key-auth}", false, true),
        ("route", accepted, false, false),
        ("edge", "{konghq.com/plugins: key-auth}", false, true),
        ("edge", accepted, false, false),
        ("infrastructure", ranges, true, true),
        ("infrastructure", ranges, false, false),
    ] {
        let mut world = World::with("HTTP 80");
        if is_shared {
            world.addresses = Addresses::Shared(Vec::new());
        }
        world.route("HTTPRoute", "{backendRefs: [{name: web, port: 80}]}");
        let holder = match object {
            "infrastructure" => &mut world.object("edge")["spec"]["infrastructure"],
            name => &mut world.object(name)["metadata"],
        };
        holder["annotations"] = yaml(annotations);
        let action = &world.translate("route").routes[0].rules[0].action;
        assert_eq!(action.closed, is_closed, "{object} {annotations}");
    }
}

#[test]
fn uploads_are_buffered_unless_the_route_turns_that_off() {
    for (annotations, buffers) in
        [("{}", true), ("{kontiki.dev/proxy-request-buffering: 'off'}", false)]
    {
        let mut world = World::with("HTTP 80");
        world.route("HTTPRoute", "{backendRefs: [{name: web, port: 80}]}");
        world.object("route")["metadata"]["annotations"] = yaml(annotations);
        let action = &world.translate("route").routes[0].rules[0].action;
        assert_eq!(action.settings.buffers_requests, buffers, "{annotations}");
    }
}
