//! The pod network, the ranges, and the ports that nodes open.

use kontiki_api::meta;
use kontiki_json::json;

use super::{flags, k3s, kubeadm, object, obstacles, planned, planned_with, taken};
use crate::{ControlPlane, Flags, Imported};

fn plugin(name: &str) -> Imported {
    let volumes = json!([{"name": "conf", "hostPath": {"path": "/etc/cni/net.d/"}}]);
    let spec = json!({"spec": {"template": {"spec": {"volumes": volumes}}}});
    object("daemonsets", &format!("kube-system/{name}"), spec)
}

fn config_map(name: &str, key: &str, yaml: &str) -> Imported {
    object("configmaps", &format!("kube-system/{name}"), json!({"data": {key: yaml}}))
}

#[test]
fn a_cluster_of_kubeadm_keeps_its_ranges_its_plugin_and_its_dns() {
    let objects = vec![
        plugin("flannel"),
        object("daemonsets", "kube-system/kube-proxy", json!({})),
        config_map(
            "kubelet-config",
            "kubelet",
            "{clusterDomain: example.org, clusterDNS: [169.254.0.9]}",
        ),
        object("services", "kube-system/kube-dns", json!({"spec": {"clusterIPs": ["10.96.0.53"]}})),
    ];
    let control_plane = ControlPlane {
        controller_manager: flags(
            "--cluster-cidr=10.244.0.0/16 --node-cidr-mask-size=25 --controllers=*,-ttl,-cronjob",
        ),
        ..kubeadm("--service-node-port-range=20000+99")
    };
    let plan = planned(objects, &control_plane);
    assert_eq!(
        serde_json::json!([plan.cluster_settings, plan.shared_server_settings]),
        serde_json::json!([
            {
                "pod-network": "none", "cluster-cidr": ["10.244.0.0/16"],
                "service-cidr": ["10.96.0.0/12"], "cluster-dns": ["10.96.0.53"],
                "cluster-domain": "example.org", "service-node-port-range": "20000-20099",
                "node-cidr-mask-size-ipv4": 25,
            },
            {"disable": ["ingress", "dns"], "controllers": ["*", "-cronjob", "-service"]},
        ])
    );
    assert!(!plan.replaces_pod_network);
    assert_eq!(obstacles(&plan.findings), [""; 0]);
}

#[test]
fn controllers_that_the_source_does_not_run_stay_off_unless_the_pod_network_needs_them() {
    let with = |line| ControlPlane { controller_manager: flags(line), ..kubeadm("") };
    let plan = planned(Vec::new(), &with("--controllers=*,-nodeipam,-csrapproving"));
    let expected = serde_json::json!(["*", "-csrapproving", "-service"]);
    assert_eq!(plan.shared_server_settings["controllers"], expected);
    assert_eq!(obstacles(&planned(Vec::new(), &with("--controllers=job")).findings), ["flags"]);
}

#[test]
fn the_range_of_a_plugin_that_assigns_addresses_is_found_from_its_pods() {
    let pod = |name, ip| object("pods", name, json!({"status": {"podIPs": [{"ip": ip}]}}));
    let objects = vec![plugin("cilium"), pod("a/a", "10.0.1.7"), pod("a/b", "10.1.2.9")];
    let plan =
        planned(objects, &ControlPlane { controller_manager: Flags::default(), ..kubeadm("") });
    assert_eq!(plan.cluster_settings["cluster-cidr"], serde_json::json!(["10.0.0.0/15"]));
    assert_eq!(plan.shared_server_settings["disable"], serde_json::json!(["ingress", "proxy"]));
}

#[test]
fn replacing_a_plugin_loses_its_policies_and_its_encryption() {
    let objects = || {
        vec![
            plugin("cilium"),
            plugin("istio-cni-node"),
            config_map("cilium-config", "enable-wireguard", "true"),
            object("ciliumnetworkpolicies.cilium.io", "a/deny", json!({})),
        ]
    };
    let plan = planned_with(objects(), &kubeadm(""), Some("vxlan"));
    assert_eq!(
        obstacles(&plan.findings),
        ["network-encryption", "network-plugins", "network-policies"]
    );
    assert!(plan.replaces_pod_network);
    assert_eq!(Vec::from_iter(plan.left_out.iter().map(|object| &object.name)), ["cilium"]);
    assert_eq!(plan.shared_server_settings["disable"], serde_json::json!(["ingress"]));
    assert_eq!(obstacles(&planned(objects(), &kubeadm("")).findings), [""; 0]);
}

#[test]
fn the_backend_of_flannel_chooses_the_mode() {
    for (line, choice, mode, expected) in [
        ("", None, "vxlan", &[][..]),
        ("--flannel-backend=host-gw", None, "routes", &[]),
        ("--flannel-backend=wireguard-native", None, "wireguard", &[]),
        ("--flannel-backend=wireguard-native", Some("vxlan"), "vxlan", &["network-encryption"]),
        ("--flannel-backend=none", Some("none"), "none", &["network-policies"]),
        ("", Some("none"), "none", &["blocked"]),
        ("", Some("other"), "vxlan", &["blocked"]),
    ] {
        let plan = planned_with(Vec::new(), &k3s(line), choice);
        assert_eq!(plan.cluster_settings["pod-network"], mode, "{line}");
        assert_eq!(obstacles(&plan.findings), expected, "{line}");
    }
}

#[test]
fn node_ports_on_more_addresses_need_acceptance() {
    for (config, expected) in [
        ("{mode: ipvs, nodePortAddresses: null}", &[][..]),
        ("{mode: nftables, nodePortAddresses: [0.0.0.0/0]}", &[]),
        ("{mode: nftables}", &["node-ports"]),
        ("{nodePortAddresses: [192.0.2.0/24]}", &["node-ports"]),
    ] {
        let objects = vec![
            object("daemonsets", "kube-system/kube-proxy", json!({})),
            config_map("kube-proxy", "config.conf", config),
        ];
        assert_eq!(obstacles(&planned(objects, &kubeadm("")).findings), expected, "{config}");
    }
    let plan = planned(Vec::new(), &k3s("--kube-proxy-arg=nodeport-addresses=primary"));
    assert_eq!(obstacles(&plan.findings), ["node-ports"]);
}

#[test]
fn load_balancers_of_k3s_stay_on_their_nodes() {
    let chosen = json!({"labels": {"svccontroller.k3s.cattle.io/enablelb": "true"}});
    let pooled = json!({"labels": {"svccontroller.k3s.cattle.io/lbpool": "edge"}});
    let taints = json!([{"key": "dedicated", "effect": "NoSchedule"}]);
    let objects = vec![
        object("nodes", "edge", json!({"metadata": chosen})),
        object("nodes", "inner", json!({})),
        object("nodes", "tainted", json!({"metadata": chosen, "spec": {"taints": taints}})),
        object("services", "a/web", json!({"metadata": pooled, "spec": {"type": "LoadBalancer"}})),
    ];
    let plan = planned(objects.clone(), &k3s(""));
    let label = "node.kubernetes.io/exclude-from-external-load-balancers";
    let is_excluded = |name| meta::label(taken(&plan, "nodes", name), label).is_some();
    assert_eq!(["edge", "inner", "tainted"].map(is_excluded), [false, true, true]);
    let mark = meta::annotation(taken(&plan, "services", "web"), "kontiki.dev/load-balancer");
    assert_eq!(mark, Some("nodes"));
    assert_eq!(obstacles(&plan.findings), ["load-balancer-nodes"]);

    let plan = planned(objects, &k3s("--disable=traefik,servicelb"));
    assert_eq!(plan.shared_server_settings["controllers"], serde_json::json!(["*", "-service"]));
    assert_eq!(obstacles(&plan.findings), [""; 0]);
}
