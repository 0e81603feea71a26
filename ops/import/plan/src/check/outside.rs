//! Finds the settings of a cluster in its objects.

use kontiki_api::meta;
use kontiki_command::object::{items, text};
use kontiki_json::Value;

use crate::{
    flags::Flags,
    snapshot::{SYSTEM, Snapshot, command_line},
    source::{ControlPlane, Distribution, Kubelet},
};

const K3S_ARGUMENTS: &str = "k3s.io/node-args";
const KUBEADM_ENDPOINT: &str = "kubeadm.kubernetes.io/kube-apiserver.advertise-address.endpoint";

/// Returns the flags of one control node, and those of the others.
pub(super) fn control_planes(snapshot: &Snapshot) -> (ControlPlane, Vec<ControlPlane>) {
    let api_servers = || mirror_pods(snapshot, "kube-apiserver");
    let distribution = if snapshot.version.contains("+k3s") || k3s_nodes(snapshot).next().is_some()
    {
        Distribution::K3s
    } else if snapshot.find("configmaps", SYSTEM, "kubeadm-config").is_some()
        || api_servers().any(|pod| meta::annotation(pod, KUBEADM_ENDPOINT).is_some())
    {
        Distribution::Kubeadm
    } else {
        Distribution::Other
    };
    let empty = ControlPlane {
        distribution,
        api_server: Flags::default(),
        controller_manager: Flags::default(),
        scheduler: Flags::default(),
        k3s: Flags::default(),
        root: None,
    };
    let mut all: Vec<ControlPlane> = Vec::new();
    if distribution == Distribution::K3s {
        let servers = k3s_nodes(snapshot).filter(|words| words.iter().any(|word| word == "server"));
        all.extend(
            servers.map(|words| ControlPlane { k3s: Flags::parse(&words), ..empty.clone() }),
        );
    } else {
        all.extend(api_servers().map(|api_server| {
            let beside = |program| {
                let node = &api_server["spec"]["nodeName"];
                let pod =
                    mirror_pods(snapshot, program).find(|pod| pod["spec"]["nodeName"] == *node);
                Flags::parse(&command_line(&pod.unwrap_or_default()["spec"]))
            };
            ControlPlane {
                api_server: beside("kube-apiserver"),
                controller_manager: beside("kube-controller-manager"),
                scheduler: beside("kube-scheduler"),
                ..empty.clone()
            }
        }));
    }
    let first = match distribution {
        _ if !all.is_empty() => all.remove(0),
        Distribution::Kubeadm => from_kubeadm_config(snapshot, empty),
        _ => empty,
    };
    (first, all)
}

/// Returns the settings of the kubelets, as far as they are published.
pub(super) fn kubelets(snapshot: &Snapshot, distribution: Distribution) -> Vec<Kubelet> {
    if distribution == Distribution::K3s {
        let flags = k3s_nodes(snapshot).map(|words| Flags::parse(&words));
        return flags.map(|flags| Kubelet { distribution, flags, config: Value::Null }).collect();
    }
    let config = snapshot.document("kubelet-config", "kubelet");
    vec![Kubelet { distribution, flags: Flags::default(), config }]
}

/// The command line of k3s on each node, with the keys of its configuration files.
fn k3s_nodes(snapshot: &Snapshot) -> impl Iterator<Item = Vec<String>> {
    let lines = snapshot.all("nodes").filter_map(|node| meta::annotation(node, K3S_ARGUMENTS));
    lines.filter_map(|line| serde_json::from_str(line).ok())
}

fn mirror_pods<'a>(snapshot: &'a Snapshot, program: &'a str) -> impl Iterator<Item = &'a Value> {
    snapshot.all("pods").filter(move |pod| {
        meta::namespace(pod) == SYSTEM
            && meta::name(pod).starts_with(program)
            && meta::annotation(pod, "kubernetes.io/config.mirror").is_some()
    })
}

/// Derives the flags from kubeadm's settings, for a cluster whose control plane has no mirror pods.
fn from_kubeadm_config(snapshot: &Snapshot, mut control_plane: ControlPlane) -> ControlPlane {
    let config = snapshot.document("kubeadm-config", "ClusterConfiguration");
    let extra_arguments = |component: &str| {
        let mut flags = Flags::default();
        // They are a list since v1beta4, and a map before.
        let arguments = &config[component]["extraArgs"];
        for argument in items(arguments) {
            flags.push(text(&argument["name"]), text(&argument["value"]));
        }
        for (name, value) in arguments.as_object().into_iter().flatten() {
            flags.push(name, text(value));
        }
        flags
    };
    control_plane.api_server = extra_arguments("apiServer");
    control_plane.controller_manager = extra_arguments("controllerManager");
    control_plane.scheduler = extra_arguments("scheduler");
    let api_server = &mut control_plane.api_server;
    let mut defaults = vec![("allow-privileged", "true"), ("enable-bootstrap-token-auth", "true")];
    if api_server.get("authorization-config").is_none() {
        defaults.push(("authorization-mode", "Node,RBAC"));
    }
    for (name, value) in defaults {
        if api_server.get(name).is_none() {
            api_server.push(name, value);
        }
    }
    control_plane
}
