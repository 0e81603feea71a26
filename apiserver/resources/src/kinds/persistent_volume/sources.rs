//! The volume source of a PersistentVolume, of which there is exactly one.

use kontiki_api::{field::Errors, names};

use crate::kinds::{
    field::Field,
    paths,
    validation::Validate,
    volume_source::{self, SourceValidator},
};

/// The sources in the order in which upstream validates them.
const SOURCES: &[(&str, SourceValidator)] = &[
    ("hostPath", volume_source::validate_host_path),
    ("gcePersistentDisk", volume_source::validate_gce_persistent_disk),
    ("awsElasticBlockStore", volume_source::validate_aws_elastic_block_store),
    ("glusterfs", validate_glusterfs),
    ("flocker", volume_source::validate_flocker),
    ("nfs", volume_source::validate_nfs),
    ("rbd", |errors, source| errors.require_fields(source, &["monitors", "image"])),
    ("quobyte", volume_source::validate_quobyte),
    ("cephfs", |errors, source| errors.require_fields(source, &["monitors"])),
    ("iscsi", validate_iscsi),
    ("cinder", |errors, source| {
        errors.require_fields(source, &["volumeID"]);
        validate_secret_ref(errors, &source.child("secretRef"));
    }),
    ("fc", volume_source::validate_fibre_channel),
    ("flexVolume", volume_source::validate_flex_volume),
    ("azureFile", validate_azure_file),
    ("vsphereVolume", |errors, source| errors.require_fields(source, &["volumePath"])),
    ("photonPersistentDisk", |errors, source| errors.require_fields(source, &["pdID"])),
    ("portworxVolume", |errors, source| errors.require_fields(source, &["volumeID"])),
    ("azureDisk", volume_source::validate_azure_disk),
    ("scaleIO", |errors, source| {
        errors.require_fields(source, &["gateway", "system", "volumeName"]);
    }),
    ("local", |errors, source| {
        errors.require_fields(source, &["path"]);
        let path = source.child("path");
        paths::validate_no_backsteps(errors, &path.path, path.text());
    }),
    ("storageos", |errors, source| {
        volume_source::validate_storageos_names(errors, source);
        validate_secret_ref(errors, &source.child("secretRef"));
    }),
    ("csi", validate_csi),
];

/// The sources that are set.
pub(super) fn set_sources<'a>(spec: &Field<'a>) -> impl Iterator<Item = Field<'a>> + use<'a> {
    let spec = spec.clone();
    SOURCES.iter().map(move |(field, _)| spec.child(field)).filter(Field::is_set)
}

/// Validates the source in a spec.
pub(super) fn validate(errors: &mut Errors, spec: &Field<'_>) {
    let mut found = false;
    for (name, validate_source) in SOURCES {
        let source = spec.child(name);
        if !source.is_set() {
            continue;
        }
        // Upstream accepts a second source if it is a flexVolume.
        if found && *name != "flexVolume" {
            // The name in upstream's message.
            let name = if *name == "cephfs" { "cephFS" } else { name };
            let detail = "may not specify more than 1 volume type";
            errors.forbidden(&spec.path.child(name), detail);
            continue;
        }
        found = true;
        validate_source(errors, &source);
        if *name == "local" && !spec.has("nodeAffinity") {
            let detail = "Local volume requires node affinity";
            errors.required(&spec.child("nodeAffinity").path, detail);
        }
    }
    if !found {
        errors.required(&spec.path, "must specify a volume type");
    }
}

/// Checks the length of a volume's name together with its iSCSI portal.
pub(super) fn validate_iscsi_portal(errors: &mut Errors, volume: &str, spec: &Field<'_>) {
    let source = spec.child("iscsi");
    if let Some(detail) = volume_source::iscsi_portal_error(volume, &source) {
        let portal = source.child("targetPortal").text();
        errors.invalid(&source.path.child("targetportal"), portal, detail);
    }
}

fn validate_glusterfs(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["endpoints", "path"]);
    let namespace = source.child("endpointsNamespace");
    if namespace.is_set() && namespace.is_empty() {
        let detail = "if the endpointnamespace is set, it must be a valid namespace name";
        errors.invalid(&namespace.path, "", detail);
    } else {
        errors.validate_format_if_set(&namespace, names::dns1123_label);
    }
}

fn validate_iscsi(errors: &mut Errors, source: &Field<'_>) {
    // Upstream has one message for all malformed names here.
    let is_malformed = |name: &str| volume_source::iscsi_name_error(name).is_some();
    errors.require_fields(source, &["targetPortal", "iqn"]);
    let [name, initiator, secret] =
        ["iqn", "initiatorName", "secretRef"].map(|field| source.child(field));
    if !name.is_empty() && is_malformed(name.text()) {
        errors.invalid(&name.path, name.text(), "must be valid format");
    }
    volume_source::validate_byte(errors, &source.child("lun"), 0);
    if secret.is_set() {
        errors.require_fields(&secret, &["name"]);
    } else if source.child("chapAuthDiscovery").is_true()
        || source.child("chapAuthSession").is_true()
    {
        errors.required(&secret.path, "");
    }
    if initiator.is_set() && is_malformed(initiator.text()) {
        let path = source.path.child("initiatorname");
        errors.invalid(&path, initiator.text(), "must be valid format");
    }
}

/// A reference to a Secret in any namespace.
fn validate_secret_ref(errors: &mut Errors, secret: &Field<'_>) {
    if secret.is_set() {
        errors.require_fields(secret, &["name", "namespace"]);
    }
}

fn validate_azure_file(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["secretName", "shareName"]);
    let namespace = source.child("secretNamespace");
    if namespace.is_set() && namespace.is_empty() {
        errors.required(&namespace.path, "");
    }
}

fn validate_csi(errors: &mut Errors, source: &Field<'_>) {
    volume_source::validate_csi_driver_name(errors, &source.child("driver"));
    errors.require_fields(source, &["volumeHandle"]);
    for field in [
        "controllerPublishSecretRef",
        "controllerExpandSecretRef",
        "nodePublishSecretRef",
        "nodeExpandSecretRef",
    ] {
        let secret = source.child(field);
        if secret.is_set() {
            errors.validate_required_format(&secret.child("name"), names::dns1123_subdomain);
            errors.validate_required_format(&secret.child("namespace"), names::dns1123_label);
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    fn check(spec: &Value, expected: &str) {
        let mut errors = Errors::new();
        let object = json!({"spec": spec});
        validate(&mut errors, &Field::root(&object).child("spec"));
        let found = if errors.is_empty() { String::new() } else { errors.aggregate() };
        assert_eq!(found, expected, "{spec}");
    }

    #[test]
    fn a_volume_has_exactly_one_complete_source() {
        check(&json!({}), "spec: Required value: must specify a volume type");
        check(
            &json!({"csi": {}, "hostPath": {"path": "/x"}}),
            "spec.csi: Forbidden: may not specify more than 1 volume type",
        );
        check(&json!({"flexVolume": {"driver": "x"}, "hostPath": {"path": "/x"}}), "");
        check(&json!({"gcePersistentDisk": {}}), "spec.persistentDisk.pdName: Required value");
        check(
            &json!({"nfs": {"server": "a", "path": "b"}}),
            "spec.nfs.path: Invalid value: \"b\": must be an absolute path",
        );
        check(
            &json!({"csi": {"driver": "a", "volumeHandle": "b", "nodePublishSecretRef": {"name": "c"}}}),
            "spec.csi.nodePublishSecretRef.namespace: Required value",
        );
        check(
            &json!({"local": {"path": "/x"}}),
            "spec.nodeAffinity: Required value: Local volume requires node affinity",
        );
    }
}
