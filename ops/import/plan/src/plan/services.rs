//! Decides which of Kontiki's network services run, so that no port opens that was closed.

use std::net::IpAddr;

use kontiki_api::{
    dns_service,
    load_balancer::{ADDRESSES_ANNOTATION, FROM_NODES},
    meta,
};
use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::network::Network;
use crate::{
    findings::{Finding, accept, listed},
    flags::Flags,
    settings::{Settings, validate_server},
    snapshot::{SYSTEM, Snapshot, command_line, full_name},
    source::{ControlPlane, with_arguments},
};

const ENABLED_LABEL: &str = "svccontroller.k3s.cattle.io/enablelb";
const POOL_LABEL: &str = "svccontroller.k3s.cattle.io/lbpool";
const EXCLUDED_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The taints that the pods of k3s' load balancer tolerate.
const TOLERATED: [&str; 3] = [
    "CriticalAddonsOnly",
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
];

pub(super) fn is_kube_proxy(daemon_set: &Value) -> bool {
    meta::namespace(daemon_set) == SYSTEM
        && (meta::name(daemon_set) == "kube-proxy"
            || meta::label(daemon_set, "k8s-app") == Some("kube-proxy"))
}

/// Whether k3s gives Services the addresses of its nodes.
pub(super) fn has_service_load_balancer(control_plane: &ControlPlane) -> bool {
    control_plane.is_k3s() && !control_plane.k3s_disables("servicelb")
}

/// The components of nodes that stay off, other than DNS.
pub(super) fn disabled(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    network: &Network,
    findings: &mut Vec<Finding>,
) -> Vec<&'static str> {
    let daemon_set = snapshot.all("daemonsets").find(|set| is_kube_proxy(set));
    let flags = match daemon_set {
        Some(set) => Some(Flags::parse(&command_line(&set["spec"]["template"]["spec"]))),
        None if control_plane.is_k3s() && !control_plane.k3s.is_true("disable-kube-proxy") => {
            Some(with_arguments(Flags::default(), control_plane.k3s.all("kube-proxy-arg")))
        }
        None => None,
    };
    let mut disabled = vec!["ingress"];
    match flags {
        Some(flags) => findings.extend(node_ports(snapshot, &flags)),
        // The plugin that is replaced has served the Services.
        None if !network.replaced_daemon_sets.is_empty() => {}
        None => {
            disabled.push("proxy");
            findings.push(Finding::note(
                "The cluster has no DaemonSet kube-proxy, so Kontiki's proxy for Services stays off.",
                "If nothing else serves them, remove proxy from the servers' setting disable.",
            ));
        }
    }
    disabled
}

/// Reports that kube-proxy opens node ports on only some addresses of a node.
fn node_ports(snapshot: &Snapshot, flags: &Flags) -> Option<Finding> {
    let config = snapshot.document("kube-proxy", "config.conf");
    let mut addresses = flags.items("nodeport-addresses");
    addresses.extend(items(&config["nodePortAddresses"]).iter().map(text));
    let is_nftables = flags.get("proxy-mode") == Some("nftables") || config["mode"] == "nftables";
    if addresses.is_empty() && is_nftables {
        addresses.push("primary");
    }
    if addresses.iter().any(|range| range.ends_with("/0")) {
        return None;
    }
    Some(Finding::opens(
        accept::NODE_PORTS,
        format!(
            "kube-proxy opens node ports only on the addresses {}, and Kontiki on all of a node's.",
            listed(addresses)?
        ),
        "Close them in a firewall in front of the nodes.",
    ))
}

/// Whether a Service with pods of its own has the cluster's DNS address.
pub(super) fn has_dns_server(snapshot: &Snapshot, cluster_settings: &Settings) -> bool {
    let Ok(server) = validate_server(cluster_settings) else { return false };
    snapshot.all("services").filter(|found| !dns_service::is_built_in_value(found)).any(|service| {
        let addresses = items(&service["spec"]["clusterIPs"]).iter();
        let mut addresses = addresses.filter_map(|address| text(address).parse::<IpAddr>().ok());
        addresses.any(|address| server.cluster.cluster_dns.contains(&address))
    })
}

fn wants_load_balancer(service: &Value) -> bool {
    service["spec"]["type"] == "LoadBalancer" && service["spec"]["loadBalancerClass"].is_null()
}

/// Hands the Services of k3s' load balancer to Kontiki's, on the same nodes.
pub(super) fn take_over_load_balancers(
    snapshot: &mut Snapshot,
    control_plane: &ControlPlane,
    findings: &mut Vec<Finding>,
) {
    let balanced = || snapshot.all("services").filter(|service| wants_load_balancer(service));
    if !has_service_load_balancer(control_plane) {
        let waiting =
            balanced().filter(|service| service["status"]["loadBalancer"]["ingress"].is_null());
        findings.extend(listed(waiting.map(full_name)).map(|names| {
            Finding::note(
                format!("These Services of type LoadBalancer stay without an address: {names}."),
                "To give them the nodes' addresses, remove -service from the setting controllers.",
            )
        }));
        return;
    }
    let has_choice = snapshot.all("nodes").any(|node| meta::label(node, ENABLED_LABEL).is_some());
    // k3s looks at pools only once a node has the other label.
    let pooled = balanced().filter(|service| {
        has_choice && meta::label(service, POOL_LABEL).is_some_and(|pool| !pool.is_empty())
    });
    findings.extend(listed(pooled.map(full_name)).map(|names| {
        Finding::opens(
            accept::LOAD_BALANCER_NODES,
            format!("Kontiki has no pools of nodes, so all nodes that balance will serve {names}."),
            "Give those Services loadBalancerSourceRanges.",
        )
    }));

    let mut excluded = Vec::new();
    for imported in &mut snapshot.objects {
        let is_service = imported.is("services");
        let is_node = imported.is("nodes");
        let object = &mut imported.object;
        if is_service && wants_load_balancer(object) {
            // Without this mark, a Service that has addresses counts as another controller's.

            meta::set_annotation(object, ADDRESSES_ANNOTATION, FROM_NODES);
        } else if is_node && !balances(object, has_choice) {
            meta::set_label(object, EXCLUDED_LABEL, "true");
            excluded.push(meta::name(object).to_owned());
        }
    }
    findings.extend(listed(excluded).map(|names| {
        Finding::note(
            format!(
                "k3s' load balancer avoids these nodes, so they get the label {EXCLUDED_LABEL}: {names}."
            ),
            "Give it to new nodes that are to stay closed, too.",
        )
    }));
}

/// Whether k3s runs the pods of its load balancer on a node.
fn balances(node: &Value, has_choice: bool) -> bool {
    let repels = |taint: &Value| {
        let key = text(&taint["key"]);
        // Taints of Kubernetes itself come and go with the node's state.
        taint["effect"] != "PreferNoSchedule"
            && !TOLERATED.contains(&key)
            && !key.starts_with("node.kubernetes.io/")
            && !key.starts_with("kontiki.dev/")
    };
    let is_chosen = !has_choice || meta::label(node, ENABLED_LABEL) == Some("true");
    is_chosen && !items(&node["spec"]["taints"]).iter().any(repels)
}
