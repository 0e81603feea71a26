//! Status and Events for given clusters.

use expect_test::expect;

use super::*;
use crate::testing;

const CLUSTER: &str = r#"
    IngressClass kontiki {"spec": {"controller": "kontiki.dev/ingress"}}
    IngressClass other {"spec": {"controller": "example.com/x"}}
    Node a {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}, {"type": "ExternalIP", "address": "192.0.2.1"}]}}
    Node b {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.2"}]}}
    Node c {"status": {"conditions": [{"type": "Ready", "status": "False"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.3"}]}}
    Service web {"spec": {"ports": [{"port": 80}]}}
"#;

fn check(cluster: &str, expected: &expect_test::Expect) {
    let cache = testing::cache(&format!("{CLUSTER}\n{cluster}"));
    let plan = IngressController.plan(&cache, &testing::key("shop"), testing::context());
    testing::check(&plan, expected);
}

#[test]
fn status_has_the_addresses_of_ready_nodes_that_serve() {
    let ingress = r#"Ingress shop {"spec": {"ingressClassName": "kontiki", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}"#;
    check(
        ingress,
        &expect![
            "status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}"
        ],
    );
    let chosen = r#"Node d labels=node-role.kubernetes.io/ingress:yes {"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.4"}]}}"#;
    check(
        &format!("{ingress}\n{chosen}"),
        &expect!["status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.4}]}}}"],
    );
    let stale = chosen.replacen('{', r#"{"spec": {"taints": [{"key": "node.kubernetes.io/not-ready", "value": "stale-rules", "effect": "NoSchedule"}]}, "#, 1);
    check(
        &format!("{ingress}\n{stale}"),
        &expect!["status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.4}]}}}"],
    );
}

#[test]
fn a_bound_class_has_only_its_own_addresses() {
    let bound = |annotation: &str| {
        format!(
            r#"IngressClass inner {{"metadata": {{"annotations": {{{annotation}}}}}, "spec": {{"controller": "kontiki.dev/ingress"}}}}
            Ingress shop {{"spec": {{"ingressClassName": "inner"}}, "status": {{"loadBalancer": {{"ingress": [{{"ip": "192.0.2.1"}}]}}}}}}"#
        )
    };
    check(
        &bound(r#""kontiki.dev/addresses": "10.0.0.0/8""#),
        &expect![
            "status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.1}, {ip:10.0.0.2}]}}}"
        ],
    );
    check(
        &bound(r#""kontiki.dev/node-groups": "office""#),
        &expect!["status Ingress shop {status:{loadBalancer:{ingress:null}}}"],
    );
}

#[test]
fn a_class_that_has_yielded_the_default_causes_no_warning() {
    check(
        r#"IngressClass former {"metadata": {"annotations": {"kontiki.dev/default-yielded": "true"}}, "spec": {"controller": "kontiki.dev/ingress"}}
        Ingress shop age=100 {"spec": {"ingressClassName": "former"}}"#,
        &expect![
            "status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}"
        ],
    );
}

#[test]
fn event_tells_why_an_ingress_is_closed() {
    check(
        r#"Ingress shop age=100 {"metadata": {"annotations": {"nginx.ingress.kubernetes.io/server-snippet": "root /srv;"}}, "spec": {"ingressClassName": "kontiki"}}"#,
        &expect![[r#"
            status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
            InvalidAnnotation: annotation nginx.ingress.kubernetes.io/server-snippet: the directive "root" is not supported here, so all requests get 503"#]],
    );
}

#[test]
fn other_classes_are_left_alone() {
    check(
        r#"Ingress shop {"spec": {"ingressClassName": "other"}}"#,
        &expect!["because nodes do not serve its class"],
    );
    check("Ingress shop", &expect!["because nodes do not serve its class"]);
}

#[test]
fn events_tell_what_is_missing_unless_the_ingress_is_new() {
    let ingress = |age: u32| {
        let backend = |name: &str, port: u16| {
            format!(
                r#"{{"path": "/", "pathType": "Prefix", "backend": {{"service": {{"name": "{name}", "port": {{"number": {port}}}}}}}}}"#
            )
        };
        let paths = [backend("web", 81), backend("gone", 80)].join(", ");
        format!(
            r#"Ingress shop age={age} {{"metadata": {{"annotations": {{"kontiki.dev/proxy-body-size": "big"}}}}, "spec": {{"ingressClassName": "kontiki", "tls": [{{"secretName": "shop-tls"}}], "rules": [{{"http": {{"paths": [{paths}]}}}}]}}}}"#
        )
    };
    check(
        &ingress(100),
        &expect![[r#"
        status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
        InvalidAnnotation: annotation kontiki.dev/proxy-body-size: "big" is not a size like 8m
        BackendNotFound: Service "web" has no port 81
        BackendNotFound: Service "gone" not found
        SecretNotFound: Secret "shop-tls" not found; its hosts get a self-signed certificate"#]],
    );
    check(
        &ingress(4),
        &expect![[r#"
        status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
        InvalidAnnotation: annotation kontiki.dev/proxy-body-size: "big" is not a size like 8m
        recheck after 6 s"#]],
    );
}

#[test]
fn event_tells_of_a_class_that_does_not_exist() {
    check(
        r#"Ingress shop age=100 {"spec": {"ingressClassName": "nginx"}}"#,
        &expect![[r#"
        ClassNotFound: IngressClass "nginx" not found; install its controller, or name a class of `kubectl get ingressclass`
        because nodes do not serve its class"#]],
    );
}

#[test]
fn events_tell_what_annotations_lack() {
    check(
        r#"Ingress shop age=100 {"metadata": {"annotations": {"kontiki.dev/canary": "true", "kontiki.dev/default-backend": "pages", "kontiki.dev/proxy-ssl-secret": "ca"}}, "spec": {"ingressClassName": "kontiki", "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}"#,
        &expect![[r#"
        status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}, {ip:192.0.2.1}]}}}
        HostConflict: host *: the canary gets no requests for "/"; another Ingress of its namespace needs the same path and pathType
        BackendNotFound: Service "pages" not found
        SecretNotFound: Secret "ca" not found; the requests that need it are refused"#]],
    );
}

#[test]
fn event_tells_of_a_path_that_another_namespace_serves_at_the_same_address() {
    let class = |name: &str, range: &str| {
        format!(
            r#"IngressClass {name} {{"metadata": {{"annotations": {{"kontiki.dev/addresses": "{range}"}}}}, "spec": {{"controller": "kontiki.dev/ingress"}}}}"#
        )
    };
    let ingress = |head: &str, class: &str, path: &str| {
        format!(
            r#"Ingress {head} {{"spec": {{"ingressClassName": "{class}", "rules": [{{"host": "h", "http": {{"paths": [{{"path": "{path}", "pathType": "Prefix", "backend": {{"service": {{"name": "web", "port": {{"number": 80}}}}}}}}]}}}}]}}}}"#
        )
    };
    let objects = [
        class("inner", "10.0.0.2/32"),
        class("wide", "10.0.0.0/8"),
        class("outer", "192.0.2.0/24"),
        ingress("shop age=100", "inner", "/admin/"),
        ingress("older namespace=a age=200", "wide", "/admin"),
        ingress("elsewhere namespace=b age=200", "outer", "/admin"),
        ingress("foreign namespace=c age=200", "other", "/admin"),
        ingress("younger namespace=d age=50", "inner", "/admin"),
    ];
    check(
        &objects.join("\n"),
        &expect![[r#"
        status Ingress shop {status:{loadBalancer:{ingress:[{ip:10.0.0.2}]}}}
        HostConflict: the older Ingress a/older gets the requests for the path "/admin/", without the restrictions of this one; remove one of the two paths"#]],
    );
}
