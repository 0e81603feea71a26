//! The kubelet's metrics, with the names of Kubernetes.

pub mod node;
pub mod pods;
pub mod resources;

use std::{sync::LazyLock, time::Duration};

use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_kubelet_core::spec::{PodExt, ProbeKind};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry,
    TextEncoder, register_histogram, register_int_counter_vec, register_int_gauge,
    register_int_gauge_vec,
};

static RUNNING_PODS: LazyLock<IntGauge> = LazyLock::new(|| {
    register_int_gauge!("kubelet_running_pods", "Number of pods that have a running pod sandbox")
        .expect("the metric is registered once")
});
static RUNNING_CONTAINERS: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    register_int_gauge_vec!(
        "kubelet_running_containers",
        "Number of containers currently running",
        &["container_state"]
    )
    .expect("the metric is registered once")
});
static PROBES: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "prober_probe_total",
        "Cumulative number of a liveness, readiness or startup probe for a container by result.",
        &["probe_type", "result"]
    )
    .expect("the metric is registered once")
});
static POD_START: LazyLock<Histogram> = LazyLock::new(|| {
    register_histogram!(
        "kubelet_pod_start_duration_seconds",
        "Duration in seconds from kubelet seeing a pod for the first time to the pod starting to run",
        vec![0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0, 300.0]
    )
    .expect("the metric is registered once")
});

/// Results of probes by container for `/metrics/probes`. They are removed with their pods.
struct ContainerProbeMetrics {
    registry: Registry,
    results: IntCounterVec,
    duration: HistogramVec,
}

static CONTAINER_PROBES: LazyLock<ContainerProbeMetrics> = LazyLock::new(|| {
    let valid = "the names are constant and valid";
    let help =
        "Cumulative number of a liveness, readiness or startup probe for a container by result.";
    let labels = ["probe_type", "result", "container", "pod", "namespace", "pod_uid"];
    let results = IntCounterVec::new(Opts::new("prober_probe_total", help), &labels).expect(valid);
    let help = "Duration in seconds for a probe response.";
    let options = HistogramOpts::new("prober_probe_duration_seconds", help);
    let labels = ["probe_type", "container", "pod", "namespace"];
    let duration = HistogramVec::new(options, &labels).expect(valid);
    let registry = Registry::new();
    let once = "each metric is registered once";
    registry.register(Box::new(results.clone())).expect(once);
    registry.register(Box::new(duration.clone())).expect(once);
    ContainerProbeMetrics { registry, results, duration }
});

const RESULTS: [&str; 3] = ["failed", "successful", "unknown"];

/// Counts a result of a probe, `None` if it could not be run, and observes the duration of a success.
pub fn count_probe(
    pod: &Pod,
    container: &str,
    kind: ProbeKind,
    passed: Option<bool>,
    took: Duration,
) {
    let result = RESULTS[passed.map_or(2, usize::from)];
    PROBES.with_label_values(&[kind.title(), result]).inc();
    let (title, name, namespace) = (kind.title(), pod.name(), pod.namespace());
    let labels = [title, result, container, name, namespace, pod.uid()];
    CONTAINER_PROBES.results.with_label_values(&labels).inc();
    if passed == Some(true) {
        let labels = [title, container, name, namespace];
        CONTAINER_PROBES.duration.with_label_values(&labels).observe(took.as_secs_f64());
    }
}

/// Removes the metrics of a pod's probes. Series that do not exist are ignored. Durations have no
/// uid, so those of another pod with the same name restart from zero.
pub fn remove_probes(pod: &Pod) {
    let (name, namespace) = (pod.name(), pod.namespace());
    for container in pod.init_containers().iter().chain(&pod.pod_spec().containers) {
        for title in ProbeKind::ALL.map(ProbeKind::title) {
            for result in RESULTS {
                let labels = [title, result, &container.name, name, namespace, pod.uid()];
                let _ = CONTAINER_PROBES.results.remove_label_values(&labels);
            }
            let labels = [title, &container.name, name, namespace];
            let _ = CONTAINER_PROBES.duration.remove_label_values(&labels);
        }
    }
}

/// The results of probes by container, in Prometheus' text format.
pub fn probes_text() -> String {
    let mut text = String::new();
    let families = CONTAINER_PROBES.registry.gather();
    if let Err(error) = TextEncoder::new().encode_utf8(&families, &mut text) {
        tracing::error!("cannot encode metrics: {error}");
    }
    text
}

/// Sets the numbers of pods and containers.
pub fn set_running(pods: usize, running: usize, exited: usize, created: usize) {
    let number = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
    RUNNING_PODS.set(number(pods));
    for (state, count) in [("running", running), ("exited", exited), ("created", created)] {
        RUNNING_CONTAINERS.with_label_values(&[state]).set(number(count));
    }
}

/// Observes how long a pod took to start.
pub fn observe_pod_start(took: Duration) {
    POD_START.observe(took.as_secs_f64());
}

static EVICTIONS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    register_int_counter_vec!(
        "kubelet_evictions",
        "Cumulative number of pod evictions by eviction signal",
        &["eviction_signal"]
    )
    .expect("the metric is registered once")
});

/// Makes the series of a signal, so that its first eviction shows in rates.
fn expect_evictions(signal: &str) {
    EVICTIONS.with_label_values(&[signal]);
}

pub fn count_eviction(signal: &str) {
    EVICTIONS.with_label_values(&[signal]).inc();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_metrics_are_removed_with_their_pod() {
        let pod = |uid: &str| {
            let metadata = kontiki_json::json!({"name": "web", "namespace": "shop", "uid": uid});
            let spec = kontiki_json::json!({"containers": [{"name": "c"}]});
            Pod::from_value(kontiki_json::json!({"metadata": metadata, "spec": spec})).unwrap()
        };
        let (old, new) = (pod("old"), pod("new"));
        let took = Duration::from_millis(20);
        count_probe(&old, "c", ProbeKind::Liveness, None, took);
        remove_probes(&old);
        count_probe(&new, "c", ProbeKind::Readiness, Some(true), took);
        let text = probes_text();
        let line = "prober_probe_total{container=\"c\",namespace=\"shop\",pod=\"web\",\
                    pod_uid=\"new\",probe_type=\"Readiness\",result=\"successful\"} 1";
        assert!(text.lines().any(|seen| seen == line), "{text}");
        assert!(text.contains("prober_probe_duration_seconds_count"), "{text}");
        assert!(!text.contains("old"), "{text}");
    }
}
