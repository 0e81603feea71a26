//! Volume sources that pods and PersistentVolumes have in common.

use kontiki_api::{
    field::{Error, Errors, Path},
    names,
};
use kontiki_json::Value;

use super::{field::Field, paths, validation::Validate, value};

const HOST_PATH_TYPES: &[&str] = &[
    "",
    "BlockDevice",
    "CharDevice",
    "Directory",
    "DirectoryOrCreate",
    "File",
    "FileOrCreate",
    "Socket",
];
const CSI_DRIVER_NAME_BYTES_MAX: usize = 63;
const QUOBYTE_TENANT_BYTES_MAX: usize = 64;
const QUOBYTE_REGISTRY: &str = "must be a host:port pair or multiple pairs separated by commas";
/// The limit for `VOLUME:TARGET_PORTAL` if an iSCSI source has an `initiatorName`.
const ISCSI_PORTAL_BYTES_MAX: usize = 64;
const ISCSI_PORTAL: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 \
                            characters if iscsi.initiatorName is specified.";

pub(super) type SourceValidator = fn(&mut Errors, &Field<'_>);

/// Default strings by source and field.
const DEFAULTS: &[(&str, &str, &str)] = &[
    ("iscsi", "iscsiInterface", "default"),
    ("rbd", "pool", "rbd"),
    ("rbd", "user", "admin"),
    ("rbd", "keyring", "/etc/ceph/keyring"),
    ("scaleIO", "storageMode", "ThinProvisioned"),
    ("scaleIO", "fsType", "xfs"),
];

/// Sets the defaults of the sources in a volume.
pub(super) fn set_defaults(volume: &mut Value) {
    for (source, field, default) in DEFAULTS {
        if let Some(source) = value::child_mut(volume, source) {
            value::set_default(source, field, *default);
        }
    }
    if let Some(path) = value::child_mut(volume, "hostPath") {
        value::set_default_if_absent(path, "type", "");
    }
    if let Some(disk) = value::child_mut(volume, "azureDisk") {
        for (field, to) in [("cachingMode", "ReadWrite"), ("fsType", "ext4"), ("kind", "Shared")] {
            value::set_default_if_absent(disk, field, to);
        }
        value::set_default_if_absent(disk, "readOnly", false);
    }
}

/// Validates that a disk's partition or LUN is in `0..=255`. `min_in_message` exists because
/// upstream's message states a different minimum for partitions.
pub(super) fn validate_byte(errors: &mut Errors, field: &Field<'_>, min_in_message: i64) {
    if let Some(number) = field.number().filter(|number| !(0..=255).contains(number)) {
        errors.invalid(&field.path, number, &names::out_of_range(min_in_message, 255));
    }
}

pub(super) fn validate_host_path(errors: &mut Errors, source: &Field<'_>) {
    let path = source.child("path");
    if path.is_empty() {
        return errors.required(&path.path, "");
    }
    paths::validate_no_backsteps(errors, &path.path, path.text());
    errors.validate_enum(&source.child("type"), HOST_PATH_TYPES);
}

/// As upstream, errors name `persistentDisk`, not `gcePersistentDisk`.
pub(super) fn validate_gce_persistent_disk(errors: &mut Errors, source: &Field<'_>) {
    let path = source.path.as_str().replace("gcePersistentDisk", "persistentDisk");
    let source = Field { path: Path::new(&path), value: source.value };
    errors.require_fields(&source, &["pdName"]);
    validate_byte(errors, &source.child("partition"), 1);
}

pub(super) fn validate_aws_elastic_block_store(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["volumeID"]);
    validate_byte(errors, &source.child("partition"), 1);
}

pub(super) fn validate_nfs(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["server", "path"]);
    let path = source.child("path");
    if !path.text().starts_with('/') {
        errors.invalid(&path.path, path.text(), "must be an absolute path");
    }
}

/// The error about a volume's name and portal together, if they are too long.
pub(super) fn iscsi_portal_error(volume: &str, source: &Field<'_>) -> Option<&'static str> {
    let portal = source.child("targetPortal").text();
    let is_too_long = volume.len() + 1 + portal.len() > ISCSI_PORTAL_BYTES_MAX;
    (source.has("initiatorName") && is_too_long).then_some(ISCSI_PORTAL)
}

/// Checks names such as `iqn.2001-04.com.example:storage`, `eui.` with 16 digits and `naa.` with 32.
pub(super) fn iscsi_name_error(name: &str) -> Option<&'static str> {
    let digits = |text: &str, count| {
        text.len() == count && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let is_valid = match name.split_at_checked(3) {
        Some(("iqn", rest)) => is_dated_domain(rest),
        Some(("eui", rest)) => rest.get(1..).is_some_and(|rest| digits(rest, 16)),
        Some(("naa", rest)) => rest.get(1..).is_some_and(|rest| digits(rest, 32)),
        _ => return Some("must be valid format starting with iqn, eui, or naa"),
    };
    (!is_valid).then_some("must be valid format")
}

/// `.YYYY-MM.DOMAIN:REST`
fn is_dated_domain(text: &str) -> bool {
    let Some((dated, rest)) = text.split_once(':') else { return false };
    let dated = dated.strip_prefix('.').and_then(|dated| dated.split_once('.'));
    let Some((date, domain)) = dated else { return false };
    let number =
        |text: &str, count| text.len() == count && text.bytes().all(|c| c.is_ascii_digit());
    date.split_once('-').is_some_and(|(year, month)| number(year, 4) && number(month, 2))
        && !domain.is_empty()
        && domain.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'.'))
        && !rest.is_empty()
        && !rest.contains(|c: char| c.is_ascii_whitespace() || ",;*&$|".contains(c))
}

pub(super) fn validate_flocker(errors: &mut Errors, source: &Field<'_>) {
    let (name, uuid) = (source.child("datasetName"), source.child("datasetUUID"));
    if name.is_empty() && uuid.is_empty() {
        errors.required(&source.path, "one of datasetName and datasetUUID is required");
    }
    if !name.is_empty() && !uuid.is_empty() {
        let detail = "datasetName and datasetUUID can not be specified simultaneously";
        errors.invalid(&source.path, "resource", detail);
    }
    if name.text().contains('/') {
        errors.invalid(&name.path, name.text(), "must not contain '/'");
    }
}

pub(super) fn validate_quobyte(errors: &mut Errors, source: &Field<'_>) {
    let registry = source.child("registry");
    if registry.is_empty() {
        errors.required(&registry.path, QUOBYTE_REGISTRY);
    } else if source.child("tenant").text().len() > QUOBYTE_TENANT_BYTES_MAX {
        let detail = "must be a UUID and may not exceed a length of 64 characters";
        errors.required(&source.child("tenant").path, detail);
    } else {
        for _ in registry.text().split(',').filter(|pair| !pair.contains(':')) {
            errors.invalid(&registry.path, registry.text(), QUOBYTE_REGISTRY);
        }
    }
    errors.require_fields(source, &["volume"]);
}

pub(super) fn validate_fibre_channel(errors: &mut Errors, source: &Field<'_>) {
    let [targets, ids, lun] = ["targetWWNs", "wwids", "lun"].map(|field| source.child(field));
    if targets.is_empty() && ids.is_empty() {
        let detail = "must specify either targetWWNs or wwids, but not both";
        errors.required(&targets.path, detail);
    }
    if targets.is_empty() {
        return;
    }
    if !ids.is_empty() {
        let detail = "targetWWNs and wwids can not be specified simultaneously";
        errors.invalid(&targets.path, targets.value.clone(), detail);
    }
    if lun.is_set() {
        validate_byte(errors, &lun, 0);
    } else {
        errors.required(&lun.path, "lun is required if targetWWNs is specified");
    }
}

pub(super) fn validate_flex_volume(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["driver"]);
    for (key, option) in source.child("options").entries() {
        let namespace = key.split_once('/').map_or(key, |(namespace, _)| namespace);
        let namespace = format!(".{}", namespace.to_lowercase());
        if namespace.ends_with(".kubernetes.io") || namespace.ends_with(".k8s.io") {
            let detail = "kubernetes.io and k8s.io namespaces are reserved";
            errors.invalid(&option.path, key, detail);
        }
    }
}

pub(super) fn validate_azure_disk(errors: &mut Errors, source: &Field<'_>) {
    errors.require_fields(source, &["diskName", "diskURI"]);
    errors.validate_enum_if_set(&source.child("cachingMode"), &["None", "ReadOnly", "ReadWrite"]);
    let (kind, uri) = (source.child("kind"), source.child("diskURI"));
    errors.validate_enum_if_set(&kind, &["Dedicated", "Managed", "Shared"]);
    let (start, form) = if kind.text() == "Managed" {
        let form = "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/\
                    microsoft.compute/disks/{disk-id}";
        ("/subscriptions/", form)
    } else {
        let form = "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd";
        ("https://", form)
    };
    if kind.is_set() && !uri.text().starts_with(start) {
        errors.push(Error::not_supported(&uri.path, uri.text(), &[form]));
    }
}

pub(super) fn validate_storageos_names(errors: &mut Errors, source: &Field<'_>) {
    errors.validate_required_format(&source.child("volumeName"), names::dns1123_label);
    errors.validate_optional_format(&source.child("volumeNamespace"), names::dns1123_label);
}

/// The name of a CSI driver: a domain, in upper or lower case.
pub(super) fn validate_csi_driver_name(errors: &mut Errors, driver: &Field<'_>) {
    validate_driver_name(errors, &driver.path, driver.text());
}

/// The name of any driver.
pub(super) fn validate_driver_name(errors: &mut Errors, path: &Path, name: &str) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    if name.len() > CSI_DRIVER_NAME_BYTES_MAX {
        errors.push(Error::too_long(path, CSI_DRIVER_NAME_BYTES_MAX));
    }
    errors.invalid_each(path, name, names::dns1123_subdomain(&name.to_lowercase()));
}

#[cfg(test)]
mod tests {
    use super::iscsi_name_error;

    #[test]
    fn iscsi_names_are_validated() {
        let cases = [
            ("iqn.2001-04.com.example:storage.kube.sys1.xyz", None),
            ("iqn.2001-04.com.example", Some("must be valid format")),
            ("iqn.01-04.com.example:a", Some("must be valid format")),
            ("eui.0123456789abcdef", None),
            ("naa.62004567BA64678D", Some("must be valid format")),
            ("a", Some("must be valid format starting with iqn, eui, or naa")),
        ];
        for (name, expected) in cases {
            assert_eq!(iscsi_name_error(name), expected, "{name}");
        }
    }
}
