//! Decides what an import takes from a cluster, from its objects and the flags of one control node.
//!
//! ```text
//! network     whether the pod network stays, and which DaemonSets end with it
//! ranges      the settings that are fixed when a cluster is created
//! services    the proxy, load balancers, DNS and Ingress
//! selection   which objects are left out, and which stay only until the move ends
//! marks       adds the marks of an import, and removes what nobody would act on
//! conform     brings objects into the form that Kontiki stores
//! workloads   what cannot run, and what the move interrupts
//! add_ons     what becomes needless
//! ```
//!
//! The import writes the store directly, so no admission plugin sees these objects. What Kontiki's own
//! plugins guard is left out in `selection` or removed in `marks`.

mod add_ons;
mod conform;
mod marks;
mod network;
mod ranges;
mod selection;
mod services;
mod workloads;

use std::ops::RangeInclusive;

use kontiki_command::render::count;
use serde_json::json;

use self::network::Network;
use crate::{
    findings::{Finding, LeftOut, accept, listed},
    settings::{self, Settings, is_among},
    snapshot::{Cause, Imported, Snapshot},
    source::ControlPlane,
};

/// The minor versions of Kubernetes that can be imported.
const VERSIONS: RangeInclusive<u32> = 31..=37;

/// What the user has chosen.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    /// The mode of `--pod-network`.
    pub pod_network: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// What the new store gets. Built-in kinds are in the version and form that Kontiki stores.
    pub objects: Vec<Imported>,
    pub left_out: Vec<LeftOut>,
    /// These include the findings of [`server_settings`](crate::server_settings).
    pub findings: Vec<Finding>,
    /// The settings of the first server alone.
    pub cluster_settings: Settings,
    /// The settings of all servers.
    pub shared_server_settings: Settings,
    /// The settings of all nodes.
    pub shared_node_settings: Settings,
    pub encrypts_secrets: bool,
    /// Whether pods of nodes that are taken over cannot reach those of the others.
    pub replaces_pod_network: bool,
}

pub fn plan(mut snapshot: Snapshot, control_plane: &ControlPlane, choices: &Choices) -> Plan {
    let mut findings = readability(&snapshot);
    findings.extend(settings::server_settings(control_plane).1);
    let control_plane = &with_default_ranges(control_plane, &snapshot).expanded();

    let network = network::decide(&snapshot, control_plane, choices, &mut findings);
    let cluster_settings = ranges::settings(&snapshot, control_plane, &network, &mut findings);
    let mut disabled = services::disabled(&snapshot, control_plane, &network, &mut findings);
    if services::has_dns_server(&snapshot, &cluster_settings) {
        disabled.push("dns");
    }
    if control_plane.k3s.is_true("disable-scheduler") {
        disabled.push("scheduler");
    }
    let shared_server_settings = Settings::from([
        ("disable".to_owned(), json!(disabled)),
        ("controllers".to_owned(), json!(controllers(control_plane, &network, &mut findings))),
    ]);
    services::take_over_load_balancers(&mut snapshot, control_plane, &mut findings);

    let left_out = selection::apply(&mut snapshot, control_plane, &network, &mut findings);
    marks::apply(&mut snapshot, control_plane.is_k3s());
    conform::apply(&mut snapshot, &mut findings);
    findings.extend(cluster_info(&snapshot, control_plane));
    findings.extend(workloads::findings(&snapshot, control_plane));
    findings.extend(add_ons::findings(&snapshot, control_plane, &left_out));
    Plan {
        objects: snapshot.objects,
        left_out,
        findings,
        cluster_settings,
        shared_server_settings,
        shared_node_settings: network.node_settings,
        encrypts_secrets: settings::encrypts_secrets(control_plane),
        replaces_pod_network: network.is_replaced,
    }
}

/// Adds the ranges that k3s takes by default on hosts that have only IPv6.
fn with_default_ranges(control_plane: &ControlPlane, snapshot: &Snapshot) -> ControlPlane {
    let mut control_plane = control_plane.clone();
    let api = snapshot.find("services", "default", "kubernetes");
    let address = api.and_then(|service| service["spec"]["clusterIP"].as_str());
    if control_plane.is_k3s() && address.is_some_and(|address| address.contains(':')) {
        for (flag, range) in [("cluster-cidr", "fd00:42::/56"), ("service-cidr", "fd00:43::/112")] {
            if control_plane.k3s.given(flag).is_none() {
                control_plane.k3s.push(flag, range);
            }
        }
    }
    control_plane
}

/// The value of `--controllers`, which turns off what the source turns off.
fn controllers<'a>(
    control_plane: &'a ControlPlane,
    network: &Network,
    findings: &mut Vec<Finding>,
) -> Vec<&'a str> {
    let given = control_plane.controller_manager.items("controllers");
    if !given.is_empty() && !given.contains(&"*") {
        findings.push(Finding::opens(
            accept::FLAGS,
            "The controller manager runs only the controllers that it names, and Kontiki runs all.",
            "Turn the others off with the setting controllers.",
        ));
    }
    let is_carried = |item: &&str| {
        let settings = Settings::from([("controllers".to_owned(), json!([item]))]);
        // In Kubernetes the first of these serves a cloud's load balancers, so it says nothing about
        // Kontiki's. Kontiki's pod network needs the second.
        let is_decided_here = is_among("-service -service-lb-controller", item)
            || network.is_replaced && is_among("-nodeipam -node-ipam-controller", item);
        item.starts_with('-') && !is_decided_here && settings::validate_server(&settings).is_ok()
    };
    let mut controllers = vec!["*"];
    controllers.extend(given.into_iter().filter(is_carried));
    if !services::has_service_load_balancer(control_plane) {
        controllers.push("-service");
    }
    controllers
}

/// Reports that Kontiki lets anybody read `cluster-info`, unless the source does so too.
fn cluster_info(snapshot: &Snapshot, control_plane: &ControlPlane) -> Option<Finding> {
    let is_public = ["kubeadm:bootstrap-signer-clusterinfo", "kontiki:cluster-info"]
        .iter()
        .any(|name| snapshot.find("rolebindings", "kube-public", name).is_some());
    let refuses_anonymous = control_plane.api_server.switch("anonymous-auth") == Some(false);
    (!is_public && !refuses_anonymous).then(|| {
        Finding::opens(
            accept::ANONYMOUS,
            "Anonymous users can read the API's address and CA in the ConfigMap cluster-info.",
            "To prevent that, set anonymous-auth: false in /etc/kontiki/config.yaml.",
        )
    })
}

/// Reports a version that is not supported, and objects that are missing from the snapshot.
fn readability(snapshot: &Snapshot) -> Vec<Finding> {
    let mut findings = Vec::new();
    let minor = snapshot.minor_version();
    if !minor.is_some_and(|minor| VERSIONS.contains(&minor)) {
        let is_old = minor.is_some_and(|minor| minor < *VERSIONS.start());
        findings.push(Finding::blocker(
            format!(
                "The cluster has the version {}, and the import takes 1.{} to 1.{}.",
                snapshot.version,
                VERSIONS.start(),
                VERSIONS.end()
            ),
            if is_old { "Upgrade the cluster first." } else { "Use a later release of Kontiki." },
        ));
    }
    let mut forbidden = Vec::new();
    let mut not_served = Vec::new();
    let mut failed = Vec::new();
    for unread in &snapshot.unread {
        match &unread.cause {
            Cause::Forbidden => forbidden.push(&unread.resource),
            Cause::NotServed => not_served.push(&unread.resource),
            Cause::Failed(error) => failed.push((&unread.resource, error)),
        }
    }
    let number = count(forbidden.len(), "resource");
    findings.extend(listed(forbidden).map(|names| {
        Finding::blocker(
            format!("You may not list {number}, so this check is incomplete: {names}."),
            "Use an administrator's kubeconfig.",
        )
    }));
    findings.extend(listed(not_served).map(|names| {
        Finding::blocker(
            format!(
                "These definitions serve no version, so their objects cannot be read: {names}."
            ),
            "Serve a version of each, or delete the definition.",
        )
    }));
    if let Some((resource, error)) = failed.first() {
        let others = listed(failed[1..].iter().map(|(resource, _)| resource));
        let others = others.map(|names| format!(" It also fails for {names}.")).unwrap_or_default();
        findings.push(Finding::blocker(
            format!("The cluster fails to list {resource}: {error}.{others}"),
            "Repair that first; a frequent cause is a conversion webhook that does not run.",
        ));
    }
    findings
}
