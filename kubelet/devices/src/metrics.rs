//! Metrics of device plugins and DRA drivers, with the names of Kubernetes.

use std::{sync::LazyLock, time::Duration};

use prometheus::{
    DEFAULT_BUCKETS, HistogramVec, IntCounterVec, exponential_buckets, register_histogram_vec,
    register_int_counter_vec,
};

static REGISTRATIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "kubelet_device_plugin_registration_total",
        "Cumulative number of device plugin registrations. Broken down by resource name.",
        &["resource_name"]
    )
    .expect("the metric is registered once")
});
static ALLOCATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "kubelet_device_plugin_alloc_duration_seconds",
        "Duration in seconds to serve a device plugin Allocation request. Broken down by resource name.",
        &["resource_name"],
        DEFAULT_BUCKETS.to_vec()
    )
    .expect("the metric is registered once")
});

/// Counts a plugin that has registered.
pub(crate) fn count_registration(resource: &str) {
    REGISTRATIONS.with_label_values(&[resource]).inc();
}

/// Observes how long a plugin took to allocate devices.
pub(crate) fn observe_allocation(resource: &str, took: Duration) {
    ALLOCATIONS.with_label_values(&[resource]).observe(took.as_secs_f64());
}

/// 15 buckets from 0.1 to 40 seconds, as in Kubernetes.
fn claim_buckets() -> Vec<f64> {
    exponential_buckets(0.1, 400_f64.powf(1.0 / 14.0), 15).expect("the limits are valid")
}

static PREPARATIONS: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "dra_operations_duration_seconds",
        "Latency histogram in seconds for the duration of handling all ResourceClaims referenced by a pod when the pod starts or stops.",
        &["operation_name", "is_error"],
        claim_buckets()
    )
    .expect("the metric is registered once")
});
static DRA_CALLS: LazyLock<HistogramVec> = LazyLock::new(|| {
    register_histogram_vec!(
        "dra_grpc_operations_duration_seconds",
        "Duration in seconds of the DRA gRPC operations",
        &["driver_name", "method_name", "grpc_status_code"],
        claim_buckets()
    )
    .expect("the metric is registered once")
});

/// Observes how long it took to prepare a pod's claims, or to undo it.
pub(crate) fn observe_preparation(operation: &str, is_error: bool, took: Duration) {
    let is_error = if is_error { "true" } else { "false" };
    PREPARATIONS.with_label_values(&[operation, is_error]).observe(took.as_secs_f64());
}

pub(crate) fn observe_dra_call(driver: &str, method: &str, code: &str, took: Duration) {
    DRA_CALLS.with_label_values(&[driver, method, code]).observe(took.as_secs_f64());
}
