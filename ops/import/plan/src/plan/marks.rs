//! Adds the marks of an import, and removes those that nobody would act on or that Kontiki trusts.

use kontiki_access::authz::bootstrap_policy;
use kontiki_api::{import, meta};
use kontiki_command::object::{items, text};
use kontiki_json::{Value, json};

use crate::{settings::is_among, snapshot::Snapshot};

const OWN_PREFIX: &str = "kontiki.dev/";

/// Whether only k3s removes a finalizer. Rancher's finalizers have the same prefix, and stay.
pub(super) fn is_finalizer_of_k3s(finalizer: &str) -> bool {
    const FINALIZERS: &str = "
        svccontroller.k3s.cattle.io/daemonset wrangler.cattle.io/managed-etcd-controller
        wrangler.cattle.io/node wrangler.cattle.io/on-helm-chart-remove";
    is_among(FINALIZERS, finalizer)
}

pub(super) fn apply(snapshot: &mut Snapshot, is_k3s: bool) {
    let built_in_bindings = bootstrap_policy::cluster_role_bindings();
    for imported in &mut snapshot.objects {
        if is_k3s && meta::finalizers(&imported.object).into_iter().any(is_finalizer_of_k3s) {
            retain_items(&mut imported.object, "finalizers", |name| {
                !is_finalizer_of_k3s(text(name))
            });
        }
        if imported.is("nodes") {
            mark_node(&mut imported.object);
        } else if imported.is("persistentvolumes") {
            mark_volume(&mut imported.object);
        } else if imported.is("clusterrolebindings") {
            add_nodes(&mut imported.object, &built_in_bindings);
        }
    }
}

fn mark_node(node: &mut Value) {
    // Servers trust these annotations for a node's keys and for who may join under its name.
    retain_keys(node, "annotations", |key| !key.starts_with(OWN_PREFIX));
    let mut taints = node["spec"]["taints"].as_array().cloned().unwrap_or_default();
    taints.retain(|taint| !text(&taint["key"]).starts_with(OWN_PREFIX));
    taints.push(json!({"effect": "NoSchedule", "key": import::AWAITING_TAINT}));
    node["spec"]["taints"] = taints.into();
    if let Some(conditions) = node.pointer_mut("/status/conditions").and_then(Value::as_array_mut) {
        conditions.retain(|condition| condition["type"] != "EtcdIsVoter");
    }
}

/// Adds the nodes to a default binding that has them in Kontiki, where a node is also the proxy.
/// Servers only create missing bindings, so they would keep the one of Kubernetes.
fn add_nodes(binding: &mut Value, built_in_bindings: &[Value]) {
    let is_nodes =
        |subject: &&Value| subject["kind"] == "Group" && subject["name"] == "system:nodes";
    let built_in = built_in_bindings.iter().find(|built_in| {
        meta::name(built_in) == meta::name(binding)
            && built_in["roleRef"]["name"] == binding["roleRef"]["name"]
    });
    let nodes = built_in.and_then(|built_in| items(&built_in["subjects"]).iter().find(is_nodes));
    let mut subjects = items(&binding["subjects"]).to_vec();
    if let Some(nodes) = nodes.filter(|_| !subjects.iter().any(|subject| is_nodes(&subject))) {
        subjects.push(nodes.clone());
        binding["subjects"] = subjects.into();
    }
}

fn mark_volume(volume: &mut Value) {
    const POLICY: &str = "persistentVolumeReclaimPolicy";
    if volume["spec"][POLICY] == "Delete" {
        volume["spec"][POLICY] = "Retain".into();
        meta::set_annotation(volume, import::RECLAIM_POLICY, "Delete");
    } else {
        // The end of the move must not turn a volume that is to be kept into one that is deleted.
        retain_keys(volume, "annotations", |key| key != import::RECLAIM_POLICY);
    }
}

/// Filters a list in the metadata, and removes it if it becomes empty.
pub(super) fn retain_items(object: &mut Value, field: &str, keep: impl FnMut(&Value) -> bool) {
    let mut list = object["metadata"][field].as_array().cloned().unwrap_or_default();
    list.retain(keep);
    meta::set(object, field, (!list.is_empty()).then(|| list.into()));
}

/// Filters the labels or annotations, and removes them if none is left.
pub(super) fn retain_keys(object: &mut Value, field: &str, keep: impl Fn(&str) -> bool) {
    let mut map = object["metadata"][field].as_object().cloned().unwrap_or_default();
    map.retain(|key, _| keep(key));
    meta::set(object, field, (!map.is_empty()).then_some(Value::Object(map)));
}
