//! Tests of the routes and Events that Ingresses produce.

mod events;
mod foreign;
mod routes;

use std::sync::Arc;

use k8s_openapi::api::{
    core::v1::Service,
    networking::v1::{Ingress, IngressClass},
};
use kontiki_api::Object;
use kontiki_json::json;
use kontiki_routing::Host;

use crate::{Site, Sources};

/// Parses one Ingress per line, oldest first: `NAMESPACE/NAME HOST/PATH NAME=VALUE...`. An Ingress
/// without a path gets a default backend, unless `service` is empty. The names `class`, `tls`,
/// `type`, `service` and `port` set spec fields, `second` sets the time of creation, and other
/// names set annotations.
fn ingresses(lines: &str) -> Vec<Arc<Ingress>> {
    let parse_line = |(mut second, line): (usize, &str)| {
        let mut words = line.split_whitespace();
        let (namespace, name) = words.next().unwrap().split_once('/').unwrap();
        let url = words.next().unwrap().trim_start_matches('-');
        let (host, path) = url.split_at(url.find('/').unwrap_or(url.len()));
        let mut annotations = json!({});
        let mut spec = json!({});
        let mut kind = "Prefix";
        let mut service = "web";
        let mut port = 80;
        for (key, value) in words.map(|word| word.split_once('=').unwrap()) {
            match key {
                "tls" => {
                    let hosts: Vec<&str> = value.split_terminator(',').collect();
                    spec["tls"] = json!([{"hosts": hosts, "secretName": name}]);
                }
                "class" => spec["ingressClassName"] = json!(value),
                "second" => second = value.parse().unwrap(),
                "type" => kind = value,
                "service" => service = value,
                "port" => port = value.parse().unwrap(),
                _ => {
                    let prefix =
                        if key.contains('/') { "" } else { "nginx.ingress.kubernetes.io/" };
                    annotations[format!("{prefix}{key}").as_str()] =
                        json!(value.replace("\\n", "\n"));
                }
            }
        }
        let backend = json!({"service": {"name": service, "port": {"number": port}}});
        if !url.is_empty() {
            spec["rules"] = json!([{"host": host}]);
        }
        if !path.is_empty() {
            let paths = json!([{"path": path, "pathType": kind, "backend": backend}]);
            spec["rules"] = json!([{"host": host, "http": {"paths": paths}}]);
        } else if !service.is_empty() {
            spec["defaultBackend"] = backend;
        }
        let metadata = json!({
            "namespace": namespace, "name": name, "annotations": annotations,
            "creationTimestamp": format!("2026-01-01T00:00:{second:02}Z"),
        });
        Arc::new(Ingress::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
    };
    lines.trim().lines().enumerate().map(parse_line).collect()
}

fn site(all: &[Arc<Ingress>], host: &Host, external_names: bool) -> Site {
    let metadata =
        json!({"name": "internal", "annotations": {"kontiki.dev/addresses": "10.0.0.1"}});
    let internal = IngressClass::from_value(json!({"metadata": metadata})).unwrap();
    let sources = Sources {
        ingresses: &|host| {
            all.iter()
                .rev()
                .filter(|ingress| crate::hosts(ingress).contains(host))
                .cloned()
                .collect()
        },
        service: &|key| {
            let grpc = json!({"name": "grpc", "port": 9000, "appProtocol": "kubernetes.io/h2c"});
            let spec = match key.name.as_str() {
                "web" => json!({"ports": [{"name": "http", "port": 80}, grpc]}),
                "staff" => {
                    let metadata = json!({"annotations": {"konghq.com/plugins": "key-auth"}});
                    let service = json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}});
                    return Some(Arc::new(Service::from_value(service).unwrap()));
                }
                "far" => json!({"type": "ExternalName", "externalName": "far.example"}),
                _ => return None,
            };
            Some(Arc::new(Service::from_value(json!({"spec": spec})).unwrap()))
        },
        classes: &[Arc::new(internal)],
        certifies: &|secret, name| name.ends_with(&secret.name),
        external_names,
    };
    crate::site(host, &sources)
}
