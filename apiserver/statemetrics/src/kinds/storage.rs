//! Volumes, claims, ConfigMaps and Secrets. Of the last two only metadata and the type are read.

use kontiki_api::meta;
use kontiki_json::Value;

use crate::{
    family::{
        CONDITIONS, CREATED, DELETED, INFO, Kind, OWNER, RESOURCE_VERSION, at, count, custom, each,
        field, info, one_of, text,
    },
    samples::Samples,
};

pub(super) static CONFIG_MAP: Kind =
    Kind::new(("", "configmaps"), "configmap", &[CREATED, INFO, RESOURCE_VERSION]);

#[rustfmt::skip]
pub(super) static PERSISTENT_VOLUME: Kind =
Kind::new(("", "persistentvolumes"), "persistentvolume", &[
    CREATED,
    DELETED,
    field("_capacity_bytes", "spec.capacity.storage"),
    custom("_claim_ref", "1, with the claim that the volume is for.", claim),
    info("_info", &[
        ("storageclass", "spec.storageClassName"),
        ("reclaim_policy", "spec.persistentVolumeReclaimPolicy"),
        ("csi_driver", "spec.csi.driver"),
        ("csi_volume_handle", "spec.csi.volumeHandle"),
        ("host_path", "spec.hostPath.path"),
        ("host_path_type", "spec.hostPath.type"),
        ("local_path", "spec.local.path"),
        ("local_fs", "spec.local.fsType"),
        ("nfs_server", "spec.nfs.server"),
        ("nfs_path", "spec.nfs.path"),
    ]),
    one_of("_status_phase", ("phase", "status.phase"),
        &["Pending", "Available", "Bound", "Released", "Failed"]),
    info("_volume_mode", &[("volumemode", "spec.volumeMode")]),
]);

#[rustfmt::skip]
pub(super) static PERSISTENT_VOLUME_CLAIM: Kind =
Kind::new(("", "persistentvolumeclaims"), "persistentvolumeclaim", &[
    CREATED,
    DELETED,
    each("_access_mode", "spec.accessModes", &[("access_mode", "")]),
    info("_info", &[
        ("storageclass", "spec.storageClassName"),
        ("volumename", "spec.volumeName"),
        ("volumemode", "spec.volumeMode"),
    ]),
    custom("_labels", "1, with the label that turns alerts about the claim off.", exclusion),
    field("_resource_requests_storage_bytes", "spec.resources.requests.storage"),
    CONDITIONS,
    one_of("_status_phase", ("phase", "status.phase"), &["Lost", "Bound", "Pending"]),
]);

#[rustfmt::skip]
pub(super) static SECRET: Kind = Kind::new(("", "secrets"), "secret", &[
    CREATED,
    INFO,
    OWNER,
    RESOURCE_VERSION,
    info("_type", &[("type", "type")]),
]);

#[rustfmt::skip]
pub(super) static STORAGE_CLASS: Kind =
Kind::new(("storage.k8s.io", "storageclasses"), "storageclass", &[
    CREATED,
    info("_info", &[
        ("provisioner", "provisioner"),
        ("reclaim_policy", "reclaimPolicy"),
        ("volume_binding_mode", "volumeBindingMode"),
    ]),
]);

#[rustfmt::skip]
pub(super) static VOLUME_ATTACHMENT: Kind =
Kind::new(("storage.k8s.io", "volumeattachments"), "volumeattachment", &[
    CREATED,
    info("_info", &[("attacher", "spec.attacher"), ("node", "spec.nodeName")]),
    info("_spec_source_persistentvolume", &[("volumename", "spec.source.persistentVolumeName")]),
    count("_status_attached", "status.attached"),
]);

fn claim(volume: &Value, samples: &mut Samples) {
    let claim = at(volume, "spec.claimRef");
    let labels = [("name", text(claim, "name")), ("claim_namespace", text(claim, "namespace"))];
    samples.add_some(&labels, claim.is_object().then_some(1.0));
}

fn exclusion(claim: &Value, samples: &mut Samples) {
    if let Some(value) = meta::label(claim, "excluded-from-alerts") {
        samples.add(&[("label_excluded_from_alerts", value)], 1);
    }
}
