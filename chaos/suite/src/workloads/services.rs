//! Creates and deletes more Services than there are node ports, through one server.
//!
//! The clients of all servers send at the same moments, so that they ask for the same free ports.

use http::Method;
use rand::Rng;
use serde_json::{Value, json};

use super::{NAMESPACE, Workload};
use crate::testbed::NODE_PORTS;

pub(super) async fn run(mut workload: Workload, server: String) {
    let all = format!("{NAMESPACE}/services");
    loop {
        workload.tick(1500).await;
        let name = format!("service-{}", workload.random.random_range(0..NODE_PORTS.len() + 2));
        let (method, path, body) = if workload.random.random_bool(0.65) {
            (Method::POST, all.clone(), service(&name, 1))
        } else {
            (Method::DELETE, format!("{all}/{name}"), json!({}))
        };
        // Lists show what came of it.
        let _ = workload.testbed.send(&server, method, &path, &body).await;
    }
}

/// A Service with so many node ports.
pub(crate) fn service(name: &str, ports: usize) -> Value {
    let ports: Vec<_> =
        (1..=ports).map(|port| json!({ "name": format!("p{port}"), "port": port })).collect();
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": { "name": name },
        "spec": { "type": "NodePort", "ports": ports },
    })
}
