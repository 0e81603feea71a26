//! What may differ from the old cluster at each stage of a move, and what Kontiki may warn of.

use super::objects::Difference;

/// Who serves the cluster, and how far the move has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The old cluster, which nothing has stopped.
    Untouched,
    /// The old cluster, after the way back.
    Returned,
    /// The server of a rehearsal.
    Rehearsed,
    /// Kontiki, with some nodes that are not taken over.
    Waiting,
    TakenOver,
    Finished,
    /// Upstream's control plane, from an export.
    Exported,
}

use Stage::{Exported, Finished, Rehearsed, Returned, TakenOver, Untouched, Waiting};

const ALWAYS: &[Stage] = &[Untouched, Returned, Rehearsed, Waiting, TakenOver, Finished, Exported];
const STOPPED: &[Stage] = &[Returned, Rehearsed, Waiting, TakenOver, Finished, Exported];
const IMPORTED: &[Stage] = &[Rehearsed, Waiting, TakenOver, Finished];
const UNFINISHED: &[Stage] = &[Rehearsed, Waiting, TakenOver];
const REPLACED: &str = "added|removed";
/// What only the old nodes need.
const LEFTOVERS: &str = "
    * kube-system/kube-proxy|ConfigMap kube-system/kubeadm-config|ConfigMap kube-system/kubelet-config|
    ClusterRole* kubeadm:get-nodes|ClusterRoleBinding kubeadm:kubelet-bootstrap|ClusterRoleBinding kubeadm:node-*|
    Role* kube-system/kubeadm:*|ClusterRole* system:k3s-controller";
const OLD_NODE_PODS: &str = "Pod kube-system/kube-proxy-*|Pod kube-system/svclb-*";
const CONTROL_PLANE_PODS: &str = "
    Pod kube-system/etcd-*|Pod kube-system/kube-apiserver-*|Pod kube-system/kube-controller-manager-*|
    Pod kube-system/kube-scheduler-*";

/// Each row has stages, objects and their changes. `*` stands for any text, and `|` separates
/// alternatives. The stage `Exported` is compared with Kontiki's last state.
#[rustfmt::skip]
const DIFFERENCES: &[(&[Stage], &str, &str)] = &[
    // Each control plane has its own leases, lists of groups and servers, and default roles.
    (ALWAYS, "Lease *", "/spec/*"),
    (IMPORTED, "Lease kube-system/*|APIService *", REPLACED),
    (IMPORTED, "EndpointSlice default/kubernetes", "/metadata/annotations/kontiki.dev/rotation"),
    (IMPORTED, "ConfigMap kube-system/extension-apiserver-authentication", "/data/client-ca-file|/data/requestheader-allowed-names|/data/requestheader-uid-headers|/metadata/annotations/kontiki.dev/rotation"),
    (&[Rehearsed, Waiting, TakenOver, Finished, Exported], "ClusterRole system:*|ClusterRole admin|ClusterRole edit|ClusterRole view", "/rules"),
    (IMPORTED, "ClusterRoleBinding system:node-proxier", "/subjects"),
    (IMPORTED, "ClusterRole* system:*|FlowSchema *|* kube-public/*cluster-info", "added"),
    (IMPORTED, "Secret kube-system/bootstrap-token-*|StorageClass local|StorageClass replicated", "added"),

    // Pods restart with other addresses, and each controller has its own order of ports.
    (STOPPED, "Endpoints *|EndpointSlice *", "/subsets|/endpoints|/metadata/generation|/metadata/annotations/endpoints.kubernetes.io/last-change-trigger-time"),

    // A kubelet that finds its static pods gone, or back again, deletes or makes their mirror pods.
    (&[Returned], CONTROL_PLANE_PODS, REPLACED),

    // Kontiki's controllers and agents keep notes.
    (IMPORTED, "ControllerRevision shop/db-*", "/metadata/annotations/kontiki.dev/rolled-out"),
    (IMPORTED, "Service kube-system/traefik", "/metadata/annotations/kontiki.dev/load-balancer"),
    (IMPORTED, "Node *", "/metadata/annotations/kontiki.dev/*"),

    // The old distribution is left out, or stays for the nodes that wait.
    (IMPORTED, CONTROL_PLANE_PODS, "removed"),
    (IMPORTED, "Secret kube-system/kubeadm-certs|Secret kube-system/*.node-password.k3s", "removed"),
    (IMPORTED, "DaemonSet kube-system/kube-proxy|ControllerRevision kube-system/kube-proxy-*", "removed"),
    (IMPORTED, "DaemonSet kube-system/svclb-*|ControllerRevision kube-system/svclb-*", "removed"),
    (IMPORTED, "Addon *|CustomResourceDefinition addons.k3s.cattle.io|* kube-system/metrics-server*|IPAddress 10.43.0.11", "removed"),
    (IMPORTED, "Node *|HelmChart *", "/metadata/finalizers"),
    (UNFINISHED, LEFTOVERS, "/metadata/labels/kontiki.dev/import-leftover"),
    (&[Rehearsed, Waiting], OLD_NODE_PODS, "/metadata/labels/kontiki.dev/import-leftover|/metadata/ownerReferences"),
    (&[Waiting, TakenOver, Finished], OLD_NODE_PODS, "removed"),
    (&[Finished], LEFTOVERS, "removed"),

    // These are the marks of the move.
    (&[Waiting, TakenOver], "ConfigMap kube-system/kontiki-import", "added"),
    (&[Rehearsed, Waiting], "Node *", "/spec/taints"),
    (UNFINISHED, "PersistentVolume *", "/spec/persistentVolumeReclaimPolicy|/metadata/annotations/kontiki.dev/imported-reclaim-policy"),

    // The volume `notes` is adopted, for which its pod is replaced.
    (&[Finished], "Pod shop/notes-*", REPLACED),
    (&[Finished, Exported], "PersistentVolume * of notes", "/metadata/*/kontiki.dev/*|/metadata/finalizers|/metadata/annotations/pv.kubernetes.io/provisioned-by"),
    (&[Finished], "PersistentVolume * of notes", "/spec/capacity/storage|/spec/hostPath/*|/spec/local/path"),

    // After an export, kubeadm brings its own objects again, and Kontiki's notes are gone.
    (&[Exported], LEFTOVERS, "added"),
    (&[Exported], CONTROL_PLANE_PODS, "added"),
    (&[Exported], "* kube-system/kube-proxy-*|CertificateSigningRequest csr-*", "added"),
    (&[Exported], "Lease *|APIService *|Secret kube-system/bootstrap-token-*", REPLACED),
    (&[Exported], "FlowSchema endpoint-controller|FlowSchema workload-leader-election", "removed"),
    (&[Exported], "ClusterRole* system:network-policy-agent", "removed"),
    (&[Exported], "ClusterRoleBinding system:node-proxier", "/subjects"),
    (&[Exported], "Endpoints default/kubernetes|EndpointSlice default/kubernetes", REPLACED),
    (&[Exported], "ConfigMap kube-public/cluster-info", "/data/jws-kubeconfig-*"),
    (&[Exported], "Node *", "/metadata/annotations/kontiki.dev/*"),
    (&[Exported], "StorageClass local", "/metadata/annotations/storageclass.kubernetes.io/is-default-class"),
    (&[Exported], "PersistentVolume * of notes", "/spec/local/*|/spec/mountOptions|/spec/persistentVolumeReclaimPolicy"),
];

/// Parts of the warnings that a move explains.
const WARNINGS: &[&str] = &[
    // The old etcd of a paused control node calls its former peer, whose port is Kontiki's now.
    "rejected a peer: received fatal alert: BadCertificate",
    // Servers join, and go back, one by one.
    "an even number of members votes",
    "was removed from this cluster",
    "it was removed from its cluster",
    "cannot open a tunnel to",
    // The first server restarts for its own takeover, while the others join.
    "the member does not respond: Connection refused",
];

impl Stage {
    pub(super) fn explains(self, difference: &Difference) -> bool {
        DIFFERENCES.iter().any(|(stages, objects, changes)| {
            stages.contains(&self)
                && matches(objects, &difference.object)
                && matches(changes, &difference.change)
        })
    }
}

/// Whether a line of Kontiki's log is a warning or an error that a move does not explain.
pub(super) fn is_alarming(line: &str) -> bool {
    let is_severe =
        [" WARN ", " ERROR ", "panicked", "systemctl: "].iter().any(|mark| line.contains(mark));
    is_severe && !WARNINGS.iter().any(|warning| line.contains(warning))
}

fn matches(alternatives: &str, text: &str) -> bool {
    alternatives.split('|').any(|pattern| matches_pattern(pattern.trim(), text))
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == text };
    let Some(text) = text.strip_prefix(prefix) else { return false };
    (0..=text.len()).filter_map(|start| text.get(start..)).any(|end| matches_pattern(rest, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_the_whole_text() {
        assert!(matches("Job a|Pod */etcd-*", "Pod kube-system/etcd-c1"));
        assert!(!matches("Pod */etcd", "Pod kube-system/etcd-c1"));
        assert!(!matches("Role *", "ClusterRole view"));
    }
}
