//! Volume mounts and block devices of containers.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_api::field::{Error, Errors};
use kontiki_json::Value;

use crate::kinds::{field::Field, paths, validation::Validate};

const MOUNT_PROPAGATIONS: &[&str] = &["Bidirectional", "HostToContainer", "None"];
const RECURSIVE_READ_ONLY_MODES: &[&str] = &["Disabled", "Enabled", "IfPossible"];

/// Validates `volumeMounts` and `volumeDevices` of a container.
pub(super) fn validate(
    errors: &mut Errors,
    container: &Field<'_>,
    volumes: &BTreeMap<&str, &Value>,
) {
    let (mounts, devices) = (container.child("volumeMounts"), container.child("volumeDevices"));
    let mut seen = BTreeSet::new();
    for mount in mounts.items() {
        let (name, path) = (mount.child("name"), mount.child("mountPath"));
        errors.require_fields(&mount, &["name"]);
        if !volumes.contains_key(name.text()) {
            errors.push(Error::not_found(&name.path, name.text()));
        }
        errors.require_fields(&mount, &["mountPath"]);
        if !seen.insert(path.text()) {
            errors.invalid(&path.path, path.text(), "must be unique");
        }
        if contains(&devices, "name", name.text()) {
            errors.invalid(&name.path, name.text(), "must not already exist in volumeDevices");
        }
        if contains(&devices, "devicePath", path.text()) {
            let detail = "must not already exist as a path in volumeDevices";
            errors.invalid(&path.path, path.text(), detail);
        }
        validate_sub_path(errors, &mounts, &mount);
        let privileged = container.child("securityContext").child("privileged").is_true();
        validate_propagation(errors, &mounts, &mount, privileged);
    }
    let mut seen = SeenDevices::default();
    devices
        .items()
        .for_each(|device| validate_device(errors, &device, &mounts, volumes, &mut seen));
}

fn contains(list: &Field<'_>, field: &str, text: &str) -> bool {
    list.items().any(|item| item.child(field).text() == text)
}

/// Validates `subPath` and `subPathExpr`. Upstream's errors name the list, not the mount.
fn validate_sub_path(errors: &mut Errors, mounts: &Field<'_>, mount: &Field<'_>) {
    let (path, expression) = (mount.child("subPath"), mount.child("subPathExpr"));
    if !path.is_empty() {
        paths::validate_descending_path(errors, &mounts.path.child("subPath"), path.text());
    }
    if !expression.is_empty() {
        if !path.is_empty() {
            let detail = "subPathExpr and subPath are mutually exclusive";
            errors.invalid(&expression.path, expression.text(), detail);
        }
        paths::validate_descending_path(
            errors,
            &mounts.path.child("subPathExpr"),
            expression.text(),
        );
    }
}

fn validate_propagation(
    errors: &mut Errors,
    mounts: &Field<'_>,
    mount: &Field<'_>,
    privileged: bool,
) {
    let mode = mount.child("mountPropagation");
    if mode.is_set() {
        let at = mounts.path.child("mountPropagation");
        errors.validate_enum_text(&at, mode.text(), MOUNT_PROPAGATIONS);
        if mode.text() == "Bidirectional" && !privileged {
            let detail =
                "Bidirectional mount propagation is available only to privileged containers";
            errors.forbidden(&at, detail);
        }
    }
    let recursive = mount.child("recursiveReadOnly");
    let at = mounts.path.child("recursiveReadOnly");
    match recursive.text() {
        _ if !recursive.is_set() => {}
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if !mount.child("readOnly").is_true() {
                errors.forbidden(&at, "may only be specified when readOnly is true");
            }
            if mode.is_set() && mode.text() != "None" {
                let detail = "may only be specified when mountPropagation is None or not specified";
                errors.forbidden(&at, detail);
            }
        }
        other => errors.validate_enum_text(&at, other, RECURSIVE_READ_ONLY_MODES),
    }
}

#[derive(Default)]
struct SeenDevices<'a> {
    names: BTreeSet<&'a str>,
    paths: BTreeSet<&'a str>,
}

fn validate_device<'a>(
    errors: &mut Errors,
    device: &Field<'a>,
    mounts: &Field<'_>,
    volumes: &BTreeMap<&str, &Value>,
    seen: &mut SeenDevices<'a>,
) {
    let (name, path) = (device.child("name"), device.child("devicePath"));
    errors.require_fields(device, &["name"]);
    if seen.names.contains(name.text()) {
        errors.invalid(&name.path, name.text(), "must be unique");
    }
    match volumes.get(name.text()) {
        None => errors.push(Error::not_found(&name.path, name.text())),
        Some(volume)
            if volume.get("persistentVolumeClaim").is_none()
                && volume.get("ephemeral").is_none() =>
        {
            let detail = "can only use volume source type of PersistentVolumeClaim or Ephemeral \
                          for block mode";
            errors.invalid(&name.path, name.text(), detail);
        }
        Some(_) => {}
    }
    errors.require_fields(device, &["devicePath"]);
    if seen.paths.contains(path.text()) {
        errors.invalid(&path.path, path.text(), "must be unique");
    }
    if path.text().split('/').any(|part| part == "..") {
        errors.invalid(&path.path, path.text(), "can not contain backsteps ('..')");
    } else {
        seen.paths.insert(path.text());
    }
    if contains(mounts, "name", name.text()) {
        errors.invalid(&name.path, name.text(), "must not already exist in volumeMounts");
    }
    if contains(mounts, "mountPath", path.text()) {
        let detail = "must not already exist as a path in volumeMounts";
        errors.invalid(&path.path, path.text(), detail);
    }
    if !name.is_empty() {
        seen.names.insert(name.text());
    }
}
