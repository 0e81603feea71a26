//! Metrics of the proxy and DNS, with the names of kube-proxy and CoreDNS. Kubernetes has none of
//! network policies.

use std::sync::LazyLock;

use prometheus::{
    Gauge, Histogram, IntCounter, IntCounterVec, IntGauge, exponential_buckets, register_gauge,
    register_histogram, register_int_counter, register_int_counter_vec, register_int_gauge,
};

/// The metrics of this crate.
pub(crate) struct Metrics {
    pub(crate) sync_duration: Histogram,
    pub(crate) full_sync_duration: Histogram,
    pub(crate) partial_sync_duration: Histogram,
    pub(crate) programming_duration: Histogram,
    pub(crate) last_sync: Gauge,
    pub(crate) last_queued: Gauge,
    pub(crate) sync_failures: IntCounter,
    pub(crate) endpoint_changes: IntCounter,
    pub(crate) service_changes: IntCounter,
    pub(crate) pending_services: IntGauge,
    pub(crate) policies: IntGauge,
    pub(crate) policy_sync_duration: Histogram,
    pub(crate) policy_sync_failures: IntCounter,
    pub(crate) restricted_pods: IntGauge,
    pub(crate) dns_requests: IntCounterVec,
    pub(crate) dns_responses: IntCounterVec,
    pub(crate) announced_addresses: IntGauge,
    pub(crate) address_packets: IntCounter,
    pub(crate) silent_paths: IntGauge,
}

/// One set for the process.
pub(crate) static METRICS: LazyLock<Metrics> = LazyLock::new(|| {
    let unique = "each metric is registered once";
    let histogram = |name: &str, help: &str| {
        // kube-proxy's buckets: 1 ms to 16 s.
        let buckets = exponential_buckets(0.001, 2.0, 15).expect("constant and valid");
        register_histogram!(name, help, buckets).expect(unique)
    };
    Metrics {
        sync_duration: histogram(
            "kubeproxy_sync_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds",
        ),
        full_sync_duration: histogram(
            "kubeproxy_sync_full_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds for full resyncs",
        ),
        partial_sync_duration: histogram(
            "kubeproxy_sync_partial_proxy_rules_duration_seconds",
            "SyncProxyRules latency in seconds for partial resyncs",
        ),
        programming_duration: histogram(
            "kubeproxy_network_programming_duration_seconds",
            "Time from the arrival of changed endpoints to rules in the kernel",
        ),
        last_sync: register_gauge!(
            "kubeproxy_sync_proxy_rules_last_timestamp_seconds",
            "The last time proxy rules were successfully synced"
        )
        .expect(unique),
        last_queued: register_gauge!(
            "kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds",
            "The last time a sync of proxy rules was queued"
        )
        .expect(unique),
        sync_failures: register_int_counter!(
            "kubeproxy_sync_proxy_rules_nftables_sync_failures_total",
            "Cumulative proxy nftables sync failures"
        )
        .expect(unique),
        endpoint_changes: register_int_counter!(
            "kubeproxy_sync_proxy_rules_endpoint_changes_total",
            "Cumulative proxy rules Endpoint changes"
        )
        .expect(unique),
        service_changes: register_int_counter!(
            "kubeproxy_sync_proxy_rules_service_changes_total",
            "Cumulative proxy rules Service changes"
        )
        .expect(unique),
        pending_services: register_int_gauge!(
            "kubeproxy_sync_proxy_rules_service_changes_pending",
            "Pending proxy rules Service changes"
        )
        .expect(unique),
        policies: register_int_gauge!(
            "kontiki_network_policies",
            "Number of NetworkPolicies that this node knows"
        )
        .expect(unique),
        policy_sync_duration: histogram(
            "kontiki_network_policy_sync_duration_seconds",
            "Time from a pending change of policies, pods or namespaces to rules in the kernel",
        ),
        policy_sync_failures: register_int_counter!(
            "kontiki_network_policy_sync_failures_total",
            "Number of changes of policy rules that the kernel refused"
        )
        .expect(unique),
        restricted_pods: register_int_gauge!(
            "kontiki_network_policy_restricted_pods",
            "Number of pod addresses on this node that NetworkPolicies restrict"
        )
        .expect(unique),
        dns_requests: register_int_counter_vec!(
            "coredns_dns_requests_total",
            "Counter of DNS requests made per protocol and type",
            &["proto", "type"]
        )
        .expect(unique),
        dns_responses: register_int_counter_vec!(
            "coredns_dns_responses_total",
            "Counter of DNS responses per response code",
            &["rcode"]
        )
        .expect(unique),
        announced_addresses: register_int_gauge!(
            "kontiki_announced_addresses",
            "Addresses that this host announces by ARP and NDP"
        )
        .expect(unique),
        silent_paths: register_int_gauge!(
            "kontiki_network_silent_paths",
            "Pod ranges of other nodes from which probes get no answer"
        )
        .expect(unique),
        address_packets: register_int_counter!(
            "kontiki_announced_address_packets_total",
            "Announcements and answers sent for announced addresses"
        )
        .expect(unique),
    }
});
