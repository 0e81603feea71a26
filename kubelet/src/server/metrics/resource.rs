//! The metrics of `/metrics/resource`. Pure.

use kontiki_api::Object;

use super::exposition::{Exposition, Sample, seconds};
use crate::stats::{CgroupStats, ContainerUsage, Measured, PodUsage, Usage};

/// All metric families. Without figures, only the error metric.
pub(super) fn families(usage: Option<&Usage>) -> Exposition {
    let mut all = Exposition::default();
    if let Some(usage) = usage {
        add_node(&mut all, &usage.node);
        add_containers(&mut all, &usage.pods);
        add_pods(&mut all, &usage.pods);
    }
    let error = if usage.is_none() { 1.0 } else { 0.0 };
    all.gauges(
        "resource_scrape_error",
        "1 if there was an error while getting container metrics, 0 otherwise",
        [Sample { labels: Vec::new(), value: error, at: 0 }],
    );
    all
}

/// A sample of one figure, if it is known.
fn sample(
    group: &Measured,
    labels: Vec<(&'static str, String)>,
    figure: fn(&CgroupStats) -> Option<f64>,
) -> Option<Sample> {
    Some(Sample { labels, value: figure(&group.stats)?, at: group.at.as_millisecond() })
}

fn cpu(stats: &CgroupStats) -> Option<f64> {
    stats.cpu.map(seconds)
}

fn working_set(stats: &CgroupStats) -> Option<f64> {
    stats.working_set.map(|bytes| bytes as f64)
}

fn swap(stats: &CgroupStats) -> Option<f64> {
    stats.swap.map(|bytes| bytes as f64)
}

fn add_node(all: &mut Exposition, node: &Measured) {
    all.counters(
        "node_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the node in core-seconds",
        sample(node, Vec::new(), cpu),
    );
    all.gauges(
        "node_memory_working_set_bytes",
        "Current working set of the node in bytes",
        sample(node, Vec::new(), working_set),
    );
    all.gauges(
        "node_swap_usage_bytes",
        "Current swap usage of the node in bytes. Reported only on non-windows systems",
        sample(node, Vec::new(), swap),
    );
}

fn labels_of_pod(pod: &PodUsage) -> Vec<(&'static str, String)> {
    let (namespace, name) = (pod.pod.namespace().to_owned(), pod.pod.name().to_owned());
    vec![("namespace", namespace), ("pod", name)]
}

fn labels(pod: &PodUsage, container: &ContainerUsage) -> Vec<(&'static str, String)> {
    let mut labels = vec![("container", container.name.clone())];
    labels.extend(labels_of_pod(pod));
    labels
}

fn add_containers(all: &mut Exposition, pods: &[PodUsage]) {
    let containers =
        || pods.iter().flat_map(|pod| pod.containers.iter().map(move |one| (pod, one)));
    let samples = |figure: fn(&CgroupStats) -> Option<f64>| {
        containers().filter_map(move |(pod, one)| sample(&one.usage, labels(pod, one), figure))
    };
    let starts = containers().filter_map(|(pod, container)| {
        let started = container.usage.started?.as_millisecond();
        Some(Sample { labels: labels(pod, container), value: started as f64 / 1e3, at: 0 })
    });
    all.gauges(
        "container_start_time_seconds",
        "Start time of the container since unix epoch in seconds",
        starts,
    );
    all.counters(
        "container_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the container in core-seconds",
        samples(cpu),
    );
    all.gauges(
        "container_memory_working_set_bytes",
        "Current working set of the container in bytes",
        samples(working_set),
    );
    all.gauges(
        "container_swap_usage_bytes",
        "Current amount of the container swap usage in bytes. Reported only on non-windows systems",
        samples(swap),
    );
}

fn add_pods(all: &mut Exposition, pods: &[PodUsage]) {
    let samples = |figure: fn(&CgroupStats) -> Option<f64>| {
        pods.iter().filter_map(move |pod| sample(&pod.total, labels_of_pod(pod), figure))
    };
    all.counters(
        "pod_cpu_usage_seconds_total",
        "Cumulative cpu time consumed by the pod in core-seconds",
        samples(cpu),
    );
    all.gauges(
        "pod_memory_working_set_bytes",
        "Current working set of the pod in bytes",
        samples(working_set),
    );
    all.gauges(
        "pod_swap_usage_bytes",
        "Current amount of the pod swap usage in bytes. Reported only on non-windows systems",
        samples(swap),
    );
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::stats::samples;

    #[test]
    fn resource_metrics_match_metrics_server() {
        let text = families(Some(&samples::usage())).text();
        let numbers: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        expect![[r#"
            node_cpu_usage_seconds_total 9 2000000
            node_memory_working_set_bytes 9216 2000000
            container_start_time_seconds{container="proxy",namespace="shop",pod="a"} 1000
            container_start_time_seconds{container="web",namespace="shop",pod="a"} 1000
            container_start_time_seconds{container="web",namespace="shop",pod="b"} 1000
            container_cpu_usage_seconds_total{container="proxy",namespace="shop",pod="a"} 1 2000000
            container_cpu_usage_seconds_total{container="web",namespace="shop",pod="a"} 2 2000000
            container_cpu_usage_seconds_total{container="web",namespace="shop",pod="b"} 4 2000000
            container_memory_working_set_bytes{container="proxy",namespace="shop",pod="a"} 1024 2000000
            container_memory_working_set_bytes{container="web",namespace="shop",pod="a"} 2048 2000000
            container_memory_working_set_bytes{container="web",namespace="shop",pod="b"} 4096 2000000
            pod_cpu_usage_seconds_total{namespace="shop",pod="a"} 3 2000000
            pod_cpu_usage_seconds_total{namespace="shop",pod="b"} 4 2000000
            pod_memory_working_set_bytes{namespace="shop",pod="a"} 3072 2000000
            pod_memory_working_set_bytes{namespace="shop",pod="b"} 4096 2000000
            resource_scrape_error 0
        "#]].assert_eq(&(numbers.join("\n") + "\n"));
        assert!(text.contains("# TYPE container_cpu_usage_seconds_total counter\n"), "{text}");
        assert!(families(None).text().ends_with("\nresource_scrape_error 1\n"));
    }
}
