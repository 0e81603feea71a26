//! Metrics of the whole process and of a node's certificates, with the names of Kubernetes.

use std::sync::LazyLock;

use jiff::Timestamp;
use kontiki_base::tls::Credentials;
use prometheus::{IntCounter, IntGauge, Opts, PullingGauge, core::Collector};
use tokio::runtime::Handle;

use crate::pki;

/// Client and serving certificate are renewed in one request.
static RENEWAL_ERRORS: LazyLock<[IntCounter; 2]> = LazyLock::new(|| {
    [
        "kubelet_certificate_manager_client_expiration_renew_errors",
        "kubelet_server_expiration_renew_errors",
    ]
    .map(|name| register(IntCounter::new(name, "Failed renewals of the certificate.")))
});

fn register<C: Collector + Clone + 'static>(collector: prometheus::Result<C>) -> C {
    let collector = collector.expect("the name is valid");
    prometheus::register(Box::new(collector.clone())).expect("a process starts once");
    collector
}

/// Registers what servers and agents have in common.
pub(crate) fn register_process() {
    let version = kontiki_api::GIT_VERSION;
    let mut numbers = version.trim_start_matches('v').split('.');
    let info = Opts::new("kubernetes_build_info", "1, with the version of Kubernetes.")
        .const_label("git_version", version)
        .const_label("major", numbers.next().unwrap_or_default())
        .const_label("minor", numbers.next().unwrap_or_default());
    register(IntGauge::with_opts(info)).set(1);
    let runtime = Handle::current();
    let tasks = Box::new(move || runtime.metrics().num_alive_tasks() as f64);
    let help = "Asynchronous tasks, which are to Kontiki what goroutines are to Kubernetes.";
    register(PullingGauge::new("go_goroutines", help, tasks));
}

/// Registers the metrics of an agent with this client certificate.
pub(super) fn register_agent(client: Credentials) {
    register_process();
    LazyLock::force(&RENEWAL_ERRORS);
    let seconds = Box::new(move || match pki::expiry(&client.identity().chain_pem) {
        Ok(end) => Timestamp::now().duration_until(end).as_secs() as f64,
        Err(_) => f64::INFINITY,
    });
    let help = "Seconds until the client certificate expires.";
    register(PullingGauge::new("kubelet_certificate_manager_client_ttl_seconds", help, seconds));
}

/// Counts a failed renewal of a node's certificates.
pub(super) fn count_renewal_error() {
    RENEWAL_ERRORS.iter().for_each(IntCounter::inc);
}
