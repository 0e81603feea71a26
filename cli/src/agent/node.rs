//! The parts of a worker, on a machine of its own or inside a server.

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
};

use futures::{FutureExt, TryFutureExt};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::cluster_version::Feature;
use kontiki_base::{
    tasks::{TaskKind, Tasks},
    tls::{Credentials, Roots},
};
use kontiki_client::{Client, ClusterSize};
use kontiki_config::{ClusterSettings, Common, Component};
use kontiki_feed::{Feed, Objects, Role};
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_host::node_record::NodeRecord;
use kontiki_kubelet::{
    PodNetwork,
    fencing::{BootTime, Deadlines},
    options::Watched,
    runtime::cni_options::CniOptions,
};
use kontiki_membership::agent::name;
use kontiki_netproxy::{announce::reports::Servers, pod_network::Mode};
use kontiki_tunnel::Channels;

use super::{confirmations, host_ports, metrics, renewals};

const INGRESS: TaskKind = TaskKind::vital("ingress");
const KUBELET: TaskKind = TaskKind::vital("kubelet");
const PROXY: TaskKind = TaskKind::vital("proxy");

/// Identity and network of the node.
pub(crate) struct NodeIdentity {
    pub(crate) name: String,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) serving: Credentials,
    pub(crate) roots: Roots,
    pub(crate) cluster: ClusterSettings,
    /// The cluster version, if it is known. Only a node's first start needs it.
    pub(crate) cluster_version: Option<u32>,
    pub(crate) is_server: bool,
    /// The directory of an open store, for which the kubelet keeps space free.
    pub(crate) store_dir: Option<PathBuf>,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) size: ClusterSize,
}

/// Starts the kubelet, the service proxy and Ingress. Returns their channels for the tunnels.
pub(crate) fn start(
    config: &Common,
    identity: &NodeIdentity,
    client: &Client,
    servers: Servers,
    tasks: &Tasks,
) -> Channels {
    let feed = Feed::new(&identity.name, Objects::default(), Role::Applies, identity.size.clone());
    feed.start(client, tasks);
    let proxy = kontiki_netproxy::Service::new(
        proxy_options(config, identity),
        client.clone(),
        feed.clone(),
    );
    metrics::register_rules_age(identity.heartbeats.report_work());
    let mut channels = Channels::default();
    servers.channels.register(&mut channels);
    let proxy = proxy.announcing(servers);
    let policies = proxy.policies();
    let view = feed.clone();
    let prepare = move |pod: &Pod, addresses: &[IpAddr]| {
        let rules = policies.prepare(pod, addresses);
        view.caught_up(pod).and_then(|()| rules).boxed()
    };
    let usage = Arc::new(kontiki_ingress::Usage::default());
    let rules = proxy.routed();
    let requests = usage.clone();
    let is_free = move |revision, endpoints: &[SocketAddr]| {
        rules.is_free_of(revision, endpoints) && requests.is_free_of(revision, endpoints)
    };
    let view = feed.clone();
    let network = PodNetwork::new(prepare).with_services(move |pod| view.caught_up(pod).boxed());
    let network =
        confirmations::connect(network, &feed, &identity.heartbeats, is_free, &mut channels);
    let network = super::copy_ports::start(network, &identity.cluster, tasks);
    let options = kontiki_kubelet::Options {
        pod_network: host_ports::start(network, &identity.addresses, &identity.cluster, tasks),
        pod_mtu: Some(proxy.pod_mtu()),
        work: identity.heartbeats.report_work(),
        lease_renewals: renewals::start(
            config,
            identity.heartbeats.replaces_lease(),
            proxy.is_suspected(),
            client,
            tasks,
        ),
        ..kubelet_options(config, identity, &feed)
    };
    kontiki_upgrade::node_format::record(&config.data_dir, config.may_roll_back, client, tasks);
    record(config, &options);
    kontiki_upgrade::node::reap_inherited_children(tasks);
    // Only a plain agent follows upgrade orders here. A server receives the orders for its worker
    // under its member name.
    if !identity.is_server {
        let worker = kontiki_upgrade::node::Worker::new(&identity.name, client);
        kontiki_upgrade::node::follow_orders(worker, &feed.own_node, tasks);
        name::hold(&identity.name, &config.data_dir, client, feed.own_node.clone(), tasks);
    }
    let kubelet = kontiki_kubelet::Service::new(options, client.clone());
    let kubelet_tasks = tasks.clone();
    tasks.spawn(KUBELET, async move { kubelet.run(&kubelet_tasks).await });
    let Objects { services, slices, nodes, .. } = feed.objects.clone();
    let proxy_tasks = tasks.clone();
    tasks.spawn(PROXY, async move { proxy.run(&proxy_tasks).await });
    if let Some(disabled) = identity.cluster.disabled.as_ref().filter(|all| !all.is_empty()) {
        tracing::info!(?disabled, "the cluster has disabled components of its nodes");
    }
    let options =
        config.ingress.options(&identity.name, &identity.cluster.cluster_domain, &config.data_dir);
    if !identity.cluster.runs(Component::Ingress) {
        options.handover.retain(|_| false);
        return channels;
    }
    let objects = kontiki_ingress::Objects { services, slices, nodes };
    let ingress = kontiki_ingress::Service::new(options, client.clone(), objects).recording(usage);
    let ingress_tasks = tasks.clone();
    tasks.spawn(INGRESS, async move { ingress.run(&ingress_tasks).await });
    channels
}

/// A worker has to start on a full disk too.
fn record(config: &Common, options: &kontiki_kubelet::Options) {
    let record = NodeRecord {
        cgroup_root: options.cgroup_root.clone(),
        pod_logs_dir: options.pod_log_dir.clone(),
        runtime_endpoint: options.containerd_endpoint.clone(),
        cni_conf_dir: options.cni.conf_dir.clone(),
    };
    if let Err(error) = record.save(&config.data_dir) {
        tracing::warn!("`kontiki reset` will not know the flags of this worker: {error:#}");
    }
}

fn fencing_deadlines(identity: &NodeIdentity) -> Deadlines {
    if kontiki_raft::mutations::Mutation::SkipGuard.is_on() {
        let never = BootTime(std::time::Duration::from_secs(u32::MAX.into()));
        return tokio::sync::watch::channel(Some(never)).1;
    }
    identity.heartbeats.deadlines()
}

pub(super) fn kubelet_options(
    config: &Common,
    identity: &NodeIdentity,
    feed: &Feed,
) -> kontiki_kubelet::Options {
    let cluster = &identity.cluster;
    let interval = config.node_status_update_frequency;
    let mut defaults = kontiki_kubelet::Options::new(
        &identity.name,
        identity.addresses.clone(),
        config.data_dir.join("kubelet"),
        identity.serving.clone(),
        identity.roots.clone(),
    );
    defaults.may_roll_back = config.may_roll_back;
    config.worker.apply(&mut defaults);
    config.eviction.apply(&mut defaults);
    config.resources.apply(&mut defaults);
    defaults.store_dir.clone_from(&identity.store_dir);
    if !identity.is_server {
        defaults.first_annotations = name::mark(&config.data_dir);
    }
    kontiki_kubelet::Options {
        watched: Some(Watched {
            services: feed.objects.services.clone(),
            nodes: feed.own_node.clone(),
            pods: feed.own_pods.clone(),
            config_map_versions: feed.objects.root_cas.clone(),
        }),
        fencing_deadlines: Some(fencing_deadlines(identity)),
        manifest_dir: Some(config.data_dir.join("manifests")),
        image_archive_dir: config.data_dir.join("images"),
        well_known_dir: Some("/var/lib/kubelet".into()),
        // Another containerd may run in a mount namespace that would not see the mount.
        may_mount_well_known_dir: config.container_runtime_endpoint.is_none()
            && Feature::KubeletFolder.is_allowed_by(identity.cluster_version.unwrap_or(0)),
        containerd_endpoint: config
            .container_runtime_endpoint
            .as_deref()
            .map(|path| path.strip_prefix("unix://").unwrap_or(path).into()),
        cni_bin_dir: config.cni_bin_dir.clone().unwrap_or(defaults.cni_bin_dir.clone()),
        cni: CniOptions::new(
            cluster.pod_network != Mode::None,
            config.container_runtime_endpoint.is_none(),
            config.cni_conf_dir.clone(),
        ),
        pod_log_dir: config.pod_logs_dir.clone(),
        cluster_dns: cluster.cluster_dns.clone(),
        cluster_domain: cluster.cluster_domain.clone(),
        listen: SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), config.kubelet_port),
        lease_renew_interval: interval,
        lease_duration: interval * 4,
        status_update_interval: interval,
        sysctls: config.sysctls.clone(),
        cgroup_root: config.cgroup_root.clone(),
        ..defaults
    }
}

fn proxy_options(config: &Common, identity: &NodeIdentity) -> kontiki_netproxy::Options {
    let cluster = &identity.cluster;
    kontiki_netproxy::Options {
        node_name: identity.name.clone(),
        node_ips: identity.addresses.clone(),
        cluster_cidrs: cluster.cluster_cidr.clone(),
        service_cidrs: cluster.service_cidr.clone(),
        dns_addresses: cluster.cluster_dns.clone(),
        dns_domain: cluster.cluster_domain.clone(),
        serves_dns: cluster.runs(Component::Dns),
        serves_services: cluster.runs(Component::Proxy),
        // The policy rules assume that pods are routed and have addresses from the node's range.
        network_policies: config.network_policies && cluster.pod_network != Mode::None,
        pod_network: cluster.pod_network,
        wireguard_key: config.data_dir.join("wireguard.key"),
        may_roll_back: config.may_roll_back,
        work: identity.heartbeats.report_work(),
        ignores_stale_rules: kontiki_raft::mutations::Mutation::PassHealthCheck.is_on(),
        ..kontiki_netproxy::Options::default()
    }
}
