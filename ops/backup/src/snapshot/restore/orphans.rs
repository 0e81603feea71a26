//! The local volumes of a server that its restored store does not know, and how they come back.

use std::{fs, path::Path};

use anyhow::Result;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kontiki_api::{
    Object,
    local_volumes::{
        DIRECTORY_ANNOTATION, FINALIZER, PROVISIONED_BY, PROVISIONER, READY, READY_ANNOTATION,
        STORAGE_CLASS,
    },
    quantity::Quantity,
};
use kontiki_apiserver::storage::envelope;
use kontiki_command::render::yaml;
use kontiki_json::{Value, json};
use kontiki_raft::backup::value_in;
use kontiki_volumes::objects::place;

const OTHER_NODES: &str = "On other nodes, volumes that are newer than the backup keep their images \
    too. To use one, move it over the image of a new claim while no pod uses that.";

/// Returns the text that names each image without a volume in the store `restored`. Call this while
/// the data directory has its former store, which may know their claims.
pub(super) fn advice(data_dir: &Path, node_name: &str, restored: &Path) -> Result<String> {
    let directory = std::path::absolute(data_dir.join("kubelet/local-volumes"))?;
    let node = Node::from_value(json!({"metadata": {
        "name": node_name,
        "annotations": {DIRECTORY_ANNOTATION: directory.display().to_string()},
    }}))?;
    let mut manifests = Vec::new();
    for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
        let file = entry.file_name();
        let Some(name) = file.to_str().and_then(|file| file.strip_suffix(".img")) else { continue };
        let key = format!("/registry/persistentvolumes/{name}");
        if value_in(restored, &key)?.is_none() {
            // The former store may be damaged.
            let former = object_in(&data_dir.join("store"), &key).unwrap_or_default();
            let volume = retained(name, entry.metadata()?.len(), &node, &former)?;
            manifests.push(format!("--- # {}\n{}", entry.path().display(), yaml(&volume)?));
        }
    }
    if manifests.is_empty() {
        return Ok(OTHER_NODES.to_owned());
    }
    manifests.sort();
    Ok(format!(
        "The backup has no volumes for the following images. To get them back, run this after the \
         start, and before you create their claims again. Replace any NAMESPACE and CLAIM first.\n\n\
         kontiki apply -f - <<'END'\n{}END\n\n{OTHER_NODES}",
        manifests.concat()
    ))
}

fn object_in(store: &Path, key: &str) -> Option<Value> {
    let stored = value_in(store, key).ok()??;
    Value::parse(&envelope::open(&stored).ok()?.json).ok()
}

/// Returns a volume for an existing image. It is always reserved, or any new claim could take it.
fn retained(name: &str, bytes: u64, node: &Node, former: &Value) -> Result<Value> {
    let known =
        |field: &Value, default: Value| if field.is_null() { default } else { field.clone() };
    let spec = &former["spec"];
    let mut volume = PersistentVolume::from_value(json!({
        "metadata": {
            "name": name,
            "annotations": {PROVISIONED_BY: PROVISIONER, READY_ANNOTATION: READY},
            "finalizers": [FINALIZER],
        },
        "spec": {
            "accessModes": known(&spec["accessModes"], json!(["ReadWriteOnce"])),
            "capacity": {"storage": Quantity::from_bytes(i64::try_from(bytes)?).to_string()},
            "claimRef": {
                "namespace": known(&spec["claimRef"]["namespace"], "NAMESPACE".into()),
                "name": known(&spec["claimRef"]["name"], "CLAIM".into()),
            },
            "persistentVolumeReclaimPolicy": "Retain",
            "storageClassName": known(&spec["storageClassName"], STORAGE_CLASS.into()),
            "volumeMode": known(&spec["volumeMode"], "Filesystem".into()),
        },
    }))?;
    place(&mut volume, node)?;
    Ok(volume.to_value())
}
