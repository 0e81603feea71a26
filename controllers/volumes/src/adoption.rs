//! Turns the PersistentVolume of a node's folder into a local volume, and back. Pure.
//!
//! Each direction is one write. In between, the volume's source keeps new pods waiting.

pub(crate) mod checks;

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Node, PersistentVolume, Pod};
use kontiki_api::{
    Object, PodReferences,
    local_volumes::{FINALIZER, NODE_LABEL, PROVISIONED_BY, PROVISIONER, READY, READY_ANNOTATION},
};
use kontiki_transfer::state::{ADOPTED_FROM, Folder, MOVE, PROGRESS, SOURCE, Source};
use serde::{Deserialize, Serialize};

use crate::{
    moves::pods,
    objects::{self, stored},
};

/// The finalizer of external provisioners, which they remove only from their own volumes.
const FOREIGN_FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

/// How long a node may be unreachable, or wait for pods that nobody evicts.
const SILENCE_MAX: Duration = Duration::from_secs(300);

/// The annotation [`ADOPTED_FROM`], of which a node reads only the folder.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Adoption {
    #[serde(flatten)]
    pub folder: Folder,
    /// It tells attempts apart, since a restored store repeats resource versions.
    #[serde(default)]
    pub began: Timestamp,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_empty: bool,
    /// The size of the files as the node has last reported it, once the copy is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied_bytes: Option<u64>,
}

/// Returns how long the node may copy nothing before the adoption is given up. `pods` are those
/// of the claim's namespace, and get their time to stop.
pub(crate) fn silence_max(claim: &str, pods: &[Pod]) -> Duration {
    let is_user =
        |pod: &&Pod| PodReferences::for_volumes(pod).persistent_volume_claims.contains(claim);
    SILENCE_MAX + pods.iter().filter(is_user).map(pods::grace_period).max().unwrap_or_default()
}

/// Returns whether a volume still waits for the data of its former folder.
pub(crate) fn is_under_way(volume: &PersistentVolume) -> bool {
    matches!(stored(volume, SOURCE), Some(Source::Folder(_)))
}

/// Returns the volume as a local one that waits for the data of its folder.
pub(crate) fn adopted(
    volume: &PersistentVolume,
    nodes: &[Node],
    may_be_empty: bool,
    began: Timestamp,
) -> Result<PersistentVolume> {
    let spec = volume.spec.clone().unwrap_or_default();
    ensure!(!volume.is_deleting(), "it is being deleted");
    ensure!(objects::volume_mode(volume) == "Filesystem", "it is a block device");
    // Nodes tell their images from other programs' files by this form.
    let uid = volume.name().strip_prefix("pvc-").filter(|uid| !uid.is_empty());
    ensure!(
        uid.is_some_and(|uid| uid.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')),
        "its name is not of the form pvc-UID; copy its files into a new claim of the class local"
    );
    let (path, host_path_type) = match (spec.local, spec.host_path) {
        (Some(local), _) => (local.path, None),
        (None, Some(host)) => (host.path, Some(host.type_.unwrap_or_default())),
        (None, None) => bail!("it is neither a `local` nor a `hostPath` volume"),
    };
    let required = spec.node_affinity.and_then(|affinity| affinity.required);
    let required = required.context("it has no node affinity, so any node may have its data")?;
    let selected =
        Vec::from_iter(nodes.iter().filter(|node| objects::selects(Some(&required), node)));
    let [node] = selected[..] else {
        bail!("its node affinity selects {} nodes, and has to select one", selected.len());
    };
    objects::check_ready(node)?;
    let provisioner = volume.annotation(PROVISIONED_BY).map(str::to_owned);
    let folder = Folder { node: node.name().to_owned(), path, host_path_type, provisioner };
    let adoption = Adoption { folder, began, may_be_empty, copied_bytes: None };
    let attempt = volume.metadata.resource_version.as_deref().unwrap_or_default().parse()?;

    let mut adopted = volume.clone();
    adopted.spec.get_or_insert_default().host_path = None;
    objects::place(&mut adopted, node)?;
    let annotations = adopted.metadata.annotations.get_or_insert_default();
    annotations.remove(PROGRESS);
    for (key, value) in [
        (ADOPTED_FROM, serde_json::to_string(&adoption)?),
        (PROVISIONED_BY, PROVISIONER.to_owned()),
        // No kubelet makes an empty image for a volume that counts as made.
        (READY_ANNOTATION, READY.to_owned()),
        (SOURCE, serde_json::to_string(&Source::Folder(attempt))?),
    ] {
        annotations.insert(key.to_owned(), value);
    }
    let finalizers = adopted.metadata.finalizers.get_or_insert_default();
    finalizers.retain(|finalizer| finalizer != FOREIGN_FINALIZER);
    finalizers.push(FINALIZER.to_owned());
    Ok(adopted)
}

/// Returns the volume as a folder again, or `None` unless its adoption is under way.
pub fn given_back(volume: &PersistentVolume) -> Option<PersistentVolume> {
    let folder: Folder = stored(volume, ADOPTED_FROM).filter(|_| is_under_way(volume))?;
    let mut volume = volume.clone();
    let spec = volume.spec.as_mut()?;
    match folder.host_path_type {
        Some(kind) => {
            spec.local = None;
            spec.host_path = Some(HostPathVolumeSource { path: folder.path, type_: Some(kind) });
        }
        None => spec.local.get_or_insert_default().path = folder.path,
    }
    let metadata = &mut volume.metadata;
    metadata.labels.get_or_insert_default().remove(NODE_LABEL);
    metadata.finalizers.get_or_insert_default().retain(|finalizer| finalizer != FINALIZER);
    let annotations = metadata.annotations.get_or_insert_default();
    for key in [ADOPTED_FROM, MOVE, PROGRESS, PROVISIONED_BY, READY_ANNOTATION, SOURCE] {
        annotations.remove(key);
    }
    annotations.extend(folder.provisioner.map(|name| (PROVISIONED_BY.to_owned(), name)));
    Some(volume)
}

#[cfg(test)]
mod tests {
    use kontiki_api::local_volumes::DIRECTORY_ANNOTATION;
    use kontiki_json::{Value, json};

    use super::*;

    fn nodes() -> [Node; 2] {
        [("n1", "Unknown"), ("n2", "True")].map(|(name, ready)| {
            let metadata = json!({
                "name": name,
                "labels": {"kubernetes.io/hostname": name},
                "annotations": {DIRECTORY_ANNOTATION: "/data"},
            });
            let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
            Node::from_value(json!({"metadata": metadata, "status": status})).unwrap()
        })
    }

    fn volume(mut spec: Value, nodes: &[&str]) -> PersistentVolume {
        let expression =
            json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes});
        spec["nodeAffinity"] =
            json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [expression]}]}});
        let metadata = json!({
            "name": "pvc-1", "resourceVersion": "7", "labels": {"app": "db"},
            "annotations": {PROVISIONED_BY: "rancher.io/local-path"},
            "finalizers": ["kubernetes.io/pv-protection"],
        });
        PersistentVolume::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
    }

    #[test]
    fn a_folder_is_given_back_only_until_its_data_has_arrived() {
        for spec in [
            json!({"local": {"path": "/old"}}),
            json!({"hostPath": {"path": "/old", "type": "DirectoryOrCreate"}}),
        ] {
            let before = volume(spec, &["n2"]);
            let mut after = adopted(&before, &nodes(), true, Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(objects::node_of(&after), Some("n2"));
            assert_eq!(after.annotation(SOURCE), Some(r#"{"folder":7}"#));
            assert_eq!(after.to_value()["spec"]["local"]["path"], "/data/pvc-1");
            assert_eq!(given_back(&after), Some(before));
            after.metadata.annotations.as_mut().unwrap().remove(SOURCE);
            assert_eq!(given_back(&after), None);
        }
    }

    #[test]
    fn only_a_folder_of_one_ready_node_is_adopted() {
        let local = json!({"local": {"path": "/old"}});
        for (spec, selected, expected) in [
            (local.clone(), &["n1", "n2"][..], "selects 2 nodes"),
            (local.clone(), &["n1"], "node n1 is not ready"),
            (local, &["n3"], "selects 0 nodes"),
            (json!({"local": {"path": "/dev/sdb"}, "volumeMode": "Block"}), &["n1"], "block"),
            (json!({"nfs": {"server": "a", "path": "/b"}}), &["n1"], "neither"),
        ] {
            let error = adopted(&volume(spec, selected), &nodes(), false, Timestamp::UNIX_EPOCH)
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_volume_with_a_name_of_its_own_is_refused() {
        let mut named = volume(json!({"local": {"path": "/old"}}), &["n2"]);
        named.metadata.name = Some("pvc-static".to_owned());
        let error = adopted(&named, &nodes(), false, Timestamp::UNIX_EPOCH).unwrap_err();
        assert!(error.to_string().contains("pvc-UID"), "{error}");
    }
}
