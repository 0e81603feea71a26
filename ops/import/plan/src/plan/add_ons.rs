//! Add-ons that stay although Kontiki has their function, and parts of k3s that end with it.

use k8s_openapi::api::{core::v1::Service, networking::v1::Ingress};
use kontiki_api::{Object, meta};
use kontiki_command::object::{items, text};

use crate::{
    findings::{Finding, LeftOut, listed},
    settings::is_among,
    snapshot::{Snapshot, full_name},
    source::ControlPlane,
};

/// A part of an add-on's image, and how to use Kontiki's function instead.
const ADD_ONS: &[(&str, &str)] = &[
    ("coredns", "CoreDNS: remove dns from the setting disable, then delete it"),
    ("k8s-dns-node-cache", "NodeLocal DNSCache: the built-in DNS runs on each node"),
    ("kube-vip", "kube-vip: use the settings vip and load-balancer-pool"),
    ("local-path-provisioner", "local-path-provisioner: use the StorageClass local"),
    (
        "metallb/",
        "MetalLB in layer 2: set load-balancer-pool, and remove -service from controllers",
    ),
    ("metrics-server", "metrics-server: delete it with its APIService"),
];

/// The Addons that k3s makes of its own manifests.
const PACKAGED: &str = "
    aggregated-metrics-reader auth-delegator auth-reader ccm coredns local-storage metrics-apiservice
    metrics-server-* resource-reader rolebindings runtimes traefik";

pub(super) fn findings(
    snapshot: &Snapshot,
    control_plane: &ControlPlane,
    left_out: &[LeftOut],
) -> Vec<Finding> {
    let mut findings = Vec::from_iter(needless(snapshot));
    findings.push(ingress(snapshot));
    if control_plane.is_k3s() {
        findings.extend(of_k3s(snapshot, left_out));
    }
    findings
}

fn needless(snapshot: &Snapshot) -> Option<Finding> {
    let workloads = snapshot.all("deployments").chain(snapshot.all("daemonsets"));
    let containers =
        workloads.flat_map(|set| items(&set["spec"]["template"]["spec"]["containers"]));
    let images: Vec<&str> = containers.map(|container| text(&container["image"])).collect();
    let found = ADD_ONS.iter().filter(|(part, _)| images.iter().any(|image| image.contains(part)));
    let remedies: Vec<&str> = found.map(|(_, remedy)| *remedy).collect();
    (!remedies.is_empty()).then(|| {
        Finding::note(
            "Some add-ons stay, but are needless after the move.",
            format!("{}.", remedies.join(". ")),
        )
    })
}

fn ingress(snapshot: &Snapshot) -> Finding {
    let mut differing = Vec::new();
    for object in snapshot.all("ingresses") {
        let Ok(typed) = Ingress::read(object) else { continue };
        let service = |name: &str| {
            let mut all = snapshot.all("services");
            let key = (typed.namespace(), name);
            let found =
                all.find(|service| (meta::namespace(service), meta::name(service)) == key)?;
            Service::read(found).ok()
        };
        let mut problems = kontiki_annotations::problems(&typed, None);
        problems.extend(kontiki_annotations::backend_problems(&typed, service));
        differing
            .extend(problems.into_iter().next().map(|first| (full_name(object), first.message)));
    }
    let text = "Kontiki's Ingress stays off, so ports 80 and 443 are as before.";
    let Some((name, reason)) = differing.first() else {
        return Finding::note(text, "To use it, remove ingress from the setting disable.");
    };
    let names = listed(differing.iter().map(|(name, _)| name)).unwrap_or_default();
    Finding::note(
        format!("{text} It would not take all annotations of {names} (in {name}: {reason})."),
        "To use it, replace those, and remove ingress from the setting disable.",
    )
}

fn of_k3s(snapshot: &Snapshot, left_out: &[LeftOut]) -> Vec<Finding> {
    let charts = snapshot.custom().filter(|imported| imported.resource == "helmcharts");
    let charts = listed(charts.map(|chart| meta::name(&chart.object)));
    let mut findings = Vec::from_iter(charts.map(|names| {
        Finding::note(
            format!("The releases of these HelmCharts stay, but no longer follow them: {names}."),
            "Upgrade and remove them with helm.",
        )
    }));
    let addons = left_out.iter().filter(|object| object.resource == "addons");
    let own = addons.map(|addon| &addon.name).filter(|name| !is_among(PACKAGED, name));
    findings.extend(listed(own).map(|names| {
        Finding::note(
            format!(
                "The objects of these manifests of k3s stay, but no longer follow them: {names}."
            ),
            "Copy the files from server/manifests to /etc/kontiki/manifests.d.",
        )
    }));
    if left_out.iter().any(|object| object.resource == "etcdsnapshotfiles") {
        findings.push(Finding::note(
            "The scheduled snapshots of k3s end.",
            "Set backup-dir or backup-s3-bucket on the servers.",
        ));
    }
    findings
}
