//! The settings that servers and agents share, which are all the settings of an agent.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use anyhow::{Context as _, Result, ensure};
use kontiki_files::DATA_DIR;
use kontiki_kubeconfig::{API_PORT, with_port};
use kontiki_kubelet::pod::admission::sysctl::Allowlist;

use crate::{
    eviction::{Eviction, EvictionSettings},
    features,
    ingress::{Ingress, IngressSettings},
    network::{self, is_subdomain},
    node_ip::NodeIp,
    profile::{self, Profile},
    resources::{ResourceSettings, Resources},
    table::{settings, value::Words},
    worker::{Worker, WorkerSettings},
};

settings! {
    pub struct CommonSettings {
        /// Folder for everything this host keeps
        data_dir: PathBuf, "DIR", prose "/var/lib/kontiki";
        /// A set of defaults below all other settings: cis for the CIS Kubernetes Benchmark
        profile: Profile, "NAME", prose "none";
        /// Any server of the cluster to join
        join: String, "HOST[:PORT]";
        /// Token for joining the cluster
        token: Words, "TOKEN", with hide_env_values;
        /// Name of this host in the cluster
        node_name: String, "NAME", prose "the hostname";
        /// Address of this node for the others, or one of each family
        node_ip: NodeIp, "IP[,IP]", prose "those with the default routes";
        /// Port of the kubelet
        kubelet_port: u16, "PORT", default "10250";
        /// Also serve metrics on this address, at the ports 2381, 10249, 10257 and 10259 of etcd
        /// and Kubernetes; the first two need no credentials
        metrics_bind_address: IpAddr, "IP", prose "off";
        /// Socket of a containerd that runs already
        container_runtime_endpoint: String, "SOCKET", prose "one is started";
        /// Folder with the CNI configuration
        cni_conf_dir: PathBuf, "DIR",
            prose "in the data folder; /etc/cni/net.d for your own network plugin or containerd";
        /// Folder with the CNI plugins
        cni_bin_dir: PathBuf, "DIR",
            prose "the bundled ones, or /usr/lib/cni, /opt/cni/bin or /usr/libexec/cni";
        /// Run the host's containerd, runc and CNI plugins, if it has them, and not the bundled ones
        prefer_host_programs: bool;
        /// Folder for the logs of pods
        pod_logs_dir: PathBuf, "DIR", default "/var/log/pods";
        /// Parent of all pods' cgroups
        cgroup_root: String, "PATH", default "/kubepods";
        /// Sysctls that pods may set besides the safe ones; NAME* for all that start so
        allowed_unsafe_sysctls: Vec<String>, "NAMES";
        /// Do not enforce network policies for the pods of this node
        disable_network_policy: bool;
        /// How often the kubelet reports its node
        node_status_update_frequency: Duration, "TIME", default "10s";
        /// Feature gates of Kubernetes; most take only the value that equals Kontiki's behaviour
        feature_gates: Vec<String>, "NAME=BOOL";
        /// What is logged, as in info,kontiki_raft=debug
        log: String, "FILTER", default "info", prose "and openraft=error";
        /// How log lines look: text or json
        log_format: String, "FORMAT", default "text";
    }
}

settings! {
    #[serde(deny_unknown_fields)]
    pub struct AgentSettings {
        include {
            pub common: CommonSettings,
            eviction: EvictionSettings,
            resources: ResourceSettings,
            ingress: IngressSettings,
            worker: WorkerSettings,
        }
    }
}

impl CommonSettings {
    pub(crate) fn is_cis(&self) -> bool {
        self.profile == Some(Profile::Cis)
    }
}

/// Validated settings of both servers and agents.
#[derive(Clone, Debug)]
pub struct Common {
    pub eviction: Eviction,
    pub resources: Resources,
    pub ingress: Ingress,
    pub worker: Worker,
    /// Whether `--profile cis` is given.
    pub is_cis: bool,
    pub switches: kontiki_features::Switches,
    pub data_dir: PathBuf,
    pub join: Option<String>,
    pub token: Option<String>,
    pub node_name: String,
    pub node_ip: Option<NodeIp>,
    pub kubelet_port: u16,
    pub metrics_bind_address: Option<IpAddr>,
    pub container_runtime_endpoint: Option<String>,
    pub cni_bin_dir: Option<PathBuf>,
    pub cni_conf_dir: Option<PathBuf>,
    pub prefer_host_programs: bool,
    /// Whether the node may be rolled back to release 0.2.0. This is not a setting: the worker
    /// determines it at startup.
    pub may_roll_back: bool,
    pub pod_logs_dir: PathBuf,
    pub cgroup_root: String,
    pub sysctls: Allowlist,
    pub network_policies: bool,
    pub node_status_update_frequency: Duration,
}

impl Common {
    pub(crate) fn from_settings(
        settings: CommonSettings,
        eviction: &EvictionSettings,
        resources: &ResourceSettings,
        ingress: &IngressSettings,
        worker: &WorkerSettings,
        server_ports: &[u16],
    ) -> Result<Common> {
        let node_name = node_name(settings.node_name.clone())?;
        features::check_gates(settings.feature_gates.as_deref())?;
        let eviction = Eviction::from_settings(eviction)?;
        let joined = settings.join.as_deref().map(|host| with_port(host, API_PORT));
        let joined = joined.and_then(|server| server.rsplit_once(':')?.1.parse::<u16>().ok());
        let own_ports = [server_ports, &[settings.kubelet_port()][..], joined.as_slice()].concat();
        Ok(Common {
            resources: Resources::from_settings(resources, &eviction.hard)?,
            eviction,
            ingress: Ingress::from_settings(ingress, own_ports)?,
            worker: Worker::from_settings(worker, settings.container_runtime_endpoint.as_deref())?,
            switches: features::switches(settings.feature_gates.as_deref()),
            is_cis: settings.is_cis(),
            kubelet_port: settings.kubelet_port(),
            pod_logs_dir: settings.pod_logs_dir(),
            cgroup_root: settings.cgroup_root(),
            node_status_update_frequency: settings.node_status_update_frequency(),
            data_dir: settings.data_dir.unwrap_or_else(|| PathBuf::from(DATA_DIR)),
            join: settings.join,
            token: settings.token.map(|words| words.0),
            node_name,
            node_ip: settings.node_ip,
            metrics_bind_address: settings.metrics_bind_address,
            container_runtime_endpoint: settings.container_runtime_endpoint,
            cni_bin_dir: settings.cni_bin_dir,
            cni_conf_dir: settings.cni_conf_dir,
            prefer_host_programs: settings.prefer_host_programs.unwrap_or(false),
            may_roll_back: false,
            sysctls: Allowlist::new(&settings.allowed_unsafe_sysctls.unwrap_or_default())
                .context("--allowed-unsafe-sysctls")?,
            network_policies: !settings.disable_network_policy.unwrap_or(false),
        })
    }
}

/// Validates an agent's settings.
pub fn agent(settings: AgentSettings) -> Result<Common> {
    let settings = profile::below_agent(settings)?;
    Common::from_settings(
        settings.common,
        &settings.eviction,
        &settings.resources,
        &settings.ingress,
        &settings.worker,
        &[],
    )
}

/// Returns the validated node name, which defaults to the hostname.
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
