//! Volume sources of storage systems whose validation differs from that of PersistentVolumes.

use kontiki_api::{field::Errors, names};

use crate::kinds::{field::Field, paths, validation::Validate, volume_source};

pub(super) fn validate_git_repo(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["repository"]);
    let directory = source.child("directory");
    paths::validate_descending_path(errors, &directory.path, directory.text());
}

pub(super) fn validate_iscsi(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["targetPortal", "iqn"]);
    let (name, initiator) = (source.child("iqn"), source.child("initiatorName"));
    if !name.is_empty()
        && let Some(detail) = volume_source::iscsi_name_error(name.text())
    {
        errors.invalid(&name.path, name.text(), detail);
    }
    volume_source::validate_byte(errors, &source.child("lun"), 0);
    if ["chapAuthDiscovery", "chapAuthSession"].iter().any(|field| source.child(field).is_true()) {
        errors.require_fields(source, &["secretRef"]);
    }
    if initiator.is_set()
        && let Some(detail) = volume_source::iscsi_name_error(initiator.text())
    {
        errors.invalid(&source.path.child("initiatorname"), initiator.text(), detail);
    }
}

/// The reference to a Secret may be absent, but must have a name.
fn validate_secret_ref(errors: &mut Errors, source: &Field<'_>) {
    if source.has("secretRef") {
        errors.require_fields(&source.child("secretRef"), &["name"]);
    }
}

pub(super) fn validate_cinder(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["volumeID"]);
    validate_secret_ref(errors, source);
}

pub(super) fn validate_storageos(errors: &mut Errors, source: &Field<'_>) {
    volume_source::validate_storageos_names(errors, source);
    validate_secret_ref(errors, source);
}

pub(super) fn validate_csi(errors: &mut Errors, source: &Field<'_>) {
    volume_source::validate_csi_driver_name(errors, &source.child("driver"));
    let secret = source.child("nodePublishSecretRef");
    if !secret.is_set() {
        return;
    }
    let name = secret.child("name");
    if name.is_empty() {
        errors.required(&name.path, "");
    } else {
        // Upstream names the source in this error, not the reference.
        let messages = names::dns1123_subdomain(name.text());
        errors.invalid_each(&source.path.child("name"), name.text(), messages);
    }
}
