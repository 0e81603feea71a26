//! The settings that are fixed when a cluster is created: ranges, DNS address, domain and node ports.

use std::net::IpAddr;

use ipnet::IpNet;
use kontiki_api::{dns_service, meta};
use kontiki_command::object::{items, text};
use kontiki_json::Value;
use serde_json::json;

use super::network::Network;
use crate::{
    findings::{Finding, listed},
    settings::{Settings, refused, validate_server},
    snapshot::{SYSTEM, Snapshot},
    source::{ControlPlane, Distribution},
};

pub(super) fn settings(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    network: &Network,
    findings: &mut Vec<Finding>,
) -> Settings {
    let kubeadm = snapshot.document("kubeadm-config", "ClusterConfiguration");
    let kubelet = snapshot.document("kubelet-config", "kubelet");
    let mut settings = Settings::from([("pod-network".to_owned(), json!(network.mode))]);
    let mut set = |key: &str, value| settings.insert(key.to_owned(), value);

    let api_server = &control_plane.api_server;
    let default_range = snapshot.find("servicecidrs", "", "kubernetes").unwrap_or_default();
    let services = [
        parsed(api_server.given("service-cluster-ip-range").unwrap_or_default().split(',')),
        parsed(texts(&default_range["spec"]["cidrs"])),
        parsed(text(&kubeadm["networking"]["serviceSubnet"]).split(',')),
    ];
    let Some(services) = services.into_iter().find(|ranges| !ranges.is_empty()) else {
        if control_plane.distribution != Distribution::Other && snapshot.unread.is_empty() {
            findings.push(Finding::blocker(
                "The range of the Services' addresses is not known.",
                "Give the API server --service-cluster-ip-range first.",
            ));
        }
        return settings;
    };
    set("service-cidr", json!(services));
    let pods = pod_ranges(snapshot, control_plane, &kubeadm, &services, findings);
    set("cluster-cidr", json!(pods));
    if network.is_replaced {
        findings.extend(nodes_outside(snapshot, &pods));
    }

    let dns = dns_addresses(snapshot, control_plane, &kubelet, &services, findings);
    if !dns.is_empty() {
        set("cluster-dns", json!(dns));
    }
    let issuer = api_server.all("service-account-issuer").first();
    let domains = [
        control_plane.k3s.given("cluster-domain"),
        kubelet["clusterDomain"].as_str(),
        kubeadm["networking"]["dnsDomain"].as_str(),
        issuer.and_then(|issuer| issuer.strip_prefix("https://kubernetes.default.svc.")),
    ];
    let mut domains = domains.into_iter().flatten();
    let domain = domains.find(|domain| !domain.is_empty() && !domain.contains([':', '/']));
    set("cluster-domain", json!(domain.unwrap_or("cluster.local").trim_end_matches('.')));
    if let Some(ports) = api_server.given("service-node-port-range") {
        set("service-node-port-range", json!(port_range(ports)));
    }
    for range in &pods {
        let family = if range.addr().is_ipv4() { "ipv4" } else { "ipv6" };
        let key = format!("node-cidr-mask-size-{family}");
        let flags = &control_plane.controller_manager;
        let given = flags.given(&key).or_else(|| flags.given("node-cidr-mask-size"));
        if let Some(bits) = given.and_then(|bits| bits.parse::<u16>().ok()) {
            set(&key, json!(bits));
        }
    }
    let fixed = validate_server(&settings).and_then(|server| server.fixed.for_new_cluster(&pods));
    if let Err(error) = fixed {
        findings.push(refused(&error));
    }
    settings
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    items(list).iter().map(text)
}

fn parsed<'a>(ranges: impl Iterator<Item = &'a str>) -> Vec<IpNet> {
    ranges.filter_map(|range| range.trim().parse::<IpNet>().ok()).map(|net| net.trunc()).collect()
}

fn overlap(first: &IpNet, second: &IpNet) -> bool {
    first.contains(second) || second.contains(first)
}

/// Writes Kubernetes' form `FIRST+MORE` as `FIRST-LAST`.
fn port_range(text: &str) -> String {
    let range = text.split_once('+').and_then(|(first, more)| {
        let first: u16 = first.parse().ok()?;
        Some(format!("{first}-{}", first.checked_add(more.parse().ok()?)?))
    });
    range.unwrap_or_else(|| text.to_owned())
}

/// The ranges of pods, in the families of the Services' ranges.
fn pod_ranges(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    kubeadm: &Value,
    services: &[IpNet],
    findings: &mut Vec<Finding>,
) -> Vec<IpNet> {
    let proxy = snapshot.document("kube-proxy", "config.conf");
    let declared = [
        control_plane.controller_manager.given("cluster-cidr").unwrap_or_default(),
        text(&kubeadm["networking"]["podSubnet"]),
        text(&proxy["clusterCIDR"]),
    ];
    let mut declared = declared.into_iter().map(|ranges| parsed(ranges.split(',')));
    if let Some(mut ranges) = declared.find(|ranges| !ranges.is_empty()) {
        ranges.sort_by_key(|range| range.addr().is_ipv4() != services[0].addr().is_ipv4());
        return ranges;
    }
    // A plugin that assigns addresses by itself needs no range in the cluster's settings. Kontiki's
    // proxy needs one, to tell pods from clients outside.
    let pools = snapshot.custom().filter(|imported| imported.resource == "ippools");
    let mut used = parsed(pools.map(|pool| text(&pool.object["spec"]["cidr"])));
    used.extend(snapshot.all("nodes").flat_map(|node| parsed(texts(&node["spec"]["podCIDRs"]))));
    let pods = snapshot.all("pods").filter(|pod| pod["spec"]["hostNetwork"] != true);
    let addresses = pods.flat_map(|pod| items(&pod["status"]["podIPs"]));
    let addresses = addresses.filter_map(|entry| text(&entry["ip"]).parse::<IpAddr>().ok());
    used.extend(addresses.map(IpNet::from));
    let ranges: Vec<IpNet> = services.iter().map(|range| covering(&used, range)).collect();
    if control_plane.distribution != Distribution::Other {
        findings.push(Finding::note(
            format!(
                "The cluster names no range of pods, so Kontiki takes {}.",
                listed(ranges.iter().map(IpNet::to_string)).unwrap_or_default()
            ),
            "If pods get addresses outside of it, first set networking.podSubnet in kubeadm-config.",
        ));
    }
    ranges
}

/// A range of the usual size or more around the used addresses in the family of `services`.
fn covering(used: &[IpNet], services: &IpNet) -> IpNet {
    let is_ipv4 = services.addr().is_ipv4();
    let used: Vec<&IpNet> = used.iter().filter(|net| net.addr().is_ipv4() == is_ipv4).collect();
    let (usual_length, defaults) = match is_ipv4 {
        true => (16, ["10.42.0.0/16", "172.28.0.0/16"]),
        false => (56, ["fd42::/56", "fd28::/56"]),
    };
    let Some(first) = used.first() else {
        let defaults = parsed(defaults.into_iter());
        return defaults[usize::from(overlap(&defaults[0], services))];
    };
    let mut range = first.trunc();
    while let Some(wider) = range.supernet() {
        let covers_all = used.iter().all(|net| range.contains(*net));
        if covers_all && (range.prefix_len() <= usual_length || overlap(&wider, services)) {
            break;
        }
        range = wider;
    }
    range
}

fn nodes_outside(snapshot: &Snapshot, pods: &[IpNet]) -> Option<Finding> {
    let is_outside = |node: &&Value| {
        let ranges = parsed(texts(&node["spec"]["podCIDRs"]));
        ranges.iter().any(|range| !pods.iter().any(|whole| whole.contains(range)))
    };
    let names = listed(snapshot.all("nodes").filter(is_outside).map(meta::name))?;
    Some(Finding::blocker(
        format!("The pod ranges of these nodes are outside of the cluster's range: {names}."),
        "Widen the cluster's --cluster-cidr first, or let those nodes join again.",
    ))
}

fn dns_addresses(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    kubelet: &Value,
    services: &[IpNet],
    findings: &mut Vec<Finding>,
) -> Vec<IpAddr> {
    let given = control_plane.k3s.items("cluster-dns").into_iter();
    let given = given.chain(texts(&kubelet["clusterDNS"]));
    let (mut addresses, outside): (Vec<IpAddr>, Vec<IpAddr>) = given
        .filter_map(|address| address.parse::<IpAddr>().ok())
        .partition(|address| services.iter().any(|range| range.contains(address)));
    findings.extend(listed(outside.iter().map(IpAddr::to_string)).map(|outside| {
        Finding::note(
            format!("Pods will ask the DNS Service, and no longer {outside}."),
            "Make sure that your NetworkPolicies allow that.",
        )
    }));
    if addresses.is_empty() {
        let service = snapshot.find("services", SYSTEM, dns_service::NAME).unwrap_or_default();
        let listed = texts(&service["spec"]["clusterIPs"]);
        addresses.extend(listed.filter_map(|address| address.parse::<IpAddr>().ok()));
    }
    addresses
}
