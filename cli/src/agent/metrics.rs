//! Metrics of the whole process, mostly under the names that Kubernetes uses.

use std::sync::Arc;

use kontiki_heartbeat::WorkTracker;
use prometheus::{IntGauge, Opts, PullingGauge, core::Collector};
use tokio::runtime::Handle;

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

/// Registers a gauge that is read at each scrape, because a proxy that hangs would not update it.
pub(super) fn register_rules_age(work: Arc<WorkTracker>) {
    let age = Box::new(move || work.rules_age().as_secs_f64());
    let help = "How long the rules for Services and policies may have been out of date.";
    register(PullingGauge::new("kontiki_network_rules_age_seconds", help, age));
}
