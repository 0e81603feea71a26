//! Metrics of pulls and garbage collection, with the names of Kubernetes.

use std::{sync::LazyLock, time::Duration};

use kontiki_kubelet_core::metrics::{Counter, Histogram};
use prometheus::{IntCounterVec, register_int_counter_vec};

static REMOVED_IMAGES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "kubelet_image_garbage_collected_total",
        "Total number of images garbage collected by the kubelet, whether through disk usage or image age.",
        &["reason"]
    )
    .expect("the metric is registered once")
});

static PULL_SECONDS: Histogram = Histogram::new(
    "kubelet_image_pull_duration_seconds",
    "Duration of pulls, with their wait for a slot.",
    &["image_size_in_bytes"],
)
.with_buckets(&[
    1.0, 5.0, 10.0, 20.0, 30.0, 60.0, 120.0, 180.0, 240.0, 300.0, 360.0, 480.0, 600.0, 900.0,
    1200.0, 1800.0, 2700.0, 3600.0,
]);

static PROVIDER_SECONDS: Histogram = Histogram::new(
    "kubelet_credential_provider_plugin_duration",
    "Seconds that a credential provider ran.",
    &["plugin_name"],
);

static PROVIDER_ERRORS: Counter = Counter::new(
    "kubelet_credential_provider_plugin_errors_total",
    "Failures of a credential provider.",
    &["plugin_name"],
);

/// The labels for image sizes, each with its upper bound in MiB.
const SIZES: &[(u64, &str)] = &[
    (10, "0-10MB"),
    (100, "10MB-100MB"),
    (500, "100MB-500MB"),
    (1 << 10, "500MB-1GB"),
    (5 << 10, "1GB-5GB"),
    (10 << 10, "5GB-10GB"),
    (20 << 10, "10GB-20GB"),
    (30 << 10, "20GB-30GB"),
    (40 << 10, "30GB-40GB"),
    (60 << 10, "40GB-60GB"),
    (100 << 10, "60GB-100GB"),
];

/// Observes a successful pull.
pub(crate) fn observe_pull(bytes: u64, took: Duration) {
    let size = SIZES.iter().find(|(largest, _)| bytes <= largest << 20);
    PULL_SECONDS.observe(&[size.map_or("GT100GB", |(_, label)| label)], took);
}

/// Observes a run of a credential provider.
pub(crate) fn observe_provider(name: &str, succeeded: bool, took: Duration) {
    PROVIDER_SECONDS.observe(&[name], took);
    PROVIDER_ERRORS.count_if(!succeeded, &[name]);
}

/// Counts a removed image. The reason is `space` or `age`.
pub(crate) fn count_removed_image(reason: &str) {
    REMOVED_IMAGES.with_label_values(&[reason]).inc();
}
