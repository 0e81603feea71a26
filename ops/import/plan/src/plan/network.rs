//! Decides whether the pod network stays. A plugin that runs as pods can; k3s' flannel ends with k3s.

use kontiki_api::{meta, pod_network::Mode};
use kontiki_command::object::{items, text};
use kontiki_json::Value;
use serde_json::json;

use super::Choices;
use crate::{
    findings::{Finding, accept, listed},
    settings::{Settings, is_among},
    snapshot::{Imported, Snapshot, full_name},
    source::ControlPlane,
};

/// Parts of the names of DaemonSets that add to a pod network, and provide none.
const CHAINED: &str = "consul istio kuma linkerd multus plugins sriov whereabouts";
/// Parts of the names of DaemonSets that enforce NetworkPolicies.
const ENFORCING: &str = "antrea calico canal cilium kube-router ovn weave";
/// The API groups of the plugins' own policies.
const POLICY_GROUPS: &str =
    "cilium.io crd.antrea.io crd.projectcalico.org policy.networking.k8s.io projectcalico.org";

pub(super) struct Network {
    pub(super) mode: Mode,
    pub(super) is_replaced: bool,
    /// The UIDs of the DaemonSets of a plugin that Kontiki's pod network replaces.
    pub(super) replaced_daemon_sets: Vec<String>,
    pub(super) node_settings: Settings,
}

pub(super) fn decide(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    choices: &Choices,
    findings: &mut Vec<Finding>,
) -> Network {
    let backend = control_plane.k3s.given("flannel-backend").unwrap_or("vxlan");
    let has_flannel = control_plane.is_k3s() && backend != "none";
    let installers = snapshot.all("daemonsets").filter(|set| host_paths(set).any(is_conf_dir));
    let (chained, plugins): (Vec<&Value>, Vec<&Value>) =
        installers.partition(|set| has_flannel || is_named_like(set, CHAINED));

    let default = match backend {
        _ if !has_flannel && plugins.is_empty() => Mode::default(),
        _ if !has_flannel => Mode::None,
        "host-gw" => Mode::Routes,
        "wireguard-native" => Mode::Wireguard,
        _ => Mode::Vxlan,
    };
    let mode = match choices.pod_network.as_deref().map(str::parse::<Mode>) {
        None => default,
        Some(Ok(mode)) => mode,
        Some(Err(error)) => {
            findings.push(Finding::blocker(format!("--pod-network: {error}."), "Correct it."));
            default
        }
    };
    let mut network = Network {
        mode,
        is_replaced: mode != Mode::None,
        replaced_daemon_sets: Vec::new(),
        node_settings: Settings::new(),
    };
    if control_plane.k3s.is_true("disable-network-policy") && has_flannel {
        network.node_settings.insert("disable-network-policy".to_owned(), json!(true));
    }
    if network.is_replaced {
        network.replaced_daemon_sets =
            plugins.iter().map(|set| meta::uid(set).to_owned()).collect();
        let is_encrypted = (has_flannel && default == Mode::Wireguard)
            || (!plugins.is_empty() && plugin_encrypts(snapshot));
        if is_encrypted && mode != Mode::Wireguard {
            findings.push(Finding::opens(
                accept::NETWORK_ENCRYPTION,
                format!("The old pod network encrypts, and the mode {mode} does not."),
                "Use --pod-network wireguard.",
            ));
        }
        findings.push(interruption(mode, &plugins, has_flannel));
        findings.extend(lost_plugins(&plugins, &chained));
        if !has_flannel {
            findings.extend(changed_policies(snapshot, &plugins));
        }
    } else if has_flannel {
        findings.push(Finding::blocker(
            "With --pod-network none, pods would have no network: k3s' flannel ends with k3s.",
            "Leave the flag out.",
        ));
    } else {
        network.node_settings.extend(folders(&plugins));
        findings.extend(kept(snapshot, control_plane, &plugins));
    }
    network
}

fn host_paths(daemon_set: &Value) -> impl Iterator<Item = &str> {
    let volumes = items(&daemon_set["spec"]["template"]["spec"]["volumes"]).iter();
    volumes.map(|volume| text(&volume["hostPath"]["path"]).trim_end_matches('/'))
}

fn is_conf_dir(path: &str) -> bool {
    path.ends_with("/cni/net.d") || path == "/etc/cni"
}

fn is_named_like(object: &Value, parts: &str) -> bool {
    parts.split(' ').any(|part| meta::name(object).contains(part))
}

fn names(daemon_sets: &[&Value]) -> Option<String> {
    listed(daemon_sets.iter().map(|set| full_name(set)))
}

/// The settings for a plugin that does not use the usual folders.
fn folders(plugins: &[&Value]) -> Settings {
    let paths: Vec<&str> = plugins.iter().flat_map(|set| host_paths(set)).collect();
    let is_bin_dir = |path: &str| {
        ["/cni/bin", "/data/cni", "/current/bin"].iter().any(|end| path.ends_with(end))
    };
    let mut settings = Settings::new();
    if !paths.iter().any(|path| matches!(*path, "/etc/cni" | "/etc/cni/net.d"))
        && let Some(path) = paths.iter().find(|path| is_conf_dir(path))
    {
        settings.insert("cni-conf-dir".to_owned(), json!(path));
    }
    if !paths.contains(&"/opt/cni/bin")
        && let Some(path) = paths.iter().find(|path| is_bin_dir(path))
    {
        settings.insert("cni-bin-dir".to_owned(), json!(path));
    }
    settings
}

fn kept(snapshot: &Snapshot, control_plane: &ControlPlane, plugins: &[&Value]) -> Vec<Finding> {
    let mut findings = Vec::from_iter(names(plugins).map(|names| {
        Finding::note(
            format!("The network plugin stays, and cannot be replaced later: {names}."),
            "To get Kontiki's pod network instead, import with --pod-network vxlan-cross-subnet.",
        )
    }));
    let is_enforced_by_k3s = control_plane.is_k3s()
        && !control_plane.k3s.is_true("disable-network-policy")
        && !plugins.iter().any(|set| is_named_like(set, ENFORCING));
    if is_enforced_by_k3s {
        let names = listed(snapshot.all("networkpolicies").map(full_name));
        findings.push(Finding::opens(
            accept::NETWORK_POLICIES,
            format!(
                "k3s enforces NetworkPolicies, and Kontiki leaves that to a network plugin. \
                 The cluster has {}.",
                names.as_deref().unwrap_or("none yet")
            ),
            "Make sure that the plugin enforces them, or use --pod-network vxlan-cross-subnet.",
        ));
    }
    findings
}

fn interruption(mode: Mode, plugins: &[&Value], has_flannel: bool) -> Finding {
    let old = match names(plugins) {
        Some(names) => names,
        None if has_flannel => "k3s' flannel".to_owned(),
        None => "the nodes' own CNI configuration, which --pod-network none would keep".to_owned(),
    };
    Finding::note(
        format!(
            "Kontiki's pod network ({mode}) replaces {old}. Pods get new addresses, and those of \
             nodes that are taken over do not reach those of the others."
        ),
        "Switch all nodes at once, with `kontiki import node --wait` and `kontiki import switch`.",
    )
}

fn lost_plugins(plugins: &[&Value], chained: &[&Value]) -> Vec<Finding> {
    let mut findings = Vec::from_iter(names(chained).map(|names| {
        Finding::opens(
            accept::NETWORK_PLUGINS,
            format!("These add to the old pod network, so pods will start without them: {names}."),
            "Set cni-conf-dir on all nodes to the folder that they write to.",
        )
    }));
    let operated = plugins.iter().filter(|set| meta::controller_of(set).is_some());
    findings.extend(listed(operated.map(|set| full_name(set))).map(|names| {
        Finding::opens(
            accept::NETWORK_PLUGINS,
            format!("An operator would create these DaemonSets again: {names}."),
            "Scale it to zero first.",
        )
    }));
    findings
}

fn changed_policies(snapshot: &Snapshot, plugins: &[&Value]) -> Vec<Finding> {
    let is_policy = |imported: &&Imported| {
        is_among(POLICY_GROUPS, &imported.group) && imported.resource.ends_with("policies")
    };
    let lost = snapshot.custom().filter(is_policy).map(|imported| {
        format!("{} {}", text(&imported.object["kind"]), full_name(&imported.object))
    });
    let mut findings = Vec::from_iter(listed(lost).map(|names| {
        Finding::opens(
            accept::NETWORK_POLICIES,
            format!("Nothing will enforce these policies of the old plugin: {names}."),
            "Rewrite them as NetworkPolicies, or keep the plugin with --pod-network none.",
        )
    }));
    if !plugins.iter().any(|set| is_named_like(set, ENFORCING)) {
        findings.extend(listed(snapshot.all("networkpolicies").map(full_name)).map(|names| {
            Finding::note(
                format!("Kontiki enforces NetworkPolicies that may have had no effect: {names}."),
                "Review them, or set disable-network-policy on all nodes.",
            )
        }));
    }
    findings
}

/// Whether the settings of Calico, Cilium, flannel or Antrea turn encryption on.
fn plugin_encrypts(snapshot: &Snapshot) -> bool {
    let in_calico = snapshot.custom().any(|imported| {
        let spec = &imported.object["spec"];
        imported.resource == "felixconfigurations"
            && (spec["wireguardEnabled"] == true || spec["wireguardEnabledV6"] == true)
    });
    in_calico
        || snapshot.all("configmaps").any(|config_map| {
            let data = &config_map["data"];
            let names_cipher = |text: &str| {
                let text = text.to_ascii_lowercase();
                text.contains("wireguard") || text.contains("ipsec")
            };
            let mut antrea = text(&data["antrea-agent.conf"]).lines();
            data["enable-wireguard"] == "true"
                || data["enable-ipsec"] == "true"
                || names_cipher(text(&data["net-conf.json"]))
                || antrea
                    .any(|line| line.starts_with("trafficEncryptionMode") && names_cipher(line))
        })
}
