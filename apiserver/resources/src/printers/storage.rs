//! StorageClasses, VolumeAttributesClasses, VolumeAttachments and CSI kinds.

use kontiki_api::{default_class::STORAGE_MARKS, meta};
use kontiki_json::Value;

use super::{Column, Printer, age_of, column, number, text_or};

const fn boolean_column(name: &'static str) -> Column {
    Column { name, kind: "boolean", priority: 0 }
}

fn text(value: &Value) -> Value {
    value.as_str().unwrap_or_default().into()
}

fn boolean(value: &Value, default: bool) -> Value {
    value.as_bool().unwrap_or(default).into()
}

pub(super) const STORAGE_CLASS: Printer = Printer {
    columns: &[
        column("Name"),
        column("Provisioner"),
        column("ReclaimPolicy"),
        column("VolumeBindingMode"),
        column("AllowVolumeExpansion"),
        column("Age"),
    ],
    cells: |class, now| {
        let is_default =
            STORAGE_MARKS.iter().any(|key| meta::annotation(class, key) == Some("true"));
        let name = meta::name(class);
        vec![
            if is_default { format!("{name} (default)") } else { name.to_owned() }.into(),
            text(&class["provisioner"]),
            class["reclaimPolicy"].as_str().unwrap_or("Delete").into(),
            class["volumeBindingMode"].as_str().unwrap_or("Immediate").into(),
            boolean(&class["allowVolumeExpansion"], false),
            age_of(class, now),
        ]
    },
};

pub(super) const VOLUME_ATTRIBUTES_CLASS: Printer = Printer {
    columns: &[column("Name"), column("DriverName"), column("Age")],
    cells: |class, now| {
        vec![meta::name(class).into(), text(&class["driverName"]), age_of(class, now)]
    },
};

pub(super) const VOLUME_ATTACHMENT: Printer = Printer {
    columns: &[
        column("Name"),
        column("Attacher"),
        column("PV"),
        column("Node"),
        boolean_column("Attached"),
        column("Age"),
    ],
    cells: |attachment, now| {
        let spec = &attachment["spec"];
        vec![
            meta::name(attachment).into(),
            text(&spec["attacher"]),
            text(&spec["source"]["persistentVolumeName"]),
            text(&spec["nodeName"]),
            boolean(&attachment["status"]["attached"], false),
            age_of(attachment, now),
        ]
    },
};

pub(super) const CSI_NODE: Printer = Printer {
    columns: &[column("Name"), number("Drivers"), column("Age")],
    cells: |node, now| {
        let drivers = node["spec"]["drivers"].as_array().map_or(0, Vec::len);
        vec![meta::name(node).into(), drivers.into(), age_of(node, now)]
    },
};

pub(super) const CSI_DRIVER: Printer = Printer {
    columns: &[
        column("Name"),
        boolean_column("AttachRequired"),
        boolean_column("PodInfoOnMount"),
        boolean_column("StorageCapacity"),
        column("TokenRequests"),
        boolean_column("RequiresRepublish"),
        column("Modes"),
        column("Age"),
    ],
    cells: |driver, now| {
        let spec = &driver["spec"];
        let words = |field: &str, key: Option<&str>| {
            let items = spec[field].as_array().into_iter().flatten();
            let words: Vec<&str> =
                items.filter_map(|item| key.map_or(item, |key| &item[key]).as_str()).collect();
            words.join(",")
        };
        let audiences = words("tokenRequests", Some("audience"));
        let modes = words("volumeLifecycleModes", None);
        let or = |text: String, none: &str| if text.is_empty() { none.to_owned() } else { text };
        vec![
            meta::name(driver).into(),
            boolean(&spec["attachRequired"], true),
            boolean(&spec["podInfoOnMount"], false),
            boolean(&spec["storageCapacity"], false),
            or(audiences, "<unset>").into(),
            boolean(&spec["requiresRepublish"], false),
            or(modes, "<none>").into(),
            age_of(driver, now),
        ]
    },
};

pub(super) const CSI_STORAGE_CAPACITY: Printer = Printer {
    columns: &[column("Name"), column("StorageClassName"), column("Capacity")],
    cells: |capacity, _| {
        let quantity = text_or(&capacity["capacity"], "<unset>");
        vec![meta::name(capacity).into(), text(&capacity["storageClassName"]), quantity.into()]
    },
};
