//! Generates the tables of `docs/reference/annotations.md`, and checks that they list exactly the
//! annotations in the source code.

use std::{collections::BTreeSet, fmt::Write};

use super::{expect_tables, product_sources, tokens};

const PREFIX: &str = "kontiki.dev/";

/// An annotation's name without the prefix, the objects that carry it, who sets it, its meaning,
/// and its manual page.
type Row = [&'static str; 5];

#[rustfmt::skip]
const FOR_USERS: &[Row] = &[
    ["accept-damage", "PersistentVolume", "you", "With `true`, the restore of a damaged backup goes on, and fills lost data with zeros.", "operate/restore.md"],
    ["accept-unenforced", "Ingress, IngressClass, Service, routes and Gateways", "you", "Restrictions for other controllers that may be ignored, separated by commas.", "network/ingress-access.md"],
    ["acme", "Ingress, Gateway, ListenerSet", "you", "With `true`, the object gets its certificates from the authority of `--acme`.", "network/certificates.md"],
    ["addresses", "IngressClass", "you", "Ranges of the nodes' addresses; the class is served only at these.", "network/ingress.md"],
    ["after-backup", "Pod", "you", "A command, as a JSON array, that runs after the pod's volumes are copied for a backup.", "operate/backup.md"],
    ["allowlist-source-range", "Ingress, IngressClass, HTTPRoute, GRPCRoute", "you", "Only clients in these ranges are served.", "network/ingress-access.md"],
    ["backup", "PersistentVolumeClaim", "you", "With `false`, backups leave out the data of this claim.", "operate/backup.md"],
    ["backup-container", "Pod", "you", "The container in which the commands of a backup run, if it is not the first.", "operate/backup.md"],
    ["before-backup", "Pod", "you", "A command, as a JSON array, that runs before the pod's volumes are copied for a backup.", "operate/backup.md"],
    ["denylist-source-range", "Ingress, IngressClass, HTTPRoute, GRPCRoute", "you", "Clients in these ranges get 403.", "network/ingress-access.md"],
    ["early-eviction", "Pod, Deployment", "you", "With any value but `true`, pods of a lost machine get Kubernetes' times.", "failures/failover.md"],
    ["fencing", "Pod", "you", "With `true`, the pod is stopped and replaced when its node loses the servers.", "failures/fencing.md"],
    ["force-ssl-redirect", "Ingress, IngressClass", "you", "With `true`, HTTP is redirected to HTTPS even without `tls`.", "network/ingress.md"],
    ["load-balancer-ips", "Service", "you; for a Gateway's Service, the servers", "The addresses that the Service asks for from the pool, separated by commas.", "network/services.md"],
    ["node-groups", "IngressClass", "you", "Values of the label `node-role.kubernetes.io/ingress`; only these nodes serve the class.", "network/ingress.md"],
    ["proxy-request-buffering", "Ingress, IngressClass, HTTPRoute", "you", "With `off`, uploads without a length are streamed.", "network/ingress.md"],
    ["prune", "an object in the folder of manifests", "you", "With `true`, the object is deleted when no file has it any more. With `false`, it always stays.", "workloads/manifests.md"],
    ["respread", "Pod, Deployment", "you", "With any value but `true`, pods do not move to a node that has returned.", "failures/failover.md"],
    ["rollback-on-failure", "Deployment", "you", "With `true`, a failed rollout is undone.", "failures/rollouts.md"],
    ["whitelist-source-range", "Ingress, IngressClass, HTTPRoute, GRPCRoute", "you", "The older name of `allowlist-source-range`.", "network/ingress-access.md"],
];

#[rustfmt::skip]
const OF_THE_PRODUCT: &[Row] = &[
    ["acme-directory", "Secret", "servers", "The directory of the authority that has issued the certificate.", "network/certificates.md"],
    ["acme-sha256", "Secret", "servers", "The hash of the certificate that Kontiki wrote. It replaces no other one.", "network/certificates.md"],
    ["adopted-from", "PersistentVolume", "`kontiki volume adopt`", "The folder that the volume was before.", "workloads/volumes.md"],
    ["certificates", "Node", "its agent", "The agent's report on its certificates, which a rotation waits for.", "operate/rotation.md"],
    ["connected-networks", "Node", "the node", "The networks whose hosts the node reaches without a gateway.", "network/pod-network.md"],
    ["default-yielded", "StorageClass, IngressClass", "servers", "The built-in class has left the default to a newer one.", "workloads/volumes.md"],
    ["displaced-from", "Pod", "servers", "The lost node to which the pod may move.", "failures/failover.md"],
    ["dropped-routes", "Node", "the node", "The neighbours to which routes do not carry packets of pods. Remove it to try routes again.", "network/pod-network.md"],
    ["fenced-claims", "Node", "servers", "The claims of the node's fenced pods, whose volumes are detached early.", "failures/fencing.md"],
    ["holder", "the Secret of an upgrade", "`kontiki upgrade`", "The process that runs the upgrade.", "operate/upgrade.md"],
    ["imported-reclaim-policy", "PersistentVolume", "`kontiki import`", "The policy that the volume gets back when the move ends.", "install/move.md"],
    ["last-backup", "PersistentVolume", "servers", "The last backup of the volume's data.", "operate/backup.md"],
    ["last-verified", "PersistentVolume", "servers", "When all data of the volume's backup was last read back.", "operate/backup.md"],
    ["load-balancer", "Service", "servers", "Where the addresses of the Service come from: `nodes` or `pool`.", "network/services.md"],
    ["load-balancer-ports-in-use", "Node", "the node", "Ports of load balancers at which processes of the node itself listen.", "network/services.md"],
    ["local-volume-ready", "PersistentVolume", "its node", "The files of the volume exist. If they are missing later, the node does not make new ones.", "workloads/volumes.md"],
    ["local-volumes", "Node", "the node", "The folder of the node's local volumes. A node without it gets none.", "workloads/volumes.md"],
    ["losses", "Node", "servers", "How often the node was lost lately, and when it returned.", "failures/failover.md"],
    ["lost-bytes", "PersistentVolume", "servers", "How many bytes the restore of a damaged backup has filled with zeros.", "operate/restore.md"],
    ["name-holder", "Node", "its agent", "The hash of a secret of the machine. No other machine can join under this name.", "operate/nodes.md"],
    ["other-load-balancer", "Service", "servers", "The Service is left to another controller.", "network/services.md"],
    ["pod-network", "Node", "the node", "The mode of the pod network that the node has set up.", "network/pod-network.md"],
    ["recovering-from", "PersistentVolume", "a recovery", "The lost nodes of a volume that still waits for its data.", "operate/restore.md"],
    ["renewed", "the Secret of an upgrade", "`kontiki upgrade`", "When the command last showed that it still runs.", "operate/upgrade.md"],
    ["replace", "Pod", "`kontiki drain`, servers", "Asks the pod's controller for a replacement, until the time in the value.", "operate/nodes.md"],
    ["replace-cause", "Pod", "servers", "Why and since when the pod is being replaced.", "failures/failover.md"],
    ["replicate", "PersistentVolume", "`kontiki volume replicate`, servers, a restore", "The local volume is to become a replicated one.", "workloads/volumes.md"],
    ["replication", "PersistentVolume", "servers, its nodes", "Which copy may be written.", "dev/architecture/replication.md"],
    ["replication-key", "Node", "the node", "Its public key for replicated volumes.", "dev/architecture/replication.md"],
    ["replication-move", "PersistentVolume", "`kontiki volume move`, `kontiki drain`, servers", "Where a copy is to go, or why it cannot.", "workloads/volumes.md"],
    ["replication-room", "Node", "the node", "The bytes that new copies of replicated volumes may take.", "dev/architecture/replication.md"],
    ["restored-from", "PersistentVolume", "a restore", "The backup from which the volume was created.", "operate/restore.md"],
    ["restored-without-owners", "any object", "`kontiki restore`", "The object was restored while its owner was missing.", "operate/restore.md"],
    ["rolled-back-from", "Deployment", "servers", "The ReplicaSet whose rollout failed and was undone.", "failures/rollouts.md"],
    ["rolled-back-to", "Deployment", "servers", "The ReplicaSet that took the place of the failed one.", "failures/rollouts.md"],
    ["rolled-out", "Deployment, ControllerRevision", "servers", "Names the ReplicaSet that was last rolled out completely, or marks such a revision of a StatefulSet.", "failures/rollouts.md"],
    ["rotation", "the EndpointSlice `kubernetes`, the ConfigMap `extension-apiserver-authentication`", "servers", "Changes with the cluster's keys, so that the readers of the object notice a rotation.", "operate/rotation.md"],
    ["upgrade-order", "Node", "`kontiki upgrade`", "Tells the agent to fetch its order from a server.", "operate/upgrade.md"],
    ["upgrade-report", "Node", "its agent", "The agent's answer to that order.", "operate/upgrade.md"],
    ["volume-move", "PersistentVolume", "`kontiki volume move`, `kontiki drain`, servers", "The state of the volume's move to another node.", "workloads/volumes.md"],
    ["volume-progress", "PersistentVolume", "servers", "The progress of a copy of the volume's data.", "workloads/volumes.md"],
    ["volume-source", "PersistentVolume", "servers, a restore", "Where the data that the volume waits for comes from.", "workloads/volumes.md"],
    ["wireguard-public-key", "Node", "the node", "The node's public key for WireGuard.", "network/pod-network.md"],
];

#[rustfmt::skip]
const LABELS: &[Row] = &[
    ["acme", "Secret", "servers", "Kontiki has written a certificate into this Secret.", "network/certificates.md"],
    ["import-leftover", "any object", "`kontiki import`", "Only the old nodes need the object. The end of the move deletes it.", "install/move.md"],
    ["manifest", "ConfigMap in `kube-system`", "servers", "The state of a file in the folder of manifests.", "workloads/manifests.md"],
    ["node", "PersistentVolume", "servers", "The node that has this local volume.", "workloads/volumes.md"],
];

#[rustfmt::skip]
const TAINTS: &[Row] = &[
    ["awaiting-takeover", "Node", "`kontiki import`", "The node still runs the old kubelet, which is refused. It has the effect `NoSchedule`.", "install/move.md"],
    ["fenced", "Node", "servers", "The node's fenced pods are replaced elsewhere. It has the effect `NoSchedule` until the node is back.", "failures/fencing.md"],
];

#[rustfmt::skip]
const FINALIZERS: &[Row] = &[
    ["clone-source", "PersistentVolumeClaim", "servers", "A clone of this claim does not have its data yet.", "workloads/volumes.md"],
    ["local-volume", "PersistentVolume", "servers", "The node has not removed the files of the volume yet.", "workloads/volumes.md"],
];

#[rustfmt::skip]
const CONDITIONS: &[Row] = &[
    ["FencingArmed", "Pod", "its node", "The node will stop the pod if it loses the servers. Only then is the pod replaced by fencing.", "failures/fencing.md"],
    ["LoadBalancerAddress", "Service", "servers", "Says why the Service has no address.", "network/services.md"],
];

#[rustfmt::skip]
const OTHER_NAMES: &[Row] = &[
    ["demo-web", "`image` of a container", "you", "A small web server that every node has, with the tags `v1` and `v2`. `v3` never becomes ready.", "start/tutorial.md"],
    ["gateway", "`spec.controllerName` of a GatewayClass", "servers, you", "Kontiki serves the Gateways of this class.", "network/gateway-api.md"],
    ["image", "a container in containerd", "its node", "The image in the container's spec when it was created.", "workloads/runtime.md"],
    ["ingress", "`spec.controller` of an IngressClass", "servers, you", "Kontiki serves the Ingresses of this class.", "network/ingress.md"],
    ["local", "`provisioner` of a StorageClass, `driver` of snapshots", "servers, you", "Claims of this class get local volumes.", "workloads/volumes.md"],
    ["replicated", "`provisioner` of a StorageClass", "you", "Its volumes have copies on two nodes.", "workloads/volumes.md"],
    ["sandbox/host-ports", "a sandbox in containerd", "its node", "The host ports of the pod.", "workloads/runtime.md"],
    ["servers", "an extension of a cluster in a kubeconfig", "servers", "All servers, which the commands of `kontiki` try in turn.", "operate/servers.md"],
    ["upgrade", "`type` of a Secret", "`kontiki upgrade`", "The Secret with the orders of a running upgrade.", "operate/upgrade.md"],
];

const SECTIONS: &[(&str, &[Row])] = &[
    ("Annotations that you set", FOR_USERS),
    ("Annotations that Kontiki sets", OF_THE_PRODUCT),
    ("Labels", LABELS),
    ("Taints", TAINTS),
    ("Finalizers", FINALIZERS),
    ("Conditions", CONDITIONS),
    ("Other names", OTHER_NAMES),
];

/// Returns the title that the book's summary gives a page.
fn title<'a>(summary: &'a str, page: &str) -> &'a str {
    let link = summary.lines().find_map(|line| line.strip_suffix(&format!("]({page})")));
    link.unwrap_or_else(|| panic!("{page} is no page")).trim_start_matches(['-', ' ', '['])
}

#[test]
fn the_tables_have_the_names_of_the_source() {
    let mut used = BTreeSet::new();
    for file in product_sources().iter().filter(|file| file.text.contains(PREFIX)) {
        for text in tokens::texts(&tokens::parse(&file.text)) {
            let is_end = |letter: char| !letter.is_alphanumeric() && !"-/".contains(letter);
            let names = text.split(PREFIX).skip(1).filter_map(|rest| rest.split(is_end).next());
            used.extend(names.filter(|name| !name.is_empty()).map(str::to_owned));
        }
    }
    let rows = SECTIONS.iter().flat_map(|(_, rows)| *rows);
    let listed = BTreeSet::from_iter(rows.map(|[name, ..]| (*name).to_owned()));
    let missing = Vec::from_iter(used.difference(&listed));
    let unused = Vec::from_iter(listed.difference(&used));
    assert!(missing.is_empty() && unused.is_empty(), "add rows for {missing:?}, remove {unused:?}");
}

#[test]
fn the_page_has_the_tables() {
    let summary = include_str!("../../../../docs/SUMMARY.md");
    let mut text = String::new();
    for (heading, rows) in SECTIONS {
        assert!(rows.is_sorted(), "{heading}");
        write!(text, "\n## {heading}\n\n| name | on | set by | meaning | more |\n").unwrap();
        text += "|---|---|---|---|---|\n";
        for [name, object, writer, meaning, page] in *rows {
            let link = format!("[{}](../{page})", title(summary, page));
            writeln!(text, "| `{PREFIX}{name}` | {object} | {writer} | {meaning} | {link} |")
                .unwrap();
        }
    }
    expect_tables("docs/reference/annotations.md", &text);
}
