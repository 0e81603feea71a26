//! Claims, volumes and their classes as lines of a cache description.
//!
//! ```text
//! claim data    class=s size=1Gi modes=RWO volume=v phase=Pending capacity=1Gi selected=n1 bound
//! volume v      class=s size=1Gi modes=RWO,ROX claim=data policy=Delete by=PROVISIONER csi=DRIVER
//! class s       provisioner=example.com/s late default
//! attachment a  volume=v node=n1 driver=DRIVER attached
//! ```
//!
//! `reserved=data` instead of `claim=data` reserves a volume by the claim's name alone.

use kontiki_json::{Value, json};

use super::parse::Attributes;

const LONG_MODES: [(&str, &str); 4] = [
    ("ROX", "ReadOnlyMany"),
    ("RWO", "ReadWriteOnce"),
    ("RWOP", "ReadWriteOncePod"),
    ("RWX", "ReadWriteMany"),
];

fn modes(attributes: &Attributes<'_>) -> Value {
    let short = attributes.text("modes").unwrap_or("RWO").split(',');
    let long = short.map(|mode| {
        let found = LONG_MODES.iter().find(|(short, _)| *short == mode);
        found.unwrap_or_else(|| panic!("unknown access mode {mode}")).1
    });
    json!(long.collect::<Vec<_>>())
}

/// Sets a field if its attribute is given.
fn set(attributes: &Attributes<'_>, name: &str, field: &mut Value) {
    if let Some(text) = attributes.text(name) {
        *field = json!(text);
    }
}

pub(super) fn claim(attributes: &Attributes<'_>) -> Value {
    let size = attributes.text("size").unwrap_or("1Gi");
    let mut object = json!({
        "metadata": {"annotations": {}},
        "spec": {"accessModes": modes(attributes), "resources": {"requests": {"storage": size}}},
        "status": {"phase": attributes.text("phase").unwrap_or("Pending")},
    });
    for (name, field) in
        [("class", "storageClassName"), ("volume", "volumeName"), ("mode", "volumeMode")]
    {
        if attributes.flag(name) {
            set(attributes, name, &mut object["spec"][field]);
        }
    }
    if attributes.flag("capacity") {
        set(attributes, "capacity", &mut object["status"]["capacity"]["storage"]);
    }
    let annotations = &mut object["metadata"]["annotations"];
    if attributes.flag("selected") {
        set(attributes, "selected", &mut annotations["volume.kubernetes.io/selected-node"]);
    }
    if attributes.flag("bound") {
        annotations["pv.kubernetes.io/bind-completed"] = json!("yes");
    }
    object
}

pub(super) fn volume(attributes: &Attributes<'_>) -> Value {
    let mut object = json!({
        "metadata": {"annotations": {}},
        "spec": {
            "accessModes": modes(attributes),
            "capacity": {"storage": attributes.text("size").unwrap_or("1Gi")},
            "persistentVolumeReclaimPolicy": attributes.text("policy").unwrap_or("Retain"),
            "storageClassName": attributes.text("class").unwrap_or_default(),
        },
        "status": {"phase": attributes.text("phase").unwrap_or("Available")},
    });
    if attributes.flag("mode") {
        set(attributes, "mode", &mut object["spec"]["volumeMode"]);
    }
    let reference = |name: &str| {
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": "default",
            "name": name})
    };
    if let Some(name) = attributes.text("reserved") {
        object["spec"]["claimRef"] = reference(name);
    }
    if let Some(name) = attributes.text("claim") {
        object["spec"]["claimRef"] = reference(name);
        object["spec"]["claimRef"]["uid"] = json!(format!("PersistentVolumeClaim/{name}"));
    }
    if let Some(driver) = attributes.text("csi") {
        object["spec"]["csi"] = json!({"driver": driver, "volumeHandle": "h"});
    }
    let annotations = &mut object["metadata"]["annotations"];
    if attributes.flag("by") {
        set(attributes, "by", &mut annotations["pv.kubernetes.io/provisioned-by"]);
    }
    if attributes.flag("bycontroller") {
        annotations["pv.kubernetes.io/bound-by-controller"] = json!("yes");
    }
    object
}

pub(super) fn class(attributes: &Attributes<'_>) -> Value {
    let mode = if attributes.flag("late") { "WaitForFirstConsumer" } else { "Immediate" };
    let is_default = attributes.flag("default").to_string();
    json!({
        "metadata": {"annotations": {"storageclass.kubernetes.io/is-default-class": is_default}},
        "provisioner": attributes.text("provisioner").unwrap_or("example.com/s"),
        "reclaimPolicy": "Delete", "volumeBindingMode": mode,
    })
}

pub(super) fn attachment(attributes: &Attributes<'_>) -> Value {
    let volume = attributes.text("volume").expect("a volume");
    json!({
        "spec": {
            "attacher": attributes.text("driver").unwrap_or("d"),
            "nodeName": attributes.text("node").expect("a node"),
            "source": {"persistentVolumeName": volume},
        },
        "status": {"attached": attributes.flag("attached")},
    })
}
