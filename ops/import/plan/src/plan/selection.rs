//! Leaves out what belongs to the old distribution, and marks what waiting nodes still need of it.
//!
//! No object that stays refers to an owner that is left out, so the garbage collector deletes nothing.

use std::collections::HashMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kontiki_api::{import, meta, pod_network};
use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::{conform::Rows, marks, network::Network, services::is_kube_proxy};
use crate::{
    findings::{Finding, LeftOut, accept, listed},
    settings::is_among,
    snapshot::{Imported, SYSTEM, Snapshot, full_name},
    source::ControlPlane,
};

const CONTROL_PLANE: &str = "the old control plane";
const EARLIER_KONTIKI: &str = "an earlier Kontiki cluster";
const K3S: &str = "k3s";
const LACKING_API: &str = "APIs that Kontiki lacks";
const LOAD_BALANCER: &str = "k3s' load balancer";
const METRICS_SERVER: &str = "k3s' metrics-server";
const NETWORK_PLUGIN: &str = "the old pod network";
const PROXY: &str = "kube-proxy";
const STATIC_PODS: &str = "the mirrors of static pods";
const TOKENS: &str = "tokens and signing requests that would gain rights";

const RBAC: &str = "clusterrolebindings clusterroles rolebindings roles";

/// Built-in resources that Kontiki lacks, and whose objects only the control plane has use for.
const TRANSIENT: &str =
    "leasecandidates podcertificaterequests storageversionmigrations storageversions";

/// Objects of the cluster or of `kube-system` that stay until the move ends: resources, then names.
const LEFTOVERS: &[(&str, &str)] = &[
    ("configmaps", "kubeadm-config kubelet-config"),
    ("configmaps serviceaccounts", "kube-proxy"),
    (
        RBAC,
        "kube-proxy kubeadm:get-nodes kubeadm:kubeadm-certs kubeadm:kubelet-bootstrap
         kubeadm:kubelet-config kubeadm:node-autoapprove-* kubeadm:node-proxier
         kubeadm:nodes-kubeadm-config",
    ),
];
const K3S_LEFTOVERS: &[(&str, &str)] = &[
    ("serviceaccounts", "svclb"),
    (RBAC, "clustercidrs-node kube-apiserver-kubelet-admin system:k3s-controller"),
];

const K3S_OBJECTS: &[(&str, &str)] = &[
    ("configmaps", "k3s-etcd-snapshots"),
    ("customresourcedefinitions", "addons.k3s.cattle.io etcdsnapshotfiles.k3s.cattle.io"),
    ("leases", "k3s k3s-cloud-controller-manager k3s-etcd"),
    ("secrets", "k3s-serving"),
    (RBAC, "k3s-cloud-controller-manager*"),
];
const METRICS_SERVER_OBJECTS: &[(&str, &str)] = &[
    ("apiservices", "v1beta1.metrics.k8s.io"),
    ("deployments endpoints serviceaccounts services", "metrics-server"),
    (RBAC, "metrics-server-auth-reader metrics-server:system:auth-delegator system:metrics-server"),
];
/// Objects that tell Kontiki what to do. Those that an export has brought into the source are stale,
/// and any others were written without Kontiki's admission.
const KONTIKI_OBJECTS: &[(&str, &str)] = &[
    ("configmaps", import::RECORD_NAME),
    ("configmaps", pod_network::CONFIG_MAP),
    ("configmaps", "kontiki-acme-challenges kontiki-gateway-api"),
    ("secrets", "kontiki-upgrade"),
];

/// Removes the objects that are left out from the snapshot, and returns them.
pub(super) fn apply(
    snapshot: &mut Snapshot,
    control_plane: &ControlPlane,
    network: &Network,
    findings: &mut Vec<Finding>,
) -> Vec<LeftOut> {
    let rows = Rows::new();
    let objects = std::mem::take(&mut snapshot.objects);
    let mut reasons: Vec<Option<&'static str>> =
        objects.iter().map(|imported| reason(imported, control_plane, network, &rows)).collect();
    let owners = add_dependents(&objects, &mut reasons);

    let mut left_out = Vec::new();
    let mut lacking = Vec::new();
    let mut static_pods = Vec::new();
    let mut leftovers = Vec::new();
    for (mut imported, reason) in objects.into_iter().zip(reasons) {
        let object = &imported.object;
        if let Some(reason) = reason {
            match reason {
                LACKING_API => lacking.push(imported.qualified_resource()),
                STATIC_PODS => static_pods.push(full_name(object)),
                _ => {}
            }
            left_out.push(LeftOut {
                namespace: meta::namespace(object).to_owned(),
                name: meta::name(object).to_owned(),
                group: imported.group,
                resource: imported.resource,
                reason,
            });
            continue;
        }
        let is_owner_gone = |owner: &Value| owners.contains_key(text(&owner["uid"]));
        let is_orphaned = items(&object["metadata"]["ownerReferences"]).iter().any(is_owner_gone);
        let is_daemon_pod = imported.is("pods")
            && meta::controller_of(object)
                .is_some_and(|owner| owner["kind"] == "DaemonSet" && is_owner_gone(owner));
        let is_leftover = is_daemon_pod || is_leftover(&imported, control_plane);
        if is_orphaned {
            let object = &mut imported.object;
            marks::retain_items(object, "ownerReferences", |owner| !is_owner_gone(owner));
        }
        if is_leftover {
            meta::set_label(&mut imported.object, import::LEFTOVER_LABEL, "true");
            leftovers.push(format!("{}/{}", imported.resource, meta::name(&imported.object)));
        } else if meta::label(&imported.object, import::LEFTOVER_LABEL).is_some() {
            // The end of the move deletes what has this label, whoever has set it.
            marks::retain_keys(&mut imported.object, "labels", |key| key != import::LEFTOVER_LABEL);
        }
        snapshot.objects.push(imported);
    }

    findings.extend(listed(lacking).map(|names| {
        Finding::opens(
            accept::APIS,
            format!("Kontiki lacks these APIs, so their objects are left out: {names}."),
            "Make sure that no workload needs them.",
        )
    }));
    findings.extend(listed(static_pods).map(|names| {
        Finding::note(
            format!("These static pods move with their nodes: {names}."),
            "Keep the files that they mount when you remove the old distribution.",
        )
    }));
    findings.extend(listed(leftovers).map(|names| {
        Finding::note(
            format!("Waiting nodes may need these objects of the old distribution: {names}."),
            "`kontiki import finish` deletes them.",
        )
    }));
    left_out
}

/// Whether a table has an object of the cluster or of `kube-system`.
fn is_in(table: &[(&str, &str)], imported: &Imported) -> bool {
    let name = meta::name(&imported.object);
    !imported.is_custom
        && matches!(meta::namespace(&imported.object), "" | SYSTEM)
        && table.iter().any(|(resources, names)| {
            is_among(resources, &imported.resource) && is_among(names, name)
        })
}

fn is_leftover(imported: &Imported, control_plane: &ControlPlane) -> bool {
    is_in(LEFTOVERS, imported) || control_plane.is_k3s() && is_in(K3S_LEFTOVERS, imported)
}

/// Why an object is left out by itself.
fn reason(
    imported: &Imported,
    control_plane: &ControlPlane,
    network: &Network,
    rows: &Rows,
) -> Option<&'static str> {
    let object = &imported.object;
    if control_plane.is_k3s() {
        // Nobody would remove the finalizers that hold such an object.
        let is_held_by_k3s = meta::is_deleting(object)
            && !meta::finalizers(object).is_empty()
            && meta::finalizers(object).into_iter().all(marks::is_finalizer_of_k3s);
        if imported.group == "k3s.cattle.io"
            && is_among("addons etcdsnapshotfiles", &imported.resource)
            || is_held_by_k3s
            || is_in(K3S_OBJECTS, imported)
        {
            return Some(K3S);
        }
        if !control_plane.k3s_disables("metrics-server") && is_in(METRICS_SERVER_OBJECTS, imported)
        {
            return Some(METRICS_SERVER);
        }
    }
    if imported.is_custom {
        return None;
    }
    if rows.find(imported).is_none() {
        let is_own_bundle = text(&object["spec"]["signerName"]).starts_with("kubernetes.io/");
        let is_transient = is_among(TRANSIENT, &imported.resource) || is_own_bundle;
        return Some(if is_transient { CONTROL_PLANE } else { LACKING_API });
    }
    if is_in(KONTIKI_OBJECTS, imported) {
        return Some(EARLIER_KONTIKI);
    }
    let name = meta::name(object);
    let is_system = meta::namespace(object) == SYSTEM;
    let has_label = |key: &str| meta::label(object, key).is_some();
    match imported.resource.as_str() {
        "apiservices" if has_label("kube-aggregator.kubernetes.io/automanaged") => {
            object["spec"]["service"].is_null().then_some(CONTROL_PLANE)
        }
        "configmaps" if is_system && has_label("kontiki.dev/manifest") => Some(EARLIER_KONTIKI),
        "daemonsets" if is_kube_proxy(object) => Some(PROXY),
        "daemonsets"
            if control_plane.is_k3s() && has_label("svccontroller.k3s.cattle.io/svcname") =>
        {
            Some(LOAD_BALANCER)
        }
        "daemonsets" => {
            let mut replaced = network.replaced_daemon_sets.iter();
            replaced.any(|uid| uid == meta::uid(object)).then_some(NETWORK_PLUGIN)
        }
        "leases" if is_system => (has_label("apiserver.kubernetes.io/identity")
            || matches!(name, "kube-controller-manager" | "kube-scheduler"))
        .then_some(CONTROL_PLANE),
        "pods" if meta::annotation(object, "kubernetes.io/config.mirror").is_some() => {
            let programs = "etcd-* kube-apiserver-* kube-controller-manager-* kube-scheduler-*";
            Some(if is_system && is_among(programs, name) { CONTROL_PLANE } else { STATIC_PODS })
        }
        "certificatesigningrequests" => asks_for_own_group(object).then_some(TOKENS),
        "secrets" if is_system && name == "kubeadm-certs" => Some(CONTROL_PLANE),
        "secrets" if is_system && name.ends_with(".node-password.k3s") => Some(K3S),
        "secrets" if is_system && object["type"] == "bootstrap.kubernetes.io/token" => {
            would_gain_rights(object, control_plane).then_some(TOKENS)
        }
        _ => None,
    }
}

/// Whether a bootstrap token would let a host join Kontiki, or would be valid only there.
fn would_gain_rights(secret: &Value, control_plane: &ControlPlane) -> bool {
    let flags = &control_plane.api_server;
    let is_ignored_now = !flags.is_empty() && !flags.is_true("enable-bootstrap-token-auth");
    let groups = STANDARD.decode(text(&secret["data"]["auth-extra-groups"]));
    is_ignored_now || groups.is_ok_and(|groups| names_own_group(&groups))
}

/// Whether a signing request names a group of Kontiki's join tokens.
fn asks_for_own_group(request: &Value) -> bool {
    let pem = STANDARD.decode(text(&request["spec"]["request"])).unwrap_or_default();
    let pem = String::from_utf8_lossy(&pem);
    let encoded: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    STANDARD.decode(encoded).is_ok_and(|der| names_own_group(&der))
}

fn names_own_group(bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).contains("system:bootstrappers:kontiki:")
}

/// Why the controller of an object is left out.
fn lost_controller(object: &Value, owners: &HashMap<String, &'static str>) -> Option<&'static str> {
    owners.get(text(&meta::controller_of(object)?["uid"])).copied()
}

/// Leaves out what Kubernetes' controllers have made for objects that are left out. The pods of a
/// DaemonSet stay on their nodes. Returns the reasons of all that is left out, by UID.
fn add_dependents(
    objects: &[Imported],
    reasons: &mut [Option<&'static str>],
) -> HashMap<String, &'static str> {
    let mut owners = HashMap::new();
    for (imported, reason) in objects.iter().zip(&*reasons) {
        owners.extend(reason.map(|reason| (meta::uid(&imported.object).to_owned(), reason)));
    }
    // Owners come before their dependents in this list.
    for resource in ["controllerrevisions", "endpointslices", "replicasets", "pods"] {
        for (imported, reason) in objects.iter().zip(&mut *reasons) {
            if !imported.is(resource) || reason.is_some() {
                continue;
            }
            let object = &imported.object;
            let owner = meta::controller_of(object).unwrap_or_default();
            let follows = match text(&owner["kind"]) {
                "DaemonSet" => resource != "pods" || text(&object["spec"]["nodeName"]).is_empty(),
                kind => matches!(kind, "Deployment" | "ReplicaSet" | "Service"),
            };
            *reason = lost_controller(object, &owners).filter(|_| follows);
            owners.extend(reason.map(|reason| (meta::uid(object).to_owned(), reason)));
        }
    }
    owners
}
