//! Writes and checks the tables of `docs/reference/metrics.md`.

mod registrations;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

use self::registrations::{Metric, Reader, Scope, Value};
use super::{expect_tables, product_sources, tokens};

/// Only files with one of these words in their path or their text can register a metric.
const CLUES: &[&str] = &["prometheus", "metrics"];

/// A metric's name, type, labels and help.
type Row = [&'static str; 4];

/// Metrics that cannot be extracted from the source, listed by file. The lab's Prometheus test
/// checks that the page has every metric that a cluster serves.
#[rustfmt::skip]
const LISTED: &[(&str, &[Row])] = &[
    ("apiserver/src/health.rs", &[
        ["kubernetes_healthcheck", "gauge", "name type", "Whether a health check passes."],
    ]),
    ("apiserver/webhook/src/reload.rs", &[
        ["apiserver_authentication_config_controller_automatic_reload_last_timestamp_seconds", "gauge", "status", "When the file was last reloaded."],
        ["apiserver_authentication_config_controller_automatic_reloads_total", "counter", "status", "Reloads of the file."],
        ["apiserver_authorization_config_controller_automatic_reload_last_timestamp_seconds", "gauge", "status", "When the file was last reloaded."],
        ["apiserver_authorization_config_controller_automatic_reloads_total", "counter", "status", "Reloads of the file."],
    ]),
    // This file only defines constructors. Their metrics are found in the files that call them.
    ("kubelet/core/src/metrics.rs", &[]),
    ("netproxy/ingress/src/metrics/requests.rs", &[
        ["kontiki_ingress_failed_requests_total", "counter", "ingress namespace service status cause", "Requests with a status of 5xx, by its cause."],
        ["nginx_ingress_controller_request_duration_seconds", "histogram", "ingress namespace service", "The request processing time in seconds"],
        ["nginx_ingress_controller_requests", "counter", "ingress namespace service status", "The total number of client requests"],
    ]),
    ("the crate prometheus", &[
        ["process_cpu_seconds_total", "counter", "", "CPU time of the process."],
        ["process_max_fds", "gauge", "", "Most files that the process may have open."],
        ["process_open_fds", "gauge", "", "Files that the process has open."],
        ["process_resident_memory_bytes", "gauge", "", "Resident memory of the process."],
        ["process_start_time_seconds", "gauge", "", "When the process started, in seconds since 1970."],
        ["process_threads", "gauge", "", "Threads of the process."],
        ["process_virtual_memory_bytes", "gauge", "", "Virtual memory of the process."],
    ]),
];

/// The name, heading and introduction of each section.
#[rustfmt::skip]
const SECTIONS: &[(&str, &str, &str)] = &[
    ("store", "Store and backups", "A server has these at `/metrics/store`, for the job `etcd`."),
    ("apiserver", "API server", "A server has these at `/metrics/apiserver`, for the job `apiserver`."),
    ("scheduler", "Scheduler", "A server has these at `/metrics/scheduler`, for the job `kube-scheduler`."),
    ("controllers", "Controllers", "A server has these at `/metrics/controllers`, for the job `kube-controller-manager`."),
    ("proxy", "Service proxy, DNS and Ingress", "A node has these at `/metrics` of port 10250, for the job `kube-proxy`."),
    ("node", "Kubelet", "A node has these at `/metrics` of port 10250, for the job `kubelet`. `volume_manager_total_volumes` has the labels\n`plugin_name` and `state`, and the disk space of logs has `uid`, `namespace`, `pod` and `container`."),
    ("cadvisor", "Containers", "A node has these at `/metrics/cadvisor` of port 10250. Containers have the labels `container`, `id`, `image`, `name`,\n`namespace` and `pod`; some metrics add others, such as `device` or `interface`."),
    ("resource", "Resource usage", "A node has these at `/metrics/resource` of port 10250, with `namespace`, `pod` and `container` as far as they apply."),
    ("probes", "Probes", "A node has these at `/metrics/probes` of port 10250."),
    ("slis", "Health checks", "Servers have this at `/metrics/slis` of port 6443, and nodes of port 10250."),
    ("process", "Process", "These describe a whole server or agent, and are in several jobs. Select one job in a query."),
];

/// Returns the name of a metric's section. `constants` has the prefixes by which the product picks
/// the metrics of each endpoint.
fn section(path: &str, metric: &Metric, constants: &BTreeMap<&str, Scope<'_>>) -> String {
    let matches = |prefixes: &Value<'_>| {
        prefixes.texts().unwrap().iter().any(|prefix| metric.name.starts_with(prefix))
    };
    let mut owners =
        constants["apiserver"]["OWNERS"].items().unwrap().iter().flat_map(Value::items);
    let owner = owners.find(|owner| matches(&owner[1])).and_then(|owner| owner[0].text());
    let is_of_pod = metric.labels.iter().flatten().any(|label| label == "pod");
    let name = match (path, owner.as_deref()) {
        ("apiserver/src/health.rs", _) => "slis",
        ("apiserver/src/metrics/queue.rs", _) => "apiserver",
        ("kubelet/src/server/metrics/cadvisor.rs", _) => "cadvisor",
        ("kubelet/src/server/metrics/resource.rs", _) => "resource",
        _ if metric.name.starts_with("prober_") && is_of_pod => "probes",
        _ if path.starts_with("kubelet/") => "node",
        _ if matches(&constants["apiserver"]["PROCESS"]) => "process",
        (_, Some("node")) if matches(&constants["netproxy"]["OF_PROXY"]) => "proxy",
        (_, owner) => owner.unwrap_or("controllers"),
    };
    name.to_owned()
}

fn listed_metrics() -> impl Iterator<Item = (&'static str, Metric)> {
    let rows = LISTED.iter().flat_map(|(path, rows)| rows.iter().map(move |row| (*path, *row)));
    rows.map(|(path, [name, kind, labels, help])| {
        let labels = Some(labels.split_whitespace().map(str::to_owned).collect());
        (path, Metric { name: name.to_owned(), kind, labels, help: help.to_owned() })
    })
}

fn table(metrics: &BTreeSet<Metric>) -> String {
    let mut text = "| metric | type | help and labels |\n|---|---|---|\n".to_owned();
    for Metric { name, kind, labels, help } in metrics {
        let help = help.replace('|', "\\|").replace('<', "&lt;").replace('*', "\\*");
        write!(text, "| `{name}` | {kind} | {}.", help.trim_end_matches('.')).unwrap();
        if let Some(labels) = labels.as_ref().filter(|labels| !labels.is_empty()) {
            write!(text, " Labels: {}.", code(labels)).unwrap();
        }
        text += " |\n";
    }
    text
}

/// Returns the table of object state metrics for each kind. The product generates them from tables
/// instead of registering them.
fn state_table(constants: &Scope<'_>) -> String {
    let mut kinds = BTreeMap::new();
    for constant in constants.values() {
        if let Some([Value::List(_), Value::Text(kind), families]) = constant.items() {
            kinds.insert(kind, families.texts().unwrap_or_else(|| panic!("cannot read {kind}")));
        }
    }
    assert_eq!(kinds.len(), constants["KINDS"].items().unwrap().len());
    let mut text = "| objects | metrics |\n|---|---|\n".to_owned();
    for (kind, suffixes) in kinds {
        let names = Vec::from_iter(suffixes.iter().map(|suffix| format!("kube_{kind}{suffix}")));
        writeln!(text, "| {kind} | {} |", code(&names)).unwrap();
    }
    text
}

fn code(names: &[String]) -> String {
    Vec::from_iter(names.iter().map(|name| format!("`{name}`"))).join(", ")
}

fn crate_of(path: &str) -> &str {
    path.split_once("/src/").map_or(path, |(directory, _)| directory)
}

#[test]
fn the_page_has_every_metric_that_the_product_registers() {
    let mut sources = product_sources();
    sources.retain(|file| {
        CLUES.iter().any(|clue| file.path.contains(clue) || file.text.contains(clue))
    });
    let files = Vec::from_iter(sources.iter().map(|file| (&*file.path, tokens::parse(&file.text))));
    let mut constants: BTreeMap<&str, Scope<'_>> = BTreeMap::new();
    // The second round finds the values that a constant takes from other files of its crate.
    for (path, file) in files.iter().chain(&files) {
        Reader::add_constants(file, constants.entry(crate_of(path)).or_default());
    }
    let mut metrics = Vec::from_iter(listed_metrics());
    let mut unread = Vec::new();
    for (path, file) in &files {
        let reader = Reader::read(file, constants[crate_of(path)].clone());
        if !reader.has_read_all() && !LISTED.iter().any(|(listed, _)| listed == path) {
            unread.push(path);
        }
        metrics.extend(reader.metrics.into_iter().map(|metric| (*path, metric)));
    }
    assert!(unread.is_empty(), "register with plainer values, or add to LISTED: {unread:?}");
    let mut sections: BTreeMap<String, BTreeSet<Metric>> = BTreeMap::new();
    for (path, metric) in metrics {
        sections.entry(section(path, &metric, &constants)).or_default().insert(metric);
    }
    let mut text = String::new();
    for (name, heading, introduction) in SECTIONS {
        let metrics = sections.remove(*name).expect("each section has metrics");
        write!(text, "\n## {heading}\n\n{introduction}\n\n{}", table(&metrics)).unwrap();
    }
    assert!(sections.is_empty(), "these need a section: {sections:?}");
    write!(text, "\n## Objects\n\n{}", state_table(&constants["apiserver/statemetrics"])).unwrap();
    expect_tables("docs/reference/metrics.md", &text);
}
