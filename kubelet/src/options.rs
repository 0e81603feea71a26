//! Options of the kubelet.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod, Service, Taint};
use kontiki_base::tls::{Credentials, Roots};
use kontiki_client::Store;
use kontiki_heartbeat::WorkTracker;
use kontiki_kubelet_core::paths::Paths;
use tokio::sync::watch;

use crate::{
    node::{
        cloud::CloudOptions,
        eviction::thresholds::SoftThreshold,
        pinning::{cpu_manager, memory_manager},
        pressure::Threshold,
    },
    pod::{admission::sysctl::Allowlist, backoff},
    pod_network::PodNetwork,
    resources::{reserved::Reserved, swap::SwapBehavior},
};

/// The file in the data directory that reserves space, which is freed when the disk fills up.
pub const RESERVED_SPACE_FILE: &str = "reserved-space";

/// Options of the kubelet. [`Options::new`] fills in the defaults of Kubernetes.
#[derive(Clone, Debug)]
pub struct Options {
    pub node_name: String,
    /// The node's own addresses, at most one per family; the first is the primary one.
    pub node_addresses: Vec<IpAddr>,
    /// Directory of everything that outlives a reboot.
    pub data_dir: PathBuf,
    /// Where CSI drivers and other tools look for pods and plugins. The kubelet takes it, unless it
    /// is in use. `None` if they are configured with `data_dir`.
    pub well_known_dir: Option<PathBuf>,
    /// Whether a new node makes `well_known_dir` a mount, and not a link.
    pub may_mount_well_known_dir: bool,
    /// Directory of state that does not outlive a reboot.
    pub run_dir: PathBuf,
    pub pod_log_dir: PathBuf,
    /// Directory of links to container logs, which log agents read.
    pub container_log_dir: PathBuf,
    /// Directory of static pod manifests; `None` for no static pods.
    pub manifest_dir: Option<PathBuf>,
    /// The folder with archives of images.
    pub image_archive_dir: PathBuf,
    /// Whether release 0.2.0 or earlier has run this node, and may take over its pods again in a
    /// rollback. While this is true, the node avoids features that those releases lack.
    pub may_roll_back: bool,
    /// Socket of an existing containerd; `None` to run a private one.
    pub containerd_endpoint: Option<PathBuf>,
    /// The `containerd` binary of a private containerd.
    pub containerd_program: PathBuf,
    /// Settings of a private containerd.
    pub containerd: crate::runtime::containerd::ContainerdOptions,
    /// How images are pulled.
    pub images: crate::images::Options,
    /// Whether containers without a seccomp profile get that of the runtime (`seccompDefault`).
    pub seccomp_default: bool,
    /// How pods are stopped when the machine shuts down.
    pub shutdown: crate::node::shutdown::Options,
    /// Directory of the CNI plugins.
    pub cni_bin_dir: PathBuf,
    /// The CNI options: built-in or external configuration, and the directories to use.
    pub cni: crate::runtime::cni_options::CniOptions,
    /// What is prepared for a pod's addresses before its containers start.
    pub pod_network: PodNetwork,
    /// MTU of the interfaces of new pods, once it is known; 0, or `None` here, leaves it to the kernel.
    pub pod_mtu: Option<watch::Receiver<Option<u32>>>,
    /// The deadlines until which the servers let fenced pods run, or `None` on a node without
    /// heartbeats.
    pub fencing_deadlines: Option<crate::fencing::Deadlines>,
    /// Tells the node's heartbeats whether the runtime answers and the pods are reported.
    pub work: Arc<WorkTracker>,
    pub cluster_dns: Vec<IpAddr>,
    pub cluster_domain: String,
    /// Parent of all pods' cgroups, absolute from the root of the hierarchy.
    pub cgroup_root: String,
    /// Where the HTTPS server listens.
    pub listen: SocketAddr,
    /// Certificate of the HTTPS server.
    pub serving: Credentials,
    /// CAs of the client certificates that the HTTPS server accepts.
    pub client_roots: Roots,
    pub lease_duration: Duration,
    /// How often the Lease is renewed.
    pub lease_renew_interval: Duration,
    /// Decides when the Lease may be renewed less often than `lease_renew_interval`.
    pub lease_renewals: kontiki_client::Renewals,
    /// How often the node status is computed when nothing triggers it.
    pub status_update_interval: Duration,
    /// What the operating system needs (`systemReserved`).
    pub system_reserved: Reserved,
    /// What the kubelet, the container runtime and, on servers, the control plane need
    /// (`kubeReserved`).
    pub kube_reserved: Reserved,
    /// Maximum number of processes in a pod (`podPidsLimit`).
    pub pod_pids_limit: Option<u32>,
    /// The CPU manager's static policy; `None` is the policy `none`.
    pub cpu_manager: Option<cpu_manager::Policy>,
    /// The memory manager's static policy; `None` is the policy `None`.
    pub memory_manager: Option<memory_manager::Policy>,
    pub swap_behavior: SwapBehavior,
    /// A directory on the disk of this server's store, which pods must not fill.
    pub store_dir: Option<PathBuf>,
    /// Hard eviction thresholds (`evictionHard`); none disables node-pressure eviction.
    pub eviction_hard: Vec<Threshold>,
    /// Soft eviction thresholds (`evictionSoft`, `evictionSoftGracePeriod`).
    pub eviction_soft: Vec<SoftThreshold>,
    /// How much more than a threshold is reclaimed once it is met (`evictionMinimumReclaim`).
    pub eviction_minimum_reclaim: Vec<Threshold>,
    /// The longest grace period of a pod that is evicted because of a soft threshold.
    pub eviction_max_pod_grace_period: Duration,
    /// How long a pressure condition stays after the last threshold was met, if the user says so.
    pub eviction_pressure_transition_period: Option<Duration>,
    /// The longest time between two checks of the eviction thresholds.
    pub eviction_monitoring_period: Duration,
    /// How often the disk usage of pods with a limit is measured.
    pub volume_stats_agg_period: Duration,
    /// Disk usage in percent above which unused images are removed.
    pub image_gc_high_threshold_percent: u32,
    /// Disk usage in percent down to which unused images are removed.
    pub image_gc_low_threshold_percent: u32,
    /// Minimum age of an unused image before it is removed.
    pub image_minimum_gc_age: Duration,
    /// How long an image may stay unused before it is removed; `None` for no limit.
    pub image_maximum_gc_age: Option<Duration>,
    /// The longest back-off of a container that keeps exiting.
    pub max_container_restart_period: Duration,
    /// Whether `/logs/` answers queries for the logs of the host's services.
    pub enable_system_log_query: bool,
    /// Maximum number of pods on the node.
    pub max_pods: u32,
    /// Sysctls that pods may set in addition to the safe ones.
    pub sysctls: Allowlist,
    pub node_labels: BTreeMap<String, String>,
    pub node_taints: Vec<Taint>,
    /// Annotations with which the Node is created. A Node that exists does not get them.
    pub first_annotations: BTreeMap<String, String>,
    pub cloud: CloudOptions,
    /// `kubeletVersion` of the node.
    pub version: String,
    /// Size at which a container's log is rotated.
    pub log_size_max: u64,
    /// Rotated logs kept per container, the current one included.
    pub log_files_max: u32,
    /// Caches that another part of the process keeps up to date. Without them, the kubelet starts
    /// its own watches.
    pub watched: Option<Watched>,
}

/// All Services, and the node's own Node and pods.
#[derive(Clone, Debug)]
pub struct Watched {
    pub services: Store<Service>,
    pub nodes: Store<Node>,
    pub pods: Store<Pod>,
    /// The metadata of ConfigMaps. ConfigMaps in this cache need no individual watch.
    pub config_map_versions: Store<ConfigMap>,
}

impl Options {
    pub const LEASE_RENEW_INTERVAL: Duration = Duration::from_secs(10);
    pub const PRESSURE_TRANSITION_PERIOD: Duration = Duration::from_secs(300);

    /// The defaults of Kubernetes for a node of this name and data directory.
    pub fn new(
        node_name: &str,
        node_addresses: Vec<IpAddr>,
        data_dir: PathBuf,
        serving: impl Into<Credentials>,
        client_roots: Roots,
    ) -> Options {
        Options {
            node_name: node_name.to_owned(),
            node_addresses,
            well_known_dir: None,
            may_mount_well_known_dir: false,
            run_dir: PathBuf::from("/run/kontiki"),
            pod_log_dir: PathBuf::from("/var/log/pods"),
            container_log_dir: PathBuf::from("/var/log/containers"),
            manifest_dir: None,
            may_roll_back: false,
            containerd_endpoint: None,
            containerd_program: PathBuf::from("containerd"),
            containerd: Default::default(),
            images: Default::default(),
            seccomp_default: false,
            shutdown: Default::default(),
            cni_bin_dir: cni_bin_dir(),
            cni: Default::default(),
            pod_network: PodNetwork::default(),
            pod_mtu: None,
            fencing_deadlines: None,
            work: Arc::default(),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            cgroup_root: crate::resources::hierarchy::DEFAULT_ROOT.to_owned(),
            listen: SocketAddr::from(([0, 0, 0, 0], 10250)),
            serving: serving.into(),
            client_roots,
            lease_duration: Duration::from_secs(40),
            lease_renew_interval: Options::LEASE_RENEW_INTERVAL,
            lease_renewals: kontiki_client::Renewals::default(),
            status_update_interval: Duration::from_secs(10),
            system_reserved: Reserved::default(),
            kube_reserved: Reserved::default(),
            pod_pids_limit: None,
            cpu_manager: None,
            memory_manager: None,
            swap_behavior: SwapBehavior::NoSwap,
            store_dir: None,
            eviction_hard: Threshold::defaults(),
            eviction_soft: Vec::new(),
            eviction_minimum_reclaim: Vec::new(),
            eviction_max_pod_grace_period: Duration::ZERO,
            eviction_pressure_transition_period: None,
            eviction_monitoring_period: Duration::from_secs(10),
            volume_stats_agg_period: Duration::from_secs(60),
            image_gc_high_threshold_percent: 85,
            image_gc_low_threshold_percent: 80,
            image_minimum_gc_age: Duration::from_secs(120),
            image_maximum_gc_age: None,
            max_container_restart_period: backoff::LIMIT,
            enable_system_log_query: false,
            max_pods: 110,
            sysctls: Allowlist::default(),
            node_labels: BTreeMap::new(),
            node_taints: Vec::new(),
            first_annotations: BTreeMap::new(),
            cloud: CloudOptions::default(),
            version: kontiki_api::GIT_VERSION.to_owned(),
            log_size_max: 10 << 20,
            log_files_max: 5,
            watched: None,
            image_archive_dir: data_dir.join("images"),
            data_dir,
        }
    }

    /// All resources that are not for pods.
    pub fn reserved(&self) -> Reserved {
        self.system_reserved.plus(self.kube_reserved)
    }

    /// Directory of the CNI configuration.
    pub fn cni_conf_dir(&self) -> PathBuf {
        self.cni.conf_dir.clone().unwrap_or_else(|| self.paths().cni_conf())
    }

    /// Paths of files and directories under the data directory.
    pub fn paths(&self) -> Paths {
        Paths::new(self.data_dir.clone(), self.pod_log_dir.clone())
    }
}

/// Returns the directory of the bundled CNI plugins, or else the host's plugin directory, which
/// depends on the distribution.
pub fn cni_bin_dir() -> PathBuf {
    let directories = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni"].map(PathBuf::from);
    let found = directories.iter().find(|directory| directory.join("ptp").exists());
    match kontiki_base::programs::bundled() {
        Some(bundled) if !bundled.prefers_host || found.is_none() => bundled.cni_bin_dir.clone(),
        _ => found.unwrap_or(&directories[0]).clone(),
    }
}
