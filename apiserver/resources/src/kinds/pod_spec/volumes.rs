//! Volumes of pods.

mod drivers;
mod projected;

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::{
    field::{Error, Errors},
    names,
    quantity::Quantity,
};
use kontiki_json::Value;

use super::{containers, environment};
use crate::kinds::{
    claim_template,
    field::Field,
    paths, persistent_volume_claim,
    validation::{Validate, quantity_text},
    volume_source::{self, SourceValidator},
};

const DOWNWARD_API_FIELDS: &[&str] = &[
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];
const FILE_MODE_RANGE: &str = "must be a number between 0 and 0777 (octal), both inclusive";

/// The volume sources in the order in which upstream validates them.
const SOURCES: &[(&str, SourceValidator)] = &[
    ("emptyDir", validate_empty_dir),
    ("hostPath", volume_source::validate_host_path),
    ("gitRepo", drivers::validate_git_repo),
    ("gcePersistentDisk", volume_source::validate_gce_persistent_disk),
    ("awsElasticBlockStore", volume_source::validate_aws_elastic_block_store),
    ("secret", |errors, source| validate_file_source(errors, source, "secretName")),
    ("nfs", volume_source::validate_nfs),
    ("iscsi", drivers::validate_iscsi),
    ("glusterfs", |errors, source| errors.require_fields(source, &["endpoints", "path"])),
    ("flocker", volume_source::validate_flocker),
    ("persistentVolumeClaim", |errors, source| errors.require_fields(source, &["claimName"])),
    ("rbd", |errors, source| errors.require_fields(source, &["monitors", "image"])),
    ("cinder", drivers::validate_cinder),
    ("cephfs", |errors, source| errors.require_fields(source, &["monitors"])),
    ("quobyte", volume_source::validate_quobyte),
    ("downwardAPI", validate_downward_api),
    ("fc", volume_source::validate_fibre_channel),
    ("flexVolume", volume_source::validate_flex_volume),
    ("configMap", |errors, source| validate_file_source(errors, source, "name")),
    ("azureFile", |errors, source| errors.require_fields(source, &["secretName", "shareName"])),
    ("vsphereVolume", |errors, source| errors.require_fields(source, &["volumePath"])),
    ("photonPersistentDisk", |errors, source| errors.require_fields(source, &["pdID"])),
    ("portworxVolume", |errors, source| errors.require_fields(source, &["volumeID"])),
    ("azureDisk", volume_source::validate_azure_disk),
    ("storageos", drivers::validate_storageos),
    ("projected", projected::validate),
    ("scaleIO", |errors, source| {
        errors.require_fields(source, &["gateway", "system", "volumeName"])
    }),
    ("csi", drivers::validate_csi),
    ("ephemeral", validate_ephemeral),
    ("image", |errors, source| {
        containers::validate_pull_policy(errors, &source.child("pullPolicy"))
    }),
];

/// Validates all volumes and returns the valid ones by name.
pub(super) fn validate<'a>(
    errors: &mut Errors,
    volumes: &Field<'a>,
    pod: Option<&Field<'_>>,
) -> BTreeMap<&'a str, &'a Value> {
    let pod_name = pod.map_or("", |metadata| metadata.child("name").text());
    let ephemeral_claims: BTreeSet<String> = volumes
        .items()
        .filter(|volume| !pod_name.is_empty() && volume.has("ephemeral"))
        .map(|volume| format!("{pod_name}-{}", volume.child("name").text()))
        .collect();
    let mut valid = BTreeMap::new();
    for volume in volumes.items() {
        let name = volume.child("name");
        let errors_before = errors.iter().len();
        validate_source(errors, &volume, pod.is_some());
        if volume.has("ephemeral") && !pod_name.is_empty() && !name.is_empty() {
            let claim = format!("{pod_name}-{}", name.text());
            for message in names::dns1123_subdomain(&claim) {
                let detail = format!("PVC name {claim:?}: {message}");
                errors.invalid(&name.path, name.text(), &detail);
            }
        }
        errors.validate_required_format(&name, names::dns1123_label);
        if valid.contains_key(name.text()) {
            errors.push(Error::duplicate(&name.path, name.text()));
        }
        if errors.iter().len() == errors_before {
            valid.insert(name.text(), volume.value);
        }
        let claim = volume.child("persistentVolumeClaim").child("claimName");
        if ephemeral_claims.contains(claim.text()) {
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            errors.invalid(&claim.path, claim.text(), detail);
        }
    }
    valid
}

fn validate_source(errors: &mut Errors, volume: &Field<'_>, is_pod: bool) {
    let mut found = false;
    for (field, validate) in SOURCES {
        let source = volume.child(field);
        if !source.is_set() {
            continue;
        }
        if found {
            // The names in upstream's message.
            let field = match *field {
                "cephfs" => "cephFS",
                "downwardAPI" => "downwarAPI",
                field => field,
            };
            let detail = "may not specify more than 1 volume type";
            errors.forbidden(&volume.path.child(field), detail);
        } else {
            if *field == "image" && is_pod {
                errors.require_fields(&source, &["reference"]);
            }
            validate(errors, &source);
        }
        found = true;
        if *field == "iscsi" {
            let name = volume.child("name");
            let error = volume_source::iscsi_portal_error(name.text(), &source);
            error.iter().for_each(|detail| errors.invalid(&name.path, name.text(), detail));
        }
    }
    if !found {
        errors.required(&volume.path, "must specify a volume type");
    }
}

fn validate_empty_dir(errors: &mut Errors, source: &Field<'_>) {
    let limit = source.child("sizeLimit");
    if Quantity::parse(&quantity_text(limit.value)).is_ok_and(|limit| limit.is_negative()) {
        let detail = "SizeLimit field must be a valid resource quantity";
        errors.forbidden(&limit.path, detail);
    }
}

/// Validates a `secret` or `configMap` source.
fn validate_file_source(errors: &mut Errors, source: &Field<'_>, name: &str) {
    errors.require_fields(source, &[name]);
    validate_file_mode(errors, &source.child("defaultMode"));
    source.child("items").items().for_each(|item| validate_key_to_path(errors, &item));
}

fn validate_key_to_path(errors: &mut Errors, item: &Field<'_>) {
    let path = item.child("path");
    errors.require_fields(item, &["key", "path"]);
    paths::validate_nonreserved_path(errors, &path.path, path.text());
    validate_file_mode(errors, &item.child("mode"));
}

fn validate_file_mode(errors: &mut Errors, mode: &Field<'_>) {
    if let Some(bits) = mode.number().filter(|bits| !(0..=0o777).contains(bits)) {
        errors.invalid(&mode.path, bits, FILE_MODE_RANGE);
    }
}

fn validate_downward_api(errors: &mut Errors, source: &Field<'_>) {
    validate_file_mode(errors, &source.child("defaultMode"));
    source
        .child("items")
        .items()
        .for_each(|file| validate_downward_api_file(errors, source, &file));
}

/// Validates a file of the downward API. Upstream's errors name the source, not the file.
fn validate_downward_api_file(errors: &mut Errors, source: &Field<'_>, file: &Field<'_>) {
    let child =
        |field: &str| Field { path: source.path.child(field), value: file.child(field).value };
    let (path, field, resource) = (child("path"), child("fieldRef"), child("resourceFieldRef"));
    if path.is_empty() {
        errors.required(&path.path, "");
    }
    paths::validate_nonreserved_path(errors, &path.path, path.text());
    if field.is_set() {
        environment::validate_field_ref(errors, &field, DOWNWARD_API_FIELDS);
        if resource.is_set() {
            let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
            errors.invalid(&source.path, "resource", detail);
        }
    } else if resource.is_set() {
        environment::validate_resource_field_ref(errors, &resource, true);
    } else {
        errors.required(&source.path, "one of fieldRef and resourceFieldRef is required");
    }
    validate_file_mode(errors, &child("mode"));
}

fn validate_ephemeral(errors: &mut Errors, source: &Field<'_>) {
    let template = source.child("volumeClaimTemplate");
    if !template.is_set() {
        return errors.required(&template.path, "");
    }
    claim_template::validate_metadata(errors, &template.child("metadata"));
    persistent_volume_claim::validate_spec(errors, &template.child("spec"));
}
