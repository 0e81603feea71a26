//! Defaults of pod specs.

use kontiki_api::quantity::Quantity;
use kontiki_json::{Value, json};

use crate::kinds::{
    value::{
        child_mut, child_or_insert, is_unset, items_mut, remove, set, set_default,
        set_default_if_absent, text,
    },
    volume_source,
};

/// The default mode of files, 0644.
const FILE_MODE: i64 = 0o644;
/// The default lifetime of projected service account tokens.
const TOKEN_EXPIRATION_SECONDS: i64 = 60 * 60;

/// Sets the defaults of the spec of a pod or pod template.
pub(in crate::kinds) fn set_defaults(spec: &mut Value) {
    set_default(spec, "restartPolicy", "Always");
    set_default(spec, "dnsPolicy", "ClusterFirst");
    set_default(spec, "schedulerName", "default-scheduler");
    set_default(spec, "terminationGracePeriodSeconds", 30);
    child_or_insert(spec, "securityContext");
    sync_service_account_name(spec);
    for list in ["initContainers", "containers", "ephemeralContainers"] {
        for container in items_mut(spec, list) {
            set_container_defaults(container);
        }
    }
    for volume in items_mut(spec, "volumes") {
        set_volume_defaults(volume);
    }
    if let Some(overhead) = child_mut(spec, "overhead") {
        round_up_to_milli(overhead);
    }
    if let Some(resources) = child_mut(spec, "resources") {
        round_resource_requirements(resources);
    }
}

fn round_resource_requirements(resources: &mut Value) {
    for list in ["limits", "requests"] {
        if let Some(list) = child_mut(resources, list) {
            round_up_to_milli(list);
        }
    }
}

fn round_up_to_milli(quantities: &mut Value) {
    for amount in quantities.as_object_mut().into_iter().flat_map(kontiki_json::Map::values_mut) {
        let quantity = amount.as_str().and_then(|text| Quantity::parse(text).ok());
        if let Some(quantity) = quantity.filter(|quantity| !quantity.is_whole_millis()) {
            *amount = quantity.in_millis().to_string().into();
        }
    }
}

/// `serviceAccount` is the former name of `serviceAccountName`; both are kept equal.
fn sync_service_account_name(spec: &mut Value) {
    let name = text(spec, "serviceAccountName").to_owned();
    let old_name = text(spec, "serviceAccount").to_owned();
    if !name.is_empty() {
        set(spec, "serviceAccount", name);
    } else if !old_name.is_empty() {
        set(spec, "serviceAccountName", old_name);
    } else {
        remove(spec, "serviceAccount");
        remove(spec, "serviceAccountName");
    }
}

fn set_container_defaults(container: &mut Value) {
    set_default(container, "terminationMessagePath", "/dev/termination-log");
    set_default(container, "terminationMessagePolicy", "File");
    let policy = default_pull_policy(text(container, "image"));
    set_default(container, "imagePullPolicy", policy);
    round_resource_requirements(child_or_insert(container, "resources"));
    for port in items_mut(container, "ports") {
        set_default(port, "protocol", "TCP");
    }
    for variable in items_mut(container, "env") {
        if let Some(source) = child_mut(variable, "valueFrom") {
            set_field_ref_defaults(source);
            if let Some(file) = child_mut(source, "fileKeyRef") {
                set_default(file, "optional", false);
            }
        }
    }
    for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = child_mut(container, probe) {
            set_probe_defaults(probe);
            set_handler_defaults(probe);
        }
    }
    if let Some(lifecycle) = child_mut(container, "lifecycle") {
        for hook in ["postStart", "preStop"] {
            if let Some(hook) = child_mut(lifecycle, hook) {
                set_handler_defaults(hook);
            }
        }
    }
}

/// Zero counts as unset.
fn set_probe_defaults(probe: &mut Value) {
    let defaults = [
        ("timeoutSeconds", 1),
        ("periodSeconds", 10),
        ("successThreshold", 1),
        ("failureThreshold", 3),
    ];
    for (field, default) in defaults {
        if is_unset(probe, field) || probe[field] == 0 {
            set(probe, field, default);
        }
    }
}

/// `Always` for an image without tag or with `latest`, else `IfNotPresent`.
fn default_pull_policy(image: &str) -> &'static str {
    let (name, digest) = image.split_once('@').map_or((image, None), |(n, d)| (n, Some(d)));
    let (directories, last) = name.rsplit_once('/').unwrap_or(("", name));
    let (last, tag) = last.split_once(':').map_or((last, None), |(l, t)| (l, Some(t)));
    // The first segment may be a registry, which may contain upper-case letters.
    let (_, directories) = directories.split_once('/').unwrap_or(("", ""));
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-/".contains(c);
    let is_image = !last.is_empty() && last.chars().chain(directories.chars()).all(plain);
    match tag {
        None if digest.is_none() && is_image => "Always",
        Some("latest") if is_image => "Always",
        _ => "IfNotPresent",
    }
}

fn set_handler_defaults(handler: &mut Value) {
    if let Some(get) = child_mut(handler, "httpGet") {
        set_default(get, "path", "/");
        set_default(get, "scheme", "HTTP");
    }
    if let Some(grpc) = child_mut(handler, "grpc") {
        set_default(grpc, "service", "");
    }
}

fn set_field_ref_defaults(source: &mut Value) {
    if let Some(reference) = child_mut(source, "fieldRef") {
        set_default(reference, "apiVersion", "v1");
    }
    if let Some(reference) = child_mut(source, "resourceFieldRef") {
        set_default(reference, "divisor", "0");
    }
}

fn set_volume_defaults(volume: &mut Value) {
    if volume.as_object().is_some_and(|volume| volume.keys().all(|key| key == "name")) {
        set(volume, "emptyDir", json!({}));
    }
    for source in ["configMap", "secret", "downwardAPI", "projected"] {
        if let Some(source) = child_mut(volume, source) {
            set_default(source, "defaultMode", FILE_MODE);
        }
    }
    volume_source::set_defaults(volume);
    if let Some(image) = child_mut(volume, "image") {
        let policy = default_pull_policy(text(image, "reference"));
        set_default(image, "pullPolicy", policy);
    }
    if let Some(template) =
        child_mut(volume, "ephemeral").and_then(|source| child_mut(source, "volumeClaimTemplate"))
    {
        child_or_insert(template, "metadata");
        let claim = child_or_insert(template, "spec");
        set_default_if_absent(claim, "volumeMode", "Filesystem");
        round_resource_requirements(child_or_insert(claim, "resources"));
    }
    if let Some(downward) = child_mut(volume, "downwardAPI") {
        for item in items_mut(downward, "items") {
            set_field_ref_defaults(item);
        }
    }
    if let Some(projected) = child_mut(volume, "projected") {
        for source in items_mut(projected, "sources") {
            if let Some(token) = child_mut(source, "serviceAccountToken") {
                set_default(token, "expirationSeconds", TOKEN_EXPIRATION_SECONDS);
            }
            if let Some(downward) = child_mut(source, "downwardAPI") {
                for item in items_mut(downward, "items") {
                    set_field_ref_defaults(item);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::default_pull_policy;

    #[test]
    fn pull_policy_defaults_by_image_tag() {
        let cases = [
            ("web", "Always"),
            ("web:latest", "Always"),
            ("registry:5000/web", "Always"),
            ("web:1", "IfNotPresent"),
            ("registry:5000/web:1.2", "IfNotPresent"),
            ("web@sha256:00", "IfNotPresent"),
            ("web:latest@sha256:00", "Always"),
            ("Registry.example.com/team/web", "Always"),
            ("Web", "IfNotPresent"),
            (" ", "IfNotPresent"),
        ];
        for (image, expected) in cases {
            assert_eq!(default_pull_policy(image), expected, "{image}");
        }
    }
}
