//! Tests of the restrictions for other controllers.

use expect_test::expect;
use k8s_openapi::api::{core::v1::Service, networking::v1::IngressClass};
use kontiki_api::Object;
use kontiki_json::json;
use kontiki_routing::Host;

use super::{ingresses, site};
use crate::{
    backend_problems,
    foreign::{self, ACCEPT},
    problems,
};

/// Each case has words of an Ingress that are joined by `&`. `T/` is Traefik's prefix.
#[track_caller]
fn check(cases: &str, closes: bool) {
    for case in cases.split_whitespace() {
        let words = case.replace('&', " ").replace("T/", "traefik.ingress.kubernetes.io/");
        let all = ingresses(&format!("a/main h/ {}", words.replace("ACCEPT", ACCEPT)));
        let routes = site(&all, &Host::parse("h"), false).routes;
        assert_eq!(routes[0].rules[0].action.closed, closes, "{case}");
        assert_eq!(problems(&all[0], None).len(), usize::from(closes), "{case}");
    }
}

#[test]
fn restrictions_close() {
    let cases = r#"T/router.middlewares=a-auth@kubernetescrd T/router.entryPoints=vpn
        T/router.tls.options=a-mtls@kubernetescrd T/router.entrypoints=web-internal
        ingress.kubernetes.io/auth-secret=users haproxy.org/allow-list=10.0.0.0/8
        haproxy.com/deny-list=0.0.0.0/0 haproxy.org/backend-config-snippet=x
        haproxy-ingress.github.io/oauth=oauth2_proxy projectcontour.io/tls-minimum-protocol-version=1.3
        konghq.com/plugins=key-auth konghq.com/headers.x-key=a alb.ingress.kubernetes.io/scheme=internal
        alb.ingress.kubernetes.io/auth-type=oidc alb.ingress.kubernetes.io/wafv2-acl-arn=arn
        appgw.ingress.kubernetes.io/use-private-ip=true nginx.org/basic-auth-secret=users
        ingress.kubernetes.io/configuration-snippet=deny ingress.kubernetes.io/server-snippet=deny
        ingress.kubernetes.io/limit-rpm=5 nginx.org/mergeable-ingress-type=minion
        nginx.org/listen-ports=8080 nsm.nginx.com/internal-route=true T/max-conn-amount=3
        T/rule-type=Path haproxy.org/request-redirect=other"#;
    check(cases, true);
}

#[test]
fn other_annotations_and_harmless_values_are_served() {
    let cases = r#"T/router.entrypoints=web,websecure T/router.priority=3 T/router.middlewares=
        nginx.org/redirect-to-https=false nginx.org/listen-ports=8080,80 T/rule-type=PathPrefixStrip
        T/router.tls=false haproxy.org/timeout-server=1m haproxy.org/allow-list=0.0.0.0/0
        konghq.com/strip-path=true konghq.com/protocols=http,https kubernetes.io/ingress.allow-http=true
        alb.ingress.kubernetes.io/scheme=internet-facing alb.ingress.kubernetes.io/auth-type=none
        alb.ingress.kubernetes.io/listen-ports=[{"HTTP":80},{"HTTPS":443}]"#;
    check(cases, false);
}

#[test]
fn a_redirect_replaces_a_demand_for_https() {
    for demand in [
        "T/router.entrypoints=websecure",
        "T/router.tls=true",
        "T/ssl-redirect=true",
        "nginx.org/redirect-to-https=True",
        "nginx.org/ssl-redirect=true",
        "kubernetes.io/ingress.allow-http=false",
        "konghq.com/protocols=https",
        "networking.gke.io/v1beta1.FrontendConfig=redirect",
        r#"alb.ingress.kubernetes.io/listen-ports=[{"HTTPS":443}]"#,
    ] {
        check(&format!("{demand} {demand}&tls=other {demand}&tls=h&ssl-redirect=false"), true);
        check(&format!("{demand}&tls=h {demand}&force-ssl-redirect=true"), false);
    }
}

#[test]
fn only_what_is_named_is_accepted() {
    let accepted =
        "T/router.middlewares=a,b&ACCEPT=b,a T/router.middlewares=a&ACCEPT=T/router.middlewares
        enable-modsecurity=true&ACCEPT=nginx.ingress.kubernetes.io/enable-modsecurity";
    check(accepted, false);
    check("T/router.middlewares=a,b&ACCEPT=a T/router.entrypoints=vpn&ACCEPT=true,vpn", true);

    let class = IngressClass::from_value(json!({"metadata": {"annotations": {ACCEPT: "a"}}}));
    let ingress = &ingresses("a/main h/ konghq.com/plugins=a")[0];
    assert_eq!(problems(ingress, Some(&class.unwrap())), []);
}

#[test]
fn a_restriction_of_a_service_closes_only_its_rules() {
    let all = ingresses(
        "a/admin h/admin service=staff
         a/main h/
         a/canary h/ service=staff canary=true canary-weight=100",
    );
    let routes = site(&all, &Host::parse("h"), false).routes;
    let actions = routes.iter().take(2).map(|route| &route.rules[0].action);
    let seen: Vec<_> =
        actions.map(|action| (action.closed, action.backend_keys().count())).collect();
    assert_eq!(seen, [(true, 0), (false, 1)]);
}

#[test]
fn the_labels_of_traefik_1_count_as_annotations() {
    let keys = ["traefik.frontend.entryPoints", "traefik.frontend.priority", "whitelist"];
    assert_eq!(keys.map(foreign::may_restrict), [true, false, false]);
}

#[test]
fn a_snippet_for_the_server_closes_the_whole_host() {
    for (key, closes) in [
        ("ingress.kubernetes.io/server-snippet", true),
        ("nginx.org/server-snippets", true),
        ("nginx.org/location-snippets", false),
    ] {
        let all = ingresses(&format!("a/admin h/admin {key}=deny\na/main h/"));
        let routes = site(&all, &Host::parse("h"), false).routes;
        let main = routes.iter().find(|route| route.source.key.name == "main").unwrap();
        assert_eq!(main.rules[0].action.closed, closes, "{key}");
    }
}

#[test]
fn events_name_the_annotation_and_the_remedy() {
    let ingress = &ingresses("a/main h/ konghq.com/plugins=acl,cors konghq.com/protocols=https")[0];
    let annotations = json!({"cloud.google.com/backend-config": "{}"});
    let service = Service::from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
    let all = [problems(ingress, None), backend_problems(ingress, |_| Some(&service))].concat();
    let messages: Vec<String> = all.into_iter().map(|problem| problem.message).collect();
    expect![[r#"
        annotation konghq.com/plugins may restrict access, and is not applied here, so all requests get 503; replace it as in docs/network/ingress-access.md, or accept its loss by adding "acl,cors" to the annotation kontiki.dev/accept-unenforced
        annotation konghq.com/protocols allows only HTTPS, and is not applied here, so all requests get 503; redirect to HTTPS, as by kontiki.dev/force-ssl-redirect on an Ingress, or accept its loss by adding "konghq.com/protocols" to the annotation kontiki.dev/accept-unenforced
        Service "web": annotation cloud.google.com/backend-config may restrict access, and is not applied here, so its requests get 503; replace it as in docs/network/ingress-access.md, or accept its loss by adding "cloud.google.com/backend-config" to the annotation kontiki.dev/accept-unenforced there"#]]
    .assert_eq(&messages.join("\n"));
}
