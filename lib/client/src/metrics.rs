//! Metrics of requests, with the names of client-go.

use std::{sync::LazyLock, time::Instant};

use http::{Method, Response};
use prometheus::{HistogramVec, IntCounterVec, register_histogram_vec, register_int_counter_vec};

/// The label `host` of the API server in this process.
pub(crate) const IN_PROCESS: &str = "localhost";

static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Requests to API servers by status code, server and method.";
    register_int_counter_vec!("rest_client_requests_total", help, &["code", "host", "method"])
        .expect("the name is free")
});

static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "rest_client_request_duration_seconds",
        "Time until the head of an API server's response has arrived.",
        &["host", "verb"],
        vec![0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0]
    )
    .expect("the name is free")
});

/// Waits for a response, and counts it.
pub(crate) async fn counted<B, E>(
    host: &str,
    method: Method,
    response: impl Future<Output = Result<Response<B>, E>>,
) -> Result<Response<B>, E> {
    let start = Instant::now();
    let response = response.await;
    let status = response.as_ref().map(Response::status);
    let code = status.as_ref().map_or("<error>", |status| status.as_str());
    REQUESTS.with_label_values(&[code, host, method.as_str()]).inc();
    DURATION.with_label_values(&[host, method.as_str()]).observe(start.elapsed().as_secs_f64());
    response
}
