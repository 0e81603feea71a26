//! What a node serves for given Ingresses.

use std::fmt::Write as _;

use expect_test::{Expect, expect};
use kontiki_api::yaml;

use super::*;

const SERVICES: &str = "
metadata: {namespace: shop, name: web}
spec: {ports: [{name: http, port: 80}, {name: grpc, port: 9000, appProtocol: kubernetes.io/h2c}]}
";

/// Ingresses as YAML documents, without kind and namespace. Their order is their age.
fn planned(ingresses: &str) -> Plan {
    let ingresses = ingresses.split("\n---\n").enumerate().map(|(age, text)| {
        let mut value = yaml(text);
        value["metadata"]["namespace"] = "shop".into();
        value["metadata"]["creationTimestamp"] = format!("2026-01-01T00:00:0{age}Z").into();
        if value["spec"]["ingressClassName"].is_null() {
            value["spec"]["ingressClassName"] = "kontiki".into();
        }
        Arc::new(Ingress::from_value(value).unwrap())
    });
    let mut ingresses: Vec<_> = ingresses.collect();
    ingresses.reverse();
    let class = |name: &str, controller: &str| {
        let value =
            kontiki_json::json!({"metadata": {"name": name}, "spec": {"controller": controller}});
        Arc::new(IngressClass::from_value(value).unwrap())
    };
    let classes = [class("kontiki", "kontiki.dev/ingress"), class("nginx", "k8s.io/ingress-nginx")];
    let service = Arc::new(Service::from_value(yaml(SERVICES)).unwrap());
    plan(ingresses, &classes, |key| (key.name == "web").then(|| service.clone()))
}

fn yaml(text: &str) -> kontiki_json::Value {
    yaml::first(text).unwrap().value
}

/// Where requests go, one `HOST/PATH` a line.
fn check(ingresses: &str, requests: &[&str], expected: &Expect) {
    let plan = planned(ingresses);
    let mut text = String::new();
    for request in requests {
        let (host, path) = request.split_at(request.find('/').unwrap());
        let _ = write!(text, "{request} -> ");
        let _ = match plan.routes.find(host, path) {
            None => writeln!(text, "nothing"),
            Some(target) => {
                let port = target.backend.as_ref().map_or("missing".to_owned(), |backend| {
                    format!("{} {:?}", backend.port, backend.protocol)
                });
                let (name, service) = (&target.ingress.name, &target.service);
                let redirect = if target.redirect { " redirected" } else { "" };
                writeln!(text, "{name}: {service} {port}{redirect}")
            }
        };
    }
    for (host, secret) in &plan.certificates {
        let _ = writeln!(text, "certificate of {host:?}: {secret}");
    }
    expected.assert_eq(&text);
}

#[test]
fn rules_of_several_ingresses_for_one_host_are_joined_and_the_oldest_wins() {
    check(
        "
metadata: {name: shop}
spec:
  tls: [{hosts: [shop.example], secretName: shop-tls}]
  rules:
  - host: shop.example
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {name: http}}}}]}
---
metadata: {name: solver}
spec:
  rules:
  - host: shop.example
    http:
      paths:
      - path: /.well-known/acme-challenge/token
        pathType: ImplementationSpecific
        backend: {service: {name: solver, port: {number: 8089}}}
---
metadata: {name: later}
spec:
  rules:
  - host: shop.example
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 9000}}}}
      - {path: /grpc, pathType: Exact, backend: {service: {name: web, port: {number: 9000}}}}
",
        &["shop.example/", "shop.example/.well-known/acme-challenge/token", "shop.example/grpc", "x/"],
        &expect![[r#"
            shop.example/ -> shop: web http Http1 redirected
            shop.example/.well-known/acme-challenge/token -> solver: solver missing redirected
            shop.example/grpc -> later: web grpc H2c redirected
            x/ -> nothing
            certificate of Exact("shop.example"): shop/shop-tls
        "#]],
    );
}

#[test]
fn default_backend_stays_with_the_hosts_of_its_rules() {
    check(
        "
metadata: {name: own}
spec: {rules: [{host: a}], defaultBackend: {service: {name: web, port: {number: 80}}}}
",
        &["a/x", "b/x"],
        &expect![[r#"
            a/x -> own: web http Http1
            b/x -> nothing
        "#]],
    );
}

#[test]
fn default_backend_gets_what_no_rule_matches() {
    check(
        "
metadata: {name: rules, annotations: {kontiki.dev/ssl-redirect: 'false'}}
spec:
  tls: [{secretName: all}]
  rules:
  - host: '*.example'
    http: {paths: [{path: /a, pathType: Prefix, backend: {service: {name: web, port: {number: 1}}}}]}
---
metadata: {name: default, annotations: {kontiki.dev/backend-protocol: GRPC}}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
",
        &["a.example/a", "a.example/b", "b/a"],
        &expect![[r#"
            a.example/a -> rules: web missing
            a.example/b -> default: web http H2c
            b/a -> default: web http H2c
            certificate of Wildcard("example"): shop/all
        "#]],
    );
}

#[test]
fn ingresses_of_other_classes_are_not_served() {
    let plan = planned(
        "
metadata: {name: other}
spec: {ingressClassName: nginx, defaultBackend: {service: {name: web, port: {number: 80}}}}
---
metadata: {name: unknown}
spec: {ingressClassName: none, defaultBackend: {service: {name: web, port: {number: 80}}}}
",
    );
    assert!(plan.routes.is_empty());
}
