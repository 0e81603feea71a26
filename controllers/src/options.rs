//! Options: flags of kube-controller-manager with their defaults.

mod address_range;
mod autoscaler;
mod keys;

use std::{fmt, net::IpAddr, sync::Arc, time::Duration};

use ipnet::IpNet;
use kontiki_base::pki::LEAF_LIFETIME;
use kontiki_heartbeat::{ImpairedNodes, MissingNodes};
use tokio::sync::watch;

pub use self::{address_range::AddressRange, autoscaler::AutoscalerOptions, keys::ClusterKeys};

#[derive(Clone, Debug)]
pub struct Options {
    /// `--controllers`: `*` for all, `name` for one, `-name` for all but one.
    pub controllers: Vec<String>,
    /// `--horizontal-pod-autoscaler-*`.
    pub autoscaler: AutoscalerOptions,
    /// The feature gate `HPAScaleToZero`.
    pub scale_to_zero: bool,
    /// The feature gate `MaxUnavailableStatefulSet`.
    pub stateful_set_max_unavailable: bool,
    /// `--node-monitor-period`: a node is looked at this often even if nothing happens.
    pub node_monitor_period: Duration,
    /// `--node-monitor-grace-period`: how long a node may go without a heartbeat.
    pub node_monitor_grace_period: Duration,
    /// `--node-startup-grace-period`: how long a new node may go without a heartbeat.
    pub node_startup_grace_period: Duration,
    /// The nodes whose heartbeats are missing, while this member leads.
    pub verdicts: watch::Receiver<MissingNodes>,
    /// The nodes that do not do all their work, while this member leads.
    pub impaired: watch::Receiver<ImpairedNodes>,
    /// The settings for early eviction, or `None` if pods stay on an unreachable machine until
    /// their tolerations expire.
    pub early_eviction: Option<EarlyEviction>,
    /// `--respread-delay`: how long a lost node must be back before pods move to it; zero for never.
    pub respread_delay: Duration,
    /// Whether the cluster version allows the annotations by which replicas spread again.
    pub respread_gate: VersionGate,
    /// `--node-eviction-rate`: unhealthy nodes per second and zone whose pods are evicted.
    pub node_eviction_rate: f64,
    /// `--secondary-node-eviction-rate`: the eviction rate if most of a large zone is unhealthy.
    pub secondary_node_eviction_rate: f64,
    /// `--unhealthy-zone-threshold`: the share of unhealthy nodes that makes a zone disrupted.
    pub unhealthy_zone_threshold: f64,
    /// `--large-cluster-size-threshold`: smaller disrupted zones are not evicted at all.
    pub large_cluster_size_threshold: usize,
    /// `--disable-force-detach-on-timeout`: a mounted volume is never detached just because of a
    /// timeout.
    pub disable_force_detach_on_timeout: bool,
    /// `--allocate-node-cidrs`.
    pub allocate_node_cidrs: bool,
    /// `--cluster-cidr`: at most one range per family.
    pub cluster_cidrs: Vec<IpNet>,
    /// `--node-cidr-mask-size-ipv4`.
    pub node_cidr_mask_size_ipv4: u8,
    /// `--node-cidr-mask-size-ipv6`.
    pub node_cidr_mask_size_ipv6: u8,
    /// `--service-cluster-ip-range`: never given to nodes.
    pub service_cluster_ip_ranges: Vec<IpNet>,
    /// The addresses of the built-in DNS; empty if it is disabled.
    pub dns_addresses: Vec<IpAddr>,
    /// Whether the cluster version allows the Service `kube-dns`.
    pub dns_service_gate: VersionGate,
    /// Whether the cluster version allows replicated volumes.
    pub replicated_volumes_gate: VersionGate,
    /// The cluster's generation, which a restore changes.
    pub generation: u64,
    /// Addresses for Services of type LoadBalancer. If empty, the Services use the nodes'
    /// addresses.
    pub load_balancer_pool: Vec<AddressRange>,
    /// The gateways of this machine, which no Service gets from the pool.
    pub gateways: Vec<IpAddr>,
    /// The address of the API that moves between the servers.
    pub virtual_api_address: Option<std::net::SocketAddr>,
    /// The cluster's current keys and certificates.
    pub keys: watch::Receiver<ClusterKeys>,
    /// `--cluster-signing-duration`: how long signed certificates are valid at most.
    pub signing_duration: Duration,
    /// How often the controller manager's Lease is renewed.
    pub renewals: kontiki_client::Renewals,
    /// `--terminated-pod-gc-threshold`: ended pods kept.
    pub terminated_pod_gc_threshold: usize,
    /// How long pods are kept after their Node was deleted.
    pub orphaned_pod_quarantine: Duration,
}

/// Settings for evicting pods from an unreachable machine before their default toleration expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EarlyEviction {
    /// `--node-monitor-grace-period`, if the operator has set it.
    pub grace_period: Option<Duration>,
    /// Whether to evict early even if many nodes were lost together. This is a deliberate bug that
    /// the chaos suite has to find.
    pub ignores_mass_loss: bool,
}

/// A condition on the cluster version, which can rise while the controllers run.
#[derive(Clone)]
pub struct VersionGate(Arc<dyn Fn() -> bool + Send + Sync>);

impl VersionGate {
    pub fn new(is_open: impl Fn() -> bool + Send + Sync + 'static) -> VersionGate {
        VersionGate(Arc::new(is_open))
    }

    pub(crate) fn is_open(&self) -> bool {
        (self.0)()
    }
}

impl fmt::Debug for VersionGate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("VersionGate").finish_non_exhaustive()
    }
}

impl Default for Options {
    fn default() -> Options {
        Options {
            controllers: vec!["*".to_owned()],
            autoscaler: AutoscalerOptions::default(),
            scale_to_zero: false,
            stateful_set_max_unavailable: false,
            node_monitor_period: Duration::from_secs(5),
            node_monitor_grace_period: Duration::from_secs(50),
            node_startup_grace_period: Duration::from_secs(60),
            verdicts: watch::channel(MissingNodes::default()).1,
            impaired: watch::channel(ImpairedNodes::default()).1,
            early_eviction: Some(EarlyEviction::default()),
            respread_delay: Duration::from_mins(5),
            respread_gate: VersionGate::new(|| false),
            node_eviction_rate: 0.1,
            secondary_node_eviction_rate: 0.01,
            unhealthy_zone_threshold: 0.55,
            large_cluster_size_threshold: 50,
            disable_force_detach_on_timeout: false,
            allocate_node_cidrs: true,
            cluster_cidrs: vec!["10.42.0.0/16".parse().expect("a valid range")],
            node_cidr_mask_size_ipv4: 24,
            node_cidr_mask_size_ipv6: 64,
            service_cluster_ip_ranges: vec!["10.43.0.0/16".parse().expect("a valid range")],
            dns_addresses: Vec::new(),
            dns_service_gate: VersionGate::new(|| false),
            replicated_volumes_gate: VersionGate::new(|| false),
            generation: 0,
            load_balancer_pool: Vec::new(),
            gateways: Vec::new(),
            virtual_api_address: None,
            keys: watch::channel(ClusterKeys::default()).1,
            signing_duration: LEAF_LIFETIME,
            renewals: kontiki_client::Renewals::default(),
            terminated_pod_gc_threshold: 12_500,
            orphaned_pod_quarantine: Duration::from_secs(40),
        }
    }
}

/// Short names of controllers, which `--controllers` accepts as well.
const ALIASES: &[(&str, &str)] = &[
    ("bootstrapsigner", "bootstrap-signer-controller"),
    ("csrapproving", "certificatesigningrequest-approving-controller"),
    ("csrcleaner", "certificatesigningrequest-cleaner-controller"),
    ("csrsigning", "certificatesigningrequest-signing-controller"),
    ("clusterrole-aggregation", "clusterrole-aggregation-controller"),
    ("cronjob", "cronjob-controller"),
    ("daemonset", "daemonset-controller"),
    ("default-class", "default-class-controller"),
    ("deployment", "deployment-controller"),
    ("device-taint-eviction", "device-taint-eviction-controller"),
    ("disruption", "disruption-controller"),
    ("dns-service", "dns-service-controller"),
    ("endpoint", "endpoints-controller"),
    ("endpointslice", "endpointslice-controller"),
    ("endpointslicemirroring", "endpointslice-mirroring-controller"),
    ("ephemeral-volume", "ephemeral-volume-controller"),
    ("fencing", "fencing-controller"),
    ("garbagecollector", "garbage-collector-controller"),
    ("horizontalpodautoscaling", "horizontal-pod-autoscaler-controller"),
    ("ingress", "ingress-controller"),
    ("job", "job-controller"),
    ("namespace", "namespace-controller"),
    ("nodeipam", "node-ipam-controller"),
    ("nodelifecycle", "node-lifecycle-controller"),
    ("attachdetach", "persistentvolume-attach-detach-controller"),
    ("persistentvolume-binder", "persistentvolume-binder-controller"),
    ("persistentvolume-expander", "persistentvolume-expander-controller"),
    ("pv-protection", "persistentvolume-protection-controller"),
    ("pvc-protection", "persistentvolumeclaim-protection-controller"),
    ("podgc", "pod-garbage-collector-controller"),
    ("replicaset", "replicaset-controller"),
    ("replicated-volume", "replicated-volume-controller"),
    ("replicationcontroller", "replicationcontroller-controller"),
    ("resource-metrics", "resource-metrics-controller"),
    ("resource-claim-controller", "resourceclaim-controller"),
    ("root-ca-cert-publisher", "root-ca-certificate-publisher-controller"),
    ("servicecidr", "service-cidr-controller"),
    ("ipaddress", "service-ipaddress-controller"),
    ("service", "service-lb-controller"),
    ("serviceaccount", "serviceaccount-controller"),
    ("serviceaccount-token", "serviceaccount-token-controller"),
    ("statefulset", "statefulset-controller"),
    ("taint-eviction", "taint-eviction-controller"),
    ("tokencleaner", "token-cleaner-controller"),
    ("ttl-after-finished", "ttl-after-finished-controller"),
    ("vac-protection", "volumeattributesclass-protection-controller"),
];

impl Options {
    /// Whether a controller is enabled.
    pub fn enables(&self, name: &str) -> bool {
        let is = |text: &str| {
            text == name || ALIASES.iter().any(|(alias, full)| *alias == text && *full == name)
        };
        if self.controllers.iter().any(|text| text.strip_prefix('-').is_some_and(is)) {
            return false;
        }
        self.controllers.iter().any(|text| text == "*" || is(text))
    }

    /// The first unknown name in the list.
    pub fn unknown_controller(&self) -> Option<&str> {
        self.controllers.iter().map(String::as_str).find(|text| {
            let text = text.strip_prefix('-').unwrap_or(text);
            text != "*" && !ALIASES.iter().any(|(alias, full)| text == *alias || text == *full)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_are_enabled_by_either_name() {
        let options = |list: &[&str]| Options {
            controllers: list.iter().map(|name| (*name).to_owned()).collect(),
            ..Options::default()
        };
        assert!(options(&["*"]).enables("deployment-controller"));
        assert!(!options(&["*", "-deployment"]).enables("deployment-controller"));
        assert!(options(&["nodeipam"]).enables("node-ipam-controller"));
        assert!(!options(&["nodeipam"]).enables("deployment-controller"));
        assert_eq!(options(&["*", "-deploy"]).unknown_controller(), Some("-deploy"));
    }

    #[test]
    fn every_controller_has_a_short_name() {
        let mut names: Vec<String> = crate::builtin::controllers(&Options::default())
            .iter()
            .map(|controller| controller.name().to_owned())
            .collect();
        names.dedup();
        let known: Vec<String> = ALIASES.iter().map(|(_, full)| (*full).to_owned()).collect();
        assert_eq!(names, known);
    }
}
