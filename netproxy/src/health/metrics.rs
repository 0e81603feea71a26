//! Metrics over plain HTTP.

use std::sync::Arc;

use hyper::StatusCode;
use kontiki_base::{tasks::Tasks, telemetry};
use tokio::net::TcpListener;

use super::http::{self, HealthResponse};

/// The prefixes of the metrics for kube-proxy's port. The same process also has metrics of the
/// kubelet, and possibly of the API server and the store.
pub const OF_PROXY: &[&str] = &[
    "coredns_",
    "go_",
    "kontiki_announced_",
    "kontiki_client_",
    "kontiki_ingress_",
    "kontiki_network_",
    "kontiki_task_",
    "kubeproxy_",
    "kubernetes_",
    "nginx_ingress_",
    "process_",
    "rest_client_",
];

/// Serves `/metrics` with the names that begin with one of `prefixes`, until the tasks are stopped.
pub fn serve(listener: TcpListener, prefixes: &'static [&'static str], tasks: &Tasks) {
    tasks.spawn_permanent("metrics port", Arc::new(listener), move |listener, group| async move {
        let serve = http::serve(&listener, &group, move |path| match path {
            "/metrics" => response(prefixes),
            _ => http::response(StatusCode::NOT_FOUND, "text/plain", "404 page not found\n".into()),
        });
        serve.await;
    });
}

fn response(prefixes: &[&str]) -> HealthResponse {
    http::response(
        StatusCode::OK,
        "text/plain; version=0.0.4",
        telemetry::metrics_text_of(prefixes),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn metrics_of_the_api_are_not_served() {
        for name in ["apiserver_test_total", "kubeproxy_test_total"] {
            prometheus::register_int_counter!(name, "A test.").unwrap();
        }
        let body = response(OF_PROXY).into_body();
        let body = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains("kubeproxy_test_total 0") && !text.contains("apiserver_"), "{text}");
    }
}
