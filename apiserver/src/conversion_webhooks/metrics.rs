//! Metrics of conversion webhooks, with upstream's names.

use std::{sync::LazyLock, time::Duration};

use kontiki_json::Value;
use prometheus::{
    HistogramVec, IntCounterVec, exponential_buckets, register_histogram_vec,
    register_int_counter_vec,
};

use super::response::Failure;

const OUTCOME: [&str; 2] = ["result", "failure_type"];

static REQUESTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "apiserver_conversion_webhook_request_total",
        "Counter for conversion webhook requests with success/failure and failure error type",
        &OUTCOME
    )
    .expect("the name is free")
});

static DURATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "apiserver_conversion_webhook_duration_seconds",
        "Conversion webhook request latency",
        &OUTCOME,
        vec![0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 20.0, 30.0, 45.0, 60.0]
    )
    .expect("the name is free")
});

static BY_DEFINITION: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "apiserver_crd_conversion_webhook_duration_seconds",
        "CRD webhook conversion duration in seconds",
        &["crd_name", "from_version", "to_version", "succeeded"],
        exponential_buckets(0.001, 2.0, 15).expect("the bounds are positive")
    )
    .expect("the name is free")
});

pub(super) fn observe(
    definition: &str,
    from: &str,
    to: &str,
    elapsed: Duration,
    converted: &Result<Vec<Value>, Failure>,
) {
    let from = from.rsplit('/').next().unwrap_or_default();
    let (result, cause, succeeded) = match converted {
        Ok(_) => ("success", "", "true"),
        Err(failure) => ("failure", failure.cause, "false"),
    };
    let seconds = elapsed.as_secs_f64();
    REQUESTS.with_label_values(&[result, cause]).inc();
    DURATIONS.with_label_values(&[result, cause]).observe(seconds);
    BY_DEFINITION.with_label_values(&[definition, from, to, succeeded]).observe(seconds);
}
