//! Metrics with the names of ingress-nginx, so that its dashboards and alerts work.

use std::sync::{Arc, LazyLock, OnceLock};

use k8s_openapi::jiff::Timestamp;
use kontiki_client::ObjectKey;
use kontiki_routing::{Kind, Source};
use parking_lot::RwLock;
use prometheus::{
    GaugeVec, Histogram, HistogramVec, IntCounter, IntCounterVec, IntGauge, register_gauge_vec,
    register_histogram_vec, register_int_counter_vec, register_int_gauge_vec,
};

struct Metrics {
    requests: IntCounterVec,
    duration: HistogramVec,
    connections: IntGauge,
    certificate_expiry: GaugeVec,
}

static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let unique = "each metric is registered once";
    let labels = ["namespace", "ingress", "service", "status"];
    let connections = register_int_gauge_vec!(
        "nginx_ingress_controller_nginx_process_connections",
        "Current number of client connections with state {active, reading, writing, waiting}",
        &["state"]
    );
    Metrics {
        requests: register_int_counter_vec!(
            "nginx_ingress_controller_requests",
            "The total number of client requests",
            &labels
        )
        .expect(unique),
        duration: register_histogram_vec!(
            "nginx_ingress_controller_request_duration_seconds",
            "The request processing time in seconds",
            &labels[..3]
        )
        .expect(unique),
        connections: connections.expect(unique).with_label_values(&["active"]),
        certificate_expiry: register_gauge_vec!(
            "nginx_ingress_controller_ssl_expire_time_seconds",
            "Number of seconds since 1970 to the SSL Certificate expire",
            &["namespace", "secret_name"]
        )
        .expect(unique),
    }
});

/// Counts a connection until it is dropped.
pub(crate) struct OpenConnection;

impl OpenConnection {
    pub(crate) fn new() -> OpenConnection {
        METRICS.connections.inc();
        OpenConnection
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        METRICS.connections.dec();
    }
}

/// Records when a certificate expires, or removes it.
pub(crate) fn certificate_expiry(secret: &ObjectKey, expiry: Option<u64>) {
    let labels = [&secret.namespace, &secret.name];
    match expiry.and_then(|seconds| Timestamp::from_second(i64::try_from(seconds).ok()?).ok()) {
        Some(time) => METRICS
            .certificate_expiry
            .with_label_values(&labels)
            .set(time.as_duration().as_secs_f64()),
        None => drop(METRICS.certificate_expiry.remove_label_values(&labels)),
    }
}

/// The labels of a target's requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Labels(Arc<[String; 3]>);

impl Labels {
    /// A route of Gateway API is `KIND/NAME`, which no Ingress can be called.
    pub(crate) fn new(source: &Source, service: &str) -> Labels {
        let name = match source.kind {
            Kind::Ingress => source.key.name.clone(),
            kind => format!("{}/{}", kind.name(), source.key.name),
        };
        Labels(Arc::new([source.key.namespace.clone(), name, service.to_owned()]))
    }
}

/// Metrics of the requests with the same labels. They are removed when it is dropped.
pub(crate) struct Requests {
    labels: Labels,
    /// From the first request on: it is larger than the route.
    duration: OnceLock<Histogram>,
    /// By status code, so that only the first request of each looks the labels up.
    by_status: RwLock<Vec<(u16, IntCounter)>>,
}

impl Requests {
    pub(crate) fn new(labels: Labels) -> Requests {
        Requests { labels, duration: OnceLock::new(), by_status: RwLock::default() }
    }

    /// Counts a request that has ended.
    pub(crate) fn count(&self, status: u16, seconds: f64) {
        let register = || METRICS.duration.with_label_values(&*self.labels.0);
        self.duration.get_or_init(register).observe(seconds);
        let known = |all: &[(u16, IntCounter)]| {
            let found = all.iter().find(|(code, _)| *code == status);
            found.map(|(_, counter)| counter.inc()).is_some()
        };
        if known(&self.by_status.read()) {
            return;
        }
        let [namespace, ingress, service] = &*self.labels.0;
        let status_label = status.to_string();
        let labels = [namespace.as_str(), ingress, service, &status_label];
        let counter = METRICS.requests.with_label_values(&labels);
        counter.inc();
        let mut all = self.by_status.write();
        if !all.iter().any(|(code, _)| *code == status) {
            all.push((status, counter));
        }
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        let [namespace, ingress, service] = &*self.labels.0;
        let _ = METRICS.duration.remove_label_values(&[namespace, ingress, service]);
        for (status, _) in &*self.by_status.read() {
            let status = status.to_string();
            let _ = METRICS.requests.remove_label_values(&[namespace, ingress, service, &status]);
        }
    }
}
