//! The text that tells what Kubernetes needs besides the export. Pure.

use kontiki_api::{KUBERNETES_VERSION, pod_network::Mode};
use kontiki_command::render::printable;
use kontiki_config::{ClusterSettings, Component};
use kontiki_pki::Secrets;

use crate::{
    objects::{Converter, Finding},
    volumes::Volumes,
};

pub(crate) const STEPS: &str = include_str!("steps.md");
pub(crate) const SET_ASIDE: &str = include_str!("set-aside.sh");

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
    let mut lines = vec![format!(
        "Programs: containerd or another runtime, and the kubelet and kubeadm of {KUBERNETES_VERSION} \
         on each host; etcdutl on the first control node."
    )];
    let network = if settings.pod_network == Mode::None {
        "Your network plugin: unless its pods write its settings, copy them back from \
         /etc/cni/net.d.before-export after step 3."
    } else {
        "A network plugin: install one that uses the podCIDRs of the Nodes."
    };
    lines.push(network.to_owned());
    if settings.runs(Component::Proxy) {
        lines.push("kube-proxy: kubeadm installs it.".to_owned());
    }
    if !converter.has_other_dns {
        lines.push(format!(
            "DNS: kubeadm installs CoreDNS at the tenth address of the Services; pods had {}.",
            converter.dns_addresses.join(", ")
        ));
    }
    lines.extend(
        [
            "Metrics: install metrics-server for `kubectl top` and autoscalers.",
            "Storage: the classes of Kontiki make no more volumes. Install a provisioner, and make \
             its class the default. Nothing takes backups.",
            "Settings of servers are not exported. Before clients connect, add to kubeadm.yaml what \
             you had for anonymous access, authentication, authorization, admission and audit, \
             files with keys or CAs, and further issuers.",
            "Addresses of the API: certSANs in kubeadm.yaml has only those of the servers. Add the \
             names of --tls-san and the address of --vip. Nothing announces that address any more, \
             so install something like kube-vip.",
            "Settings of nodes are not exported: give the runtime what registries.yaml says, the \
             runtime handlers and the images that you had imported, and the kubelet its static pods, \
             its settings, `seccomp` and `config.json`. kubeadm.yaml has `failSwapOn: false`, as is \
             Kontiki's default.",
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
                    kubeadm.yaml. The backup has to be newer than the last change of a volume's place.";
        lines.push(text.to_owned());
    }
    for name in &converter.volumes.adopting {
        lines.push(format!(
            "The volume {name} was being adopted, and is exported as its old folder. That folder is \
             outdated once the adoption ends, so export again then."
        ));
    }
    let list: String = lines.iter().map(|line| format!("- {line}\n")).collect();
    printable(&format!("## What Kubernetes needs\n\n{list}{}", volumes(&converter.volumes)))
}

fn volumes(volumes: &Volumes) -> String {
    if volumes.exported.is_empty() {
        return String::new();
    }
    let mut text = "\n## Volumes\n\n\
        The export has no data of volumes. Move the images out of Kontiki's folder before they are \
        attached, and name their new one in attach-volumes.service. That unit attaches \
        each image as /dev/kontiki/VOLUME, where its PersistentVolume now points. Pods wait until \
        then. To read a file system by hand: `mount -o loop,ro IMAGE /mnt`.\n\n\
        If a volume fails over, moves or is adopted after the export, pods would get old data. \
        Stop the workloads of replicated volumes first, and export after that.\n\n"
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

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, process::Command};

    use super::*;
    use crate::staging::write_file;

    #[test]
    fn an_earlier_cluster_is_set_aside_once_and_not_under_kontiki() {
        let host = tempfile::tempdir().unwrap();
        let at = |path: &str| host.path().join(path);
        let drop_in = "etc/systemd/system/kubelet.service.d/kontiki-import.conf";
        for file in ["var/lib/etcd/member", "etc/kubernetes/admin.conf", drop_in] {
            write_file(&at(file), "old").unwrap();
        }
        symlink("gone", at("var/lib/kubelet")).unwrap();
        let run = |active: &str| {
            let systemctl = format!(r#"systemctl() {{ [ "${{2:-{active}}}" = {active} ]; }}"#);
            let script = format!("{systemctl}\n{SET_ASIDE}");
            let output = Command::new("sh").args(["-c", &script, "sh"]).arg(host.path()).output();
            output.unwrap().status.success()
        };
        assert!(!run("kontiki-agent") && at(drop_in).exists());
        assert!(run("none"));
        for path in ["var/lib/etcd", "var/lib/kubelet", "etc/kubernetes/admin.conf", drop_in] {
            assert!(fs::symlink_metadata(at(path)).is_err(), "{path} is left");
        }
        write_file(&at("var/lib/etcd/member"), "new").unwrap();
        assert!(!run("none"));
        assert_eq!(fs::read_to_string(at("var/lib/etcd/member")).unwrap(), "new");
        assert_eq!(fs::read_to_string(at("var/lib/etcd.before-export/member")).unwrap(), "old");

        // A host that had no cluster before gets no folders with that ending.
        for path in ["var/lib/etcd.before-export", "var/lib/kubelet.before-export"] {
            fs::remove_dir_all(at(path)).unwrap();
        }
        assert!(!run("none") && at("var/lib/etcd/member").exists());
    }
}
