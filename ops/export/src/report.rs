//! The text that tells what Kubernetes needs besides the export. Pure.

use kontiki_api::pod_network::Mode;
use kontiki_command::render::printable;
use kontiki_config::{ClusterSettings, Component};
use kontiki_pki::Secrets;

use crate::{
    objects::{Converter, Finding},
    volumes::Volumes,
};

pub(crate) const STEPS: &str = include_str!("steps.md");

/// The lines that appear if objects need them, with the number of these.
const FINDINGS: &[(Finding, &str)] = &[
    (
        Finding::NetworkPolicy,
        "NetworkPolicies (N): choose a network plugin that enforces them. Others leave all pods open.",
    ),
    (
        Finding::DnsSettings,
        "DNS settings: CoreDNS does not read the ConfigMap kube-dns; put its rules into the Corefile.",
    ),
    (
        Finding::Ingress,
        "Ingresses (N): those that Kontiki served need another controller and class. Check that it \
         obeys their annotations for authentication and source ranges. Nothing renews the \
         certificates of --acme.",
    ),
    (
        Finding::Gateway,
        "Gateways (N): those that Kontiki served need another controller and class.",
    ),
    (
        Finding::LoadBalancer,
        "Load balancers (N): their Services keep addresses that nothing updates or announces. Install \
         a provider such as MetalLB.",
    ),
    (
        Finding::VolumeSnapshot,
        "Snapshots of volumes (N): no driver can use them. Their files stay in `snapshots` beside the \
         images, and their objects can be deleted only with the snapshot-controller.",
    ),
    (
        Finding::Fencing,
        "Fenced pods (N): Kubernetes neither stops nor replaces them on a lost node.",
    ),
    (
        Finding::Finalizer,
        "Finalizers: those that only Kontiki would remove, of volumes, claims, snapshots and load \
         balancers, are gone from the objects (N).",
    ),
    (
        Finding::UnfinishedImport,
        "The import was not finished: its leftovers are left out, and imported volumes keep the \
         policy Retain. Never start the old control plane beside the new one.",
    ),
    (Finding::ForeignKey, "Keys that clients wrote through the etcd API (N) are left out."),
];

/// Returns what Kubernetes needs in place of the built-in parts, and where the volumes are.
pub(crate) fn needs(
    settings: &ClusterSettings,
    secrets: &Secrets,
    converter: &Converter,
    is_from_backup: bool,
) -> String {
    let mut lines = Vec::new();
    if settings.pod_network != Mode::None {
        lines.push("A network plugin: install one that uses the podCIDRs of the Nodes.".to_owned());
    }
    if settings.runs(Component::Proxy) {
        lines.push("kube-proxy: kubeadm installs it.".to_owned());
    }
    let addresses = Vec::from_iter(settings.cluster_dns.iter().map(ToString::to_string));
    let addresses = addresses.join(", ");
    lines.push(format!(
        "DNS: kubeadm installs CoreDNS at the tenth address of the Services; pods had {addresses}."
    ));
    lines.extend(
        [
            "Metrics: install metrics-server for `kubectl top` and autoscalers.",
            "Storage: the classes of Kontiki make no more volumes. Install a provisioner, and make \
             its class the default. Nothing takes backups.",
            "Settings of servers are not exported. Before clients connect, add to kubeadm.yaml what \
             you had for anonymous access, authentication, authorization, admission and audit, \
             files with keys or CAs, further issuers, and the names of --tls-san.",
        ]
        .map(str::to_owned),
    );
    for (finding, text) in FINDINGS {
        let count = converter.findings.get(finding);
        lines.extend(count.map(|count| text.replace("(N)", &format!("({count})"))));
    }
    if secrets.trusts_old_authorities() || !secrets.cluster.retired().is_empty() {
        let text = "The CA was rotated: kubeconfigs from before that need the new pki/ca.crt.";
        lines.push(text.to_owned());
    }
    if is_from_backup {
        let text = "A backup lacks --service-account-issuer and --api-audiences, so check both in \
                    kubeadm.yaml. If a volume has changed nodes since, the file below is outdated.";
        lines.push(text.to_owned());
    }
    let list: String = lines.iter().map(|line| format!("- {line}\n")).collect();
    printable(&format!("## What Kubernetes needs\n\n{list}{}", volumes(&converter.volumes)))
}

fn volumes(volumes: &Volumes) -> String {
    if volumes.exported.is_empty() {
        return String::new();
    }
    let mut text = "\n## Volumes\n\n\
        The export has no data of volumes, and `kontiki reset` deletes it: first move the images out \
        of Kontiki's folder. After each boot of a node, run `sh volumes/NODE.sh FOLDER_OF_THE_IMAGES` \
        there. It attaches each image as /dev/kontiki/VOLUME, where its PersistentVolume now points. \
        Pods wait until then. To read a file system by hand: `mount -o loop,ro IMAGE /mnt`.\n\n"
        .to_owned();
    for volume in &volumes.exported {
        let place = volume.node.as_deref().map_or("unknown".to_owned(), |node| {
            format!("{}/{} on {node}", volumes.directory(node), volume.file)
        });
        let remark = volume.remark.as_ref().map(|remark| format!("; {remark}")).unwrap_or_default();
        text.push_str(&format!("- {}, claim {}: {place}{remark}\n", volume.name, volume.claim));
    }
    text
}
