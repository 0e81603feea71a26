//! Configuration: three layers, one checked struct.
//!
//! `/etc/kontiki/config.yaml`, then the files of `config.yaml.d/` in the same folder in order of their
//! names, then `KONTIKI_*` variables, then flags: later layers win, key by key. Keys of the files are
//! the names of the flags. Settings are validated here, once.

mod access;
mod autoscaler;
pub mod backups;
mod cluster;

mod eviction;
mod ingress;
mod layers;
mod load_balancer;
mod logging;
mod network;
mod node_ip;
mod own_address;
#[cfg(test)]
mod reference;
mod resources;
mod words;
mod worker;

use kontiki_command::duration;
use kontiki_files::DATA_DIR;
use kontiki_kubeconfig::API_PORT;
use kontiki_kubeconfig::with_port;
use std::net::IpAddr;
use std::net::Ipv6Addr;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use anyhow::Result;
use anyhow::bail;
use anyhow::ensure;
use clap::Args;
use ipnet::IpNet;
use kontiki_base::pki::LEAF_LIFETIME;
use kontiki_controllers::AddressRange;
use kontiki_controllers::AutoscalerOptions;
use kontiki_kubelet::pod::admission::sysctl::Allowlist;
use kontiki_netproxy::plan::Family;
use kontiki_netproxy::pod_network::Mode as PodNetworkMode;
use kontiki_raft::Retention;
use serde::Deserialize;
use serde::Serialize;

pub(crate) use access::Access;
pub(crate) use access::AccessSettings;
use autoscaler::AutoscalerSettings;
use backups::BackupSettings;
use backups::Backups;
use eviction::Eviction;
use eviction::EvictionSettings;
use ingress::Ingress;
use ingress::IngressSettings;
pub use layers::read as read_layers;
use load_balancer::LoadBalancerSettings;
pub use logging::start_logging;
pub use network::PortRange;
pub use network::is_subdomain;
pub use network::nth_address;

pub(crate) use node_ip::NodeIp;
use own_address::own_address;
pub use own_address::own_addresses;
pub use own_address::present_addresses;
pub use own_address::second_address;
use resources::ResourceSettings;
use resources::Resources;
use worker::Worker;
use worker::WorkerSettings;

/// The file in a backup that holds the cluster's networks and names.
pub const CLUSTER_ATTACHMENT: &str = "cluster.json";

/// Flags, variables and file keys of `kontiki server`. [`Server::from_settings`] has the defaults.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct ServerSettings {
    #[command(flatten)]
    #[serde(flatten)]
    pub common: CommonSettings,
    // Not in CommonSettings: serde rejects the keys of doubly flattened fields as unknown.
    #[command(flatten)]
    #[serde(flatten)]
    eviction: EvictionSettings,
    #[command(flatten)]
    #[serde(flatten)]
    resources: ResourceSettings,
    #[command(flatten)]
    #[serde(flatten)]
    ingress: IngressSettings,
    #[command(flatten)]
    #[serde(flatten)]
    worker: WorkerSettings,
    #[command(flatten)]
    #[serde(flatten)]
    access: AccessSettings,
    #[command(flatten)]
    #[serde(flatten)]
    autoscaler: AutoscalerSettings,
    #[command(flatten)]
    #[serde(flatten)]
    load_balancer: LoadBalancerSettings,
    #[command(flatten)]
    #[serde(flatten)]
    backups: BackupSettings,
    /// Address to listen on [default: all of the host's]
    #[arg(long, env = "KONTIKI_BIND_ADDRESS", value_name = "IP")]
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_address: Option<IpAddr>,
    /// Address under which others reach this server [default: the one with the default route]
    #[arg(long, env = "KONTIKI_ADVERTISE_ADDRESS", value_name = "IP")]
    #[serde(skip_serializing_if = "Option::is_none")]
    advertise_address: Option<IpAddr>,
    /// More names and addresses that the API's certificate is valid for, as of a balancer
    #[arg(long, env = "KONTIKI_TLS_SAN", value_name = "HOST", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    tls_san: Option<Vec<String>>,
    /// Port of the Kubernetes API [default: 6443]
    #[arg(long, env = "KONTIKI_API_PORT", value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    api_port: Option<u16>,
    /// Port of the store's etcd API [default: 2379]
    #[arg(long, env = "KONTIKI_STORE_PORT", value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    store_port: Option<u16>,
    /// Port of the store's members among each other [default: 2380]
    #[arg(long, env = "KONTIKI_PEER_PORT", value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    peer_port: Option<u16>,
    /// Addresses of other servers' peers, if all of them have changed since this server ran last
    #[arg(long, env = "KONTIKI_PEERS", value_name = "HOST[:PORT]", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    peers: Option<Vec<String>>,
    /// Megabytes per second that a snapshot for another server may take [default: 100]
    #[arg(long, env = "KONTIKI_SNAPSHOT_RATE", value_name = "MB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot_rate: Option<u32>,
    /// Highest version of the store's formats and commands to use, so that servers can go back to
    /// the release that has it [default: the one that all servers speak]
    #[arg(long, env = "KONTIKI_CLUSTER_VERSION", value_name = "NUMBER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_version: Option<u32>,
    /// After a restore without the cluster's keys: delete the Secrets that cannot be decrypted
    #[arg(long, env = "KONTIKI_DISCARD_ENCRYPTED_SECRETS", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    discard_encrypted_secrets: Option<bool>,
    /// Run the control plane without a worker
    #[arg(long, env = "KONTIKI_NO_AGENT", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    no_agent: Option<bool>,
    /// Run the replicated store alone, with etcd's API, for other software
    #[arg(long, env = "KONTIKI_STORE_ONLY", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    store_only: Option<bool>,
    /// With --store-only: keep history for so long [default: until a client compacts it]
    #[arg(long, env = "KONTIKI_RETENTION_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    retention_period: Option<Duration>,
    /// With --store-only: keep so many revisions [default: until a client compacts them]
    #[arg(long, env = "KONTIKI_RETENTION_REVISIONS", value_name = "NUMBER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    retention_revisions: Option<u64>,
    /// How often idle watches of etcd's API get progress notifications, if they request them [default: 10m]
    #[arg(long, env = "KONTIKI_WATCH_PROGRESS_NOTIFY_INTERVAL", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    watch_progress_notify_interval: Option<Duration>,
    /// Addresses of pods: a range, or one of each address family [default: 10.42.0.0/16]
    #[arg(long, env = "KONTIKI_CLUSTER_CIDR", value_name = "CIDR", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_cidr: Option<Vec<IpNet>>,
    /// Addresses of Services, with the same families [default: 10.43.0.0/16]
    #[arg(long, env = "KONTIKI_SERVICE_CIDR", value_name = "CIDR", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    service_cidr: Option<Vec<IpNet>>,
    /// Addresses of the cluster's DNS [default: the tenth of each range of --service-cidr]
    #[arg(long, env = "KONTIKI_CLUSTER_DNS", value_name = "IP", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_dns: Option<Vec<IpAddr>>,
    /// Ports for Services of type NodePort [default: 30000-32767]
    #[arg(long, env = "KONTIKI_SERVICE_NODE_PORT_RANGE", value_name = "FIRST-LAST")]
    #[serde(skip_serializing_if = "Option::is_none")]
    service_node_port_range: Option<PortRange>,
    /// How pods of different nodes reach each other: vxlan-cross-subnet, vxlan, routes or wireguard
    /// [default: vxlan-cross-subnet, by routes where two nodes share a segment, by VXLAN elsewhere]
    #[arg(long, env = "KONTIKI_POD_NETWORK", value_name = "MODE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pod_network: Option<PodNetworkMode>,
    /// How long certificates are valid that are requested through the API, at most [default: 365d]
    #[arg(long, env = "KONTIKI_CLUSTER_SIGNING_DURATION", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    cluster_signing_duration: Option<Duration>,
    /// How long a node may miss heartbeats before it is marked not ready [default: 40s]
    #[arg(long, env = "KONTIKI_NODE_MONITOR_GRACE_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    node_monitor_grace_period: Option<Duration>,
    /// How often the status of nodes is checked [default: 5s]
    #[arg(long, env = "KONTIKI_NODE_MONITOR_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    node_monitor_period: Option<Duration>,
    /// Seconds that pods tolerate a node that is not ready [default: 5]
    #[arg(long, env = "KONTIKI_DEFAULT_NOT_READY_TOLERATION_SECONDS", value_name = "SECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    default_not_ready_toleration_seconds: Option<u32>,
    /// Seconds that pods tolerate a node that is unreachable [default: 5]
    #[arg(long, env = "KONTIKI_DEFAULT_UNREACHABLE_TOLERATION_SECONDS", value_name = "SECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    default_unreachable_toleration_seconds: Option<u32>,
    /// Time between the store's heartbeats [default: 100ms]
    #[arg(long, env = "KONTIKI_HEARTBEAT_INTERVAL", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    heartbeat_interval: Option<Duration>,
    /// Shortest time without a heartbeat of the leader after which an election starts [default: 200ms]
    #[arg(long, env = "KONTIKI_ELECTION_TIMEOUT", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    election_timeout: Option<Duration>,
    /// Components that another installation provides: scheduler, controllers
    #[arg(long, env = "KONTIKI_DISABLE", value_name = "NAMES", value_delimiter = ',')]
    #[serde(skip_serializing_if = "Option::is_none")]
    disable: Option<Vec<String>>,
    /// Controllers to run: * for all, NAME for one, -NAME for all but one [default: *]
    #[arg(
        long,
        env = "KONTIKI_CONTROLLERS",
        value_name = "NAMES",
        value_delimiter = ',',
        allow_hyphen_values = true
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    controllers: Option<Vec<String>>,
}

/// Settings of both servers and agents.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct CommonSettings {
    /// Folder for everything this host keeps
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<PathBuf>,
    /// Any server of the cluster to join
    #[arg(long, env = "KONTIKI_JOIN", value_name = "HOST[:PORT]")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub join: Option<String>,
    /// Token for joining the cluster
    #[arg(long, env = "KONTIKI_TOKEN", value_name = "TOKEN", hide_env_values = true, num_args = 1..)]
    #[serde(skip_serializing_if = "Option::is_none", with = "words")]
    pub token: Option<Vec<String>>,
    /// Name of this host in the cluster [default: the hostname]
    #[arg(long, env = "KONTIKI_NODE_NAME", value_name = "NAME")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_name: Option<String>,
    /// Address of this node for the others, or one of each family [default: those with the default
    /// routes]
    #[arg(long, env = "KONTIKI_NODE_IP", value_name = "IP[,IP]")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_ip: Option<NodeIp>,
    /// Port of the kubelet [default: 10250]
    #[arg(long, env = "KONTIKI_KUBELET_PORT", value_name = "PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubelet_port: Option<u16>,
    /// Also serve metrics on this address, at the ports 2381, 10249, 10257 and 10259 of etcd and
    /// Kubernetes; the first two need no credentials [default: off]
    #[arg(long, env = "KONTIKI_METRICS_BIND_ADDRESS", value_name = "IP")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_bind_address: Option<IpAddr>,
    /// Socket of a containerd that runs already [default: one is started]
    #[arg(long, env = "KONTIKI_CONTAINER_RUNTIME_ENDPOINT", value_name = "SOCKET")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container_runtime_endpoint: Option<String>,
    /// Folder with the CNI plugins [default: /usr/lib/cni, /opt/cni/bin or /usr/libexec/cni]
    #[arg(long, env = "KONTIKI_CNI_BIN_DIR", value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cni_bin_dir: Option<PathBuf>,
    /// Folder for the logs of pods [default: /var/log/pods]
    #[arg(long, env = "KONTIKI_POD_LOGS_DIR", value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_logs_dir: Option<PathBuf>,
    /// Parent of all pods' cgroups [default: /kubepods]
    #[arg(long, env = "KONTIKI_CGROUP_ROOT", value_name = "PATH")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroup_root: Option<String>,
    /// Sysctls that pods may set besides the safe ones; NAME* for all that start so
    #[arg(
        long,
        env = "KONTIKI_ALLOWED_UNSAFE_SYSCTLS",
        value_name = "NAMES",
        value_delimiter = ','
    )]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) allowed_unsafe_sysctls: Option<Vec<String>>,
    /// Do not enforce network policies for the pods of this node
    #[arg(long, env = "KONTIKI_DISABLE_NETWORK_POLICY", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disable_network_policy: Option<bool>,
    /// How often the kubelet reports its node [default: 10s]
    #[arg(long, env = "KONTIKI_NODE_STATUS_UPDATE_FREQUENCY", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    pub node_status_update_frequency: Option<Duration>,
    /// What is logged, as in info,kontiki_raft=debug [default: info, and openraft=error]
    #[arg(long, env = "KONTIKI_LOG", value_name = "FILTER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// How log lines look: text or json [default: text]
    #[arg(long, env = "KONTIKI_LOG_FORMAT", value_name = "FORMAT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) log_format: Option<String>,
}

/// Flags, variables and file keys of `kontiki agent`.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct AgentSettings {
    #[command(flatten)]
    #[serde(flatten)]
    pub common: CommonSettings,
    // Not in CommonSettings: serde rejects the keys of doubly flattened fields as unknown.
    #[command(flatten)]
    #[serde(flatten)]
    eviction: EvictionSettings,
    #[command(flatten)]
    #[serde(flatten)]
    resources: ResourceSettings,
    #[command(flatten)]
    #[serde(flatten)]
    ingress: IngressSettings,
    #[command(flatten)]
    #[serde(flatten)]
    worker: WorkerSettings,
}

/// Validated settings of both servers and agents.
#[derive(Clone, Debug)]
pub struct Common {
    pub eviction: Eviction,
    pub resources: Resources,
    pub ingress: Ingress,
    pub worker: Worker,
    pub data_dir: PathBuf,
    pub join: Option<String>,
    pub token: Option<String>,
    pub node_name: String,
    pub node_ip: Option<NodeIp>,
    pub kubelet_port: u16,
    pub metrics_bind_address: Option<IpAddr>,
    pub container_runtime_endpoint: Option<String>,
    pub cni_bin_dir: Option<PathBuf>,
    pub pod_logs_dir: Option<PathBuf>,
    pub cgroup_root: Option<String>,
    pub sysctls: Allowlist,
    pub network_policies: bool,
    pub node_status_update_frequency: Duration,
}

/// Networks and names that all nodes of a cluster share. Joining nodes get those of the first server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSettings {
    pub cluster_cidr: Vec<IpNet>,
    pub service_cidr: Vec<IpNet>,
    pub cluster_dns: Vec<IpAddr>,
    pub cluster_domain: String,
    pub service_node_port_range: PortRange,
    /// Missing in clusters of earlier releases.
    #[serde(default)]
    pub pod_network: PodNetworkMode,
    /// Whether the cluster was created with `--store-only`.
    #[serde(default)]
    pub store_only: bool,
}

/// Validated settings of a server.
#[derive(Clone, Debug)]
pub struct Server {
    pub common: Common,
    pub bind_address: IpAddr,
    pub(crate) advertise_address: Option<IpAddr>,
    pub tls_san: Vec<String>,
    pub api_port: u16,
    pub store_port: u16,
    pub peer_port: u16,
    peers: Vec<String>,
    /// Bytes per second.
    pub snapshot_rate: u64,
    pub cluster_version: Option<u32>,
    pub discard_encrypted_secrets: bool,
    pub retention: Retention,
    pub watch_progress_notify_interval: Duration,
    pub with_agent: bool,
    pub cluster: ClusterSettings,
    pub signing_duration: Duration,
    pub node_monitor_grace_period: Duration,
    pub node_monitor_period: Duration,
    pub not_ready_toleration: Duration,
    pub unreachable_toleration: Duration,
    pub heartbeat_interval: Duration,
    pub election_timeout: Duration,
    pub disabled: Vec<Component>,
    pub controllers: Vec<String>,
    pub access: Access,
    pub autoscaler: AutoscalerOptions,
    pub load_balancer_pool: Vec<AddressRange>,
    pub vip: Option<IpAddr>,
    pub backups: Backups,
}

/// Components that can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    Scheduler,
    Controllers,
}

/// The name of this host in the cluster.
pub fn node_name(given: Option<String>) -> Result<String> {
    let name = match given {
        Some(name) => name,
        None => network::hostname()?,
    };
    ensure!(
        is_subdomain(&name),
        "--node-name {name:?} is no valid node name: it consists of lower-case letters, digits, \
         '-' and '.', and starts and ends with a letter or digit"
    );
    Ok(name)
}

impl Common {
    fn from_settings(
        settings: CommonSettings,
        eviction: EvictionSettings,
        resources: &ResourceSettings,
        ingress: IngressSettings,
        worker: &WorkerSettings,
    ) -> Result<Common> {
        let node_name = node_name(settings.node_name)?;
        let eviction = Eviction::from_settings(eviction)?;
        Ok(Common {
            resources: Resources::from_settings(resources, &eviction.hard)?,
            eviction,
            ingress: Ingress::from_settings(ingress)?,
            worker: Worker::from_settings(worker, settings.container_runtime_endpoint.as_deref())?,
            data_dir: settings.data_dir.unwrap_or_else(|| PathBuf::from(DATA_DIR)),
            join: settings.join,
            token: settings.token.map(|words| words.concat()),
            node_name,
            node_ip: settings.node_ip,
            kubelet_port: settings.kubelet_port.unwrap_or(10250),
            metrics_bind_address: settings.metrics_bind_address,
            container_runtime_endpoint: settings.container_runtime_endpoint,
            cni_bin_dir: settings.cni_bin_dir,
            pod_logs_dir: settings.pod_logs_dir,
            cgroup_root: settings.cgroup_root,
            sysctls: Allowlist::new(&settings.allowed_unsafe_sysctls.unwrap_or_default())
                .context("--allowed-unsafe-sysctls")?,
            network_policies: !settings.disable_network_policy.unwrap_or(false),
            node_status_update_frequency: settings
                .node_status_update_frequency
                .unwrap_or(Duration::from_secs(10)),
        })
    }
}

/// An API server compacts the store itself, so retention can only be set with `--store-only`.
fn retention(settings: &ServerSettings) -> Result<Retention> {
    let (revisions, period) = (settings.retention_revisions, settings.retention_period);
    ensure!(
        settings.store_only.unwrap_or(false) || (revisions.is_none() && period.is_none()),
        "--retention-period and --retention-revisions go with --store-only: the API server \
         compacts by itself"
    );
    Ok(Retention { revisions, period })
}

/// The ports of the API, the store and the peers.
fn ports(settings: &ServerSettings) -> Result<[u16; 3]> {
    let api_port = settings.api_port.unwrap_or(API_PORT);
    let store_port = settings.store_port.unwrap_or(2379);
    let peer_port = settings.peer_port.unwrap_or(2380);
    ensure!(
        api_port != peer_port && api_port != store_port && store_port != peer_port,
        "--api-port {api_port}, --store-port {store_port} and --peer-port {peer_port} must differ"
    );
    Ok([api_port, store_port, peer_port])
}

impl Server {
    /// Fills in defaults and validates the settings.
    pub fn from_settings(settings: ServerSettings) -> Result<Server> {
        let cluster = cluster_settings(&settings)?;
        let retention = retention(&settings)?;
        let second = Duration::from_secs(1);
        let seconds = |value: Option<u32>| second * value.unwrap_or(5);
        let heartbeat_interval = settings.heartbeat_interval.unwrap_or(second / 10);
        let election_timeout = settings.election_timeout.unwrap_or(second / 5);
        ensure!(
            election_timeout >= heartbeat_interval * 2,
            "--election-timeout {election_timeout:?} must be at least twice --heartbeat-interval \
             {heartbeat_interval:?}, or a healthy leader is voted out"
        );
        let [api_port, store_port, peer_port] = ports(&settings)?;
        let watch_progress_notify_interval =
            settings.watch_progress_notify_interval.unwrap_or(second * 600);
        ensure!(
            !watch_progress_notify_interval.is_zero(),
            "--watch-progress-notify-interval must be positive"
        );
        check_values(&settings)?;
        Ok(Server {
            bind_address: settings.bind_address.unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
            advertise_address: settings.advertise_address,
            tls_san: settings.tls_san.unwrap_or_default(),
            api_port,
            store_port,
            peer_port,
            peers: settings.peers.unwrap_or_default(),
            snapshot_rate: u64::from(settings.snapshot_rate.unwrap_or(100)) * 1_000_000,
            cluster_version: settings.cluster_version,
            discard_encrypted_secrets: settings.discard_encrypted_secrets.unwrap_or(false),
            retention,
            watch_progress_notify_interval,
            vip: settings.load_balancer.vip(&cluster)?,
            backups: Backups::from_settings(&settings.backups)?,
            load_balancer_pool: settings.load_balancer.pool(&cluster)?,
            with_agent: !settings.no_agent.unwrap_or(false) && !cluster.store_only,
            cluster,
            signing_duration: settings.cluster_signing_duration.unwrap_or(LEAF_LIFETIME),
            node_monitor_grace_period: settings.node_monitor_grace_period.unwrap_or(second * 40),
            node_monitor_period: settings.node_monitor_period.unwrap_or(second * 5),
            not_ready_toleration: seconds(settings.default_not_ready_toleration_seconds),
            unreachable_toleration: seconds(settings.default_unreachable_toleration_seconds),
            heartbeat_interval,
            election_timeout,
            access: Access::from_settings(settings.access)?,
            autoscaler: settings.autoscaler.into_options()?,
            disabled: components(settings.disable.unwrap_or_default())?,
            controllers: controllers(settings.controllers)?,
            common: Common::from_settings(
                settings.common,
                settings.eviction,
                &settings.resources,
                settings.ingress,
                &settings.worker,
            )?,
        })
    }

    /// The address under which others reach this server. It has the main address family of Services,
    /// because pods find the API by one.
    pub fn advertised(&self, cluster: &ClusterSettings) -> Result<IpAddr> {
        let families = cluster.families();
        let given = Some(self.bind_address).filter(|address| !address.is_unspecified());
        let join = self.common.join.as_deref();
        match self.advertise_address.or(given) {
            Some(address) => {
                let serves = cluster.store_only || address.is_loopback();
                ensure!(
                    serves || families.first() == Some(&Family::of(address)),
                    "{address} cannot be the address of this server: pods find the API by a Service \
                     with an address of {}; give one of this family with --advertise-address",
                    cluster.service_cidr[0]
                );
                Ok(address)
            }
            None if cluster.store_only => Ok(present_addresses(join)?[0]),
            None => own_address(families[0], join).map_err(|error| match present_addresses(join) {
                Ok(present) => error.context(format!(
                    "this host has only the address {}; a cluster of its family needs ranges of it: \
                     give --cluster-cidr and --service-cidr to the first server",
                    present[0]
                )),
                Err(_) => error,
            }),
        }
    }

    pub fn api_listen(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.api_port)
    }

    pub fn store_listen(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.store_port)
    }

    /// Addresses to try for peers: those of `--peers`, and the server of `--join`.
    pub fn peer_hints(&self) -> Vec<String> {
        let join = self.common.join.iter().map(|host| with_port(host, API_PORT));
        let join = join.filter_map(|server| {
            let (host, _) = server.rsplit_once(':')?;
            Some(format!("{host}:{}", self.peer_port))
        });
        self.peers.iter().map(|peer| with_port(peer, self.peer_port)).chain(join).collect()
    }

    pub fn peer_listen(&self) -> SocketAddr {
        SocketAddr::new(self.bind_address, self.peer_port)
    }
}

/// Refuses values that their types allow.
fn check_values(settings: &ServerSettings) -> Result<()> {
    ensure!(
        settings.snapshot_rate != Some(0),
        "--snapshot-rate 0 would stop snapshots to other servers; it must be positive"
    );
    if let Some(address) = settings.advertise_address {
        ensure!(!address.is_unspecified(), "--advertise-address {address} is no host's address");
    }
    Ok(())
}

/// Validates an agent's settings.
pub fn agent(settings: AgentSettings) -> Result<Common> {
    Common::from_settings(
        settings.common,
        settings.eviction,
        &settings.resources,
        settings.ingress,
        &settings.worker,
    )
}

fn cluster_settings(settings: &ServerSettings) -> Result<ClusterSettings> {
    let default = |text: &str| vec![text.parse::<IpNet>().expect("a CIDR")];
    let given = |cidrs: &Option<Vec<IpNet>>| cidrs.clone().filter(|cidrs| !cidrs.is_empty());
    let cluster_cidr = given(&settings.cluster_cidr).unwrap_or_else(|| default("10.42.0.0/16"));
    let service_cidr = given(&settings.service_cidr).unwrap_or_else(|| default("10.43.0.0/16"));
    cluster::check_ranges(&cluster_cidr, &service_cidr)?;
    let cluster_dns = match &settings.cluster_dns {
        Some(addresses) if !addresses.is_empty() => addresses.clone(),
        _ => service_cidr.iter().map(|cidr| nth_address(cidr, 10)).collect(),
    };
    if let Some(outside) =
        cluster_dns.iter().find(|dns| !service_cidr.iter().any(|cidr| cidr.contains(*dns)))
    {
        bail!("--cluster-dns {outside} is not within --service-cidr {}", service_cidr[0]);
    }
    Ok(ClusterSettings {
        cluster_cidr,
        service_cidr,
        cluster_dns,
        cluster_domain: "cluster.local".to_owned(),
        service_node_port_range: settings.service_node_port_range.unwrap_or_default(),
        pod_network: settings.pod_network.unwrap_or_default(),
        store_only: settings.store_only.unwrap_or(false),
    })
}

fn controllers(names: Option<Vec<String>>) -> Result<Vec<String>> {
    let default = kontiki_controllers::Options::default();
    let controllers = names.unwrap_or_else(|| default.controllers.clone());
    let options = kontiki_controllers::Options { controllers, ..default };
    if let Some(name) = options.unknown_controller() {
        bail!("--controllers {name:?} is not in the list of known controllers");
    }
    Ok(options.controllers)
}

fn components(names: Vec<String>) -> Result<Vec<Component>> {
    let mut components = Vec::new();
    for name in names {
        components.push(match name.as_str() {
            "scheduler" => Component::Scheduler,
            "controllers" => Component::Controllers,
            _ => bail!("--disable {name:?} is unknown; scheduler and controllers can be disabled"),
        });
    }
    Ok(components)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(yaml: &str) -> Result<Server> {
        let settings: ServerSettings = serde_saphyr::from_str(yaml)?;
        Server::from_settings(settings)
    }

    #[test]
    fn defaults_are_those_of_a_server_with_a_worker() {
        let server = server("node-name: a").unwrap();
        assert_eq!(server.api_listen().to_string(), "[::]:6443");
        assert_eq!(server.cluster.cluster_dns, ["10.43.0.10".parse::<IpAddr>().unwrap()]);
        assert_eq!(server.node_monitor_grace_period, Duration::from_secs(40));
        assert!(server.with_agent);
    }

    #[test]
    fn file_keys_are_the_names_of_the_flags() {
        let server = server(
            "data-dir: /tmp/x\nbind-address: 127.0.0.1\napi-port: 16443\nno-agent: true\n\
             node-name: s1\nnode-monitor-grace-period: 2s\ncluster-signing-duration: 30d\nservice-node-port-range: 31000-31999\n\
             horizontal-pod-autoscaler-sync-period: 5s\nhorizontal-pod-autoscaler-tolerance: 0.05\n",
        )
        .unwrap();
        assert_eq!(server.common.data_dir, PathBuf::from("/tmp/x"));
        assert_eq!(server.api_listen().to_string(), "127.0.0.1:16443");
        assert_eq!(server.advertised(&server.cluster).unwrap().to_string(), "127.0.0.1");
        assert_eq!(server.node_monitor_grace_period, Duration::from_secs(2));
        assert_eq!(server.signing_duration, Duration::from_secs(30 * 24 * 3600));
        let autoscaler = (server.autoscaler.sync_period.as_secs(), server.autoscaler.tolerance);
        assert_eq!(autoscaler, (5, 0.05));
        assert!(!server.with_agent);
    }

    #[test]
    fn invalid_settings_are_refused_with_their_value() {
        let cases = [
            (
                "api-port: 2380",
                "--api-port 2380, --store-port 2379 and --peer-port 2380 must differ",
            ),
            ("node-name: Big_Name", "--node-name \"Big_Name\" is no valid node name"),
            ("cluster-cidr: [10.43.0.0/24]", "--cluster-cidr 10.43.0.0/24 and --service-cidr"),
            ("cluster-dns: [10.44.0.10]", "--cluster-dns 10.44.0.10 is not within --service-cidr"),
            ("cluster-cidr: [10.1.0.0/16, 10.2.0.0/16]", "--cluster-cidr has two ranges of IPv4"),
            ("authorization-mode: [ABAC]", "authorization-mode \"ABAC\" is not a valid mode"),
            ("audit-log-path: x", "--audit-policy-file and --audit-log-path go together"),
            ("controllers: ['*', -deploy]", "--controllers \"-deploy\" is not in the list"),
            (
                "horizontal-pod-autoscaler-tolerance: 1.5",
                "--horizontal-pod-autoscaler-tolerance 1.5 must be",
            ),
            (
                "load-balancer-pool: [10.0.0.9-10.0.0.1]",
                "--load-balancer-pool \"10.0.0.9-10.0.0.1\" is not a CIDR",
            ),
            (
                "load-balancer-pool: [10.42.7.0/24]",
                "--load-balancer-pool 10.42.7.0/24 and --cluster-cidr 10.42.0.0/16 overlap",
            ),
            (
                "load-balancer-pool: [127.0.0.1]",
                "--load-balancer-pool 127.0.0.1 has addresses of 127.0.0.0/8",
            ),
            ("vip: 10.43.0.7", "--vip 10.43.0.7 and --service-cidr 10.43.0.0/16 overlap"),
            (
                "vip: 10.0.0.7\nload-balancer-pool: [10.0.0.0/24]",
                "--vip 10.0.0.7 is also in --load-balancer-pool 10.0.0.0/24",
            ),
            ("disable: [kubelet]", "--disable \"kubelet\" is unknown"),
            ("election-timeout: 60ms", "--election-timeout 60ms must be at least twice"),
        ];
        for (yaml, expected) in cases {
            let yaml = if yaml.starts_with("node-name") {
                yaml.to_owned()
            } else {
                format!("node-name: a\n{yaml}")
            };
            let error = server(&yaml).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{yaml}: {error}");
        }
    }

    #[test]
    fn unknown_key_is_reported() {
        let error = server("no-agents: true").unwrap_err().to_string();
        assert!(error.contains("no-agents"), "{error}");
    }
}
