//! Creates and deletes more Services than there are node ports, through one server.
//!
//! The clients of all servers send at the same moments, so that they ask for the same free ports.

use http::Method;
use kontiki_json::{Value, json};
use rand::RngExt;

use super::{NAMESPACE, Workload};

/// Services of each client.
const NAMES: usize = 3;
const PERIOD_MILLISECONDS: u32 = 3000;

pub(super) async fn run(mut workload: Workload, server: String) {
    let all = format!("{NAMESPACE}/services");
    loop {
        let name = format!("{server}-{}", workload.random.random_range(0..NAMES));
        let (testbed, one) = (&workload.testbed, format!("{all}/{name}"));
        // Errors are ignored, because the recorded lists show the outcome.
        workload.tick(PERIOD_MILLISECONDS).await;
        let _ = testbed.send(&server, Method::DELETE, &one, &json!({})).await;
        workload.tick(PERIOD_MILLISECONDS / 4).await;
        let _ = testbed.send(&server, Method::POST, &all, &service(&name, 1)).await;
    }
}

/// Builds a NodePort Service with the given number of ports.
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
