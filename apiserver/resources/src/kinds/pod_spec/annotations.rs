//! Pod annotations that the API server interprets.

use kontiki_api::field::{Errors, Path};
use kontiki_json::{Value, json};

use super::all_containers;
use crate::kinds::{field::Field, paths, validation::Validate, value};

const MIRROR_POD_KEY: &str = "kubernetes.io/config.mirror";
const DELETION_COST_KEY: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The seccomp profile of a pod, which `seccompProfile` replaced.
pub(super) const SECCOMP_POD_KEY: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// The seccomp profile of a container, whose name follows.
pub(super) const SECCOMP_CONTAINER_PREFIX: &str = "container.seccomp.security.alpha.kubernetes.io/";
/// The AppArmor profile of a container, whose name follows. `appArmorProfile` replaced it.
pub(super) const APP_ARMOR_CONTAINER_PREFIX: &str =
    "container.apparmor.security.beta.kubernetes.io/";
const LOCALHOST_PREFIX: &str = "localhost/";
/// Annotations for init containers, which `initContainers` replaced.
const INIT_CONTAINER_KEYS: [&str; 4] = [
    "pod.beta.kubernetes.io/init-containers",
    "pod.alpha.kubernetes.io/init-containers",
    "pod.beta.kubernetes.io/init-container-statuses",
    "pod.alpha.kubernetes.io/init-container-statuses",
];

/// Drops the former annotations for init containers.
pub(in crate::kinds) fn drop_init_container_annotations(metadata: &mut Value) {
    let Some(annotations) = value::child_mut(metadata, "annotations") else { return };
    if !INIT_CONTAINER_KEYS.iter().any(|key| annotations.get(key).is_some()) {
        return;
    }
    INIT_CONTAINER_KEYS.iter().for_each(|key| value::remove(annotations, key));
    if annotations.as_object().is_some_and(kontiki_json::Map::is_empty) {
        value::remove(metadata, "annotations");
    }
}

/// Rejects changes to a pod's mirror pod and AppArmor annotations.
pub(in crate::kinds) fn validate_annotation_updates(pod: &Value, old: &Value) -> Errors {
    let new = &pod["metadata"]["annotations"];
    let old = &old["metadata"]["annotations"];
    let kept_or_removed = old.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    let all_new = new.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    let added = all_new.filter(|key| old.get(*key).is_none());
    let mut errors = Errors::new();
    for key in kept_or_removed.chain(added).filter(|key| new.get(*key) != old.get(*key)) {
        let what = match key {
            MIRROR_POD_KEY => "mirror pod annotation",
            _ if key.starts_with(APP_ARMOR_CONTAINER_PREFIX) => "AppArmor annotations",
            _ => continue,
        };
        let change = if old.get(key).is_some() { "remove or update" } else { "add" };
        let at = Path::new("metadata").child("annotations").key(key);
        errors.forbidden(&at, &format!("may not {change} {what}"));
    }
    errors
}

/// Validates the annotations of a pod or pod template.
pub(super) fn validate(errors: &mut Errors, annotations: &Field<'_>, spec: &Field<'_>) {
    let mirror = annotations.child(MIRROR_POD_KEY);
    if mirror.is_set() && spec.child("nodeName").is_empty() {
        let detail = "must set spec.nodeName if mirror pod annotation is set";
        errors.invalid(&annotations.path.key(MIRROR_POD_KEY), mirror.text(), detail);
    }
    let cost = annotations.child(DELETION_COST_KEY);
    if cost.is_set() && !is_deletion_cost(cost.text()) {
        let detail = "must be a 32bit integer";
        errors.invalid(&annotations.path.key(DELETION_COST_KEY), cost.text(), detail);
    }
    for (key, profile) in annotations.entries() {
        if key == SECCOMP_POD_KEY || key.starts_with(SECCOMP_CONTAINER_PREFIX) {
            validate_seccomp(errors, &annotations.path.child(key), profile.text());
        }
    }
    for (key, profile) in annotations.entries() {
        let Some(container) = key.strip_prefix(APP_ARMOR_CONTAINER_PREFIX) else { continue };
        if !all_containers(spec).any(|item| item.child("name").text() == container) {
            errors.invalid(&profile.path, container, "container not found");
        }
        let text = profile.text();
        if !matches!(text, "" | "runtime/default" | "unconfined")
            && !text.starts_with(LOCALHOST_PREFIX)
        {
            let detail = format!("invalid AppArmor profile name: {text:?}");
            errors.invalid(&profile.path, text, &detail);
        }
    }
}

/// A 32-bit integer without plus sign or leading zeros.
fn is_deletion_cost(text: &str) -> bool {
    let starts = text == "0" || text.starts_with(|c| matches!(c, '-' | '1'..='9'));
    starts && text.parse::<i32>().is_ok()
}

fn validate_seccomp(errors: &mut Errors, at: &Path, profile: &str) {
    match profile.strip_prefix(LOCALHOST_PREFIX) {
        Some(path) => paths::validate_descending_path(errors, at, path),
        None if matches!(profile, "runtime/default" | "docker/default" | "unconfined") => {}
        None => errors.invalid(at, profile, "must be a valid seccomp profile"),
    }
}

/// Annotations must agree with the fields that replaced them.
pub(super) fn validate_matches_fields(
    errors: &mut Errors,
    annotations: &Field<'_>,
    spec: &Field<'_>,
) {
    let whole = spec.child("securityContext");
    if annotations.is_empty() {
        return;
    }
    let default = ["runtime/default", "docker/default"];
    validate_profile_matches(
        errors,
        &annotations.child(SECCOMP_POD_KEY),
        &whole.child("seccompProfile"),
        "seccomp",
        &default,
    );
    for container in all_containers(spec) {
        let key = format!("{SECCOMP_CONTAINER_PREFIX}{}", container.child("name").text());
        let profile = container.child("securityContext").child("seccompProfile");
        validate_profile_matches(errors, &annotations.child(&key), &profile, "seccomp", &default);
    }
    if spec.child("os").child("name").text() == "windows" {
        return;
    }
    for container in all_containers(spec) {
        let key = format!("{APP_ARMOR_CONTAINER_PREFIX}{}", container.child("name").text());
        let own = container.child("securityContext").child("appArmorProfile");
        let value = if own.is_set() { own.value } else { whole.child("appArmorProfile").value };
        let profile = Field { value, path: own.path };
        validate_profile_matches(
            errors,
            &annotations.child(&key),
            &profile,
            "apparmor",
            &default[..1],
        );
    }
}

fn validate_profile_matches(
    errors: &mut Errors,
    annotation: &Field<'_>,
    field: &Field<'_>,
    what: &str,
    default: &[&str],
) {
    if !annotation.is_set() || !field.is_set() {
        return;
    }
    let (text, name) = (annotation.text(), field.child("localhostProfile"));
    let same_type = match field.child("type").text() {
        "Unconfined" => text == "unconfined",
        "RuntimeDefault" => default.contains(&text),
        "Localhost" => text.starts_with(LOCALHOST_PREFIX),
        _ => true,
    };
    if !same_type {
        let detail = format!("{what} type in annotation and field must match");
        errors.forbidden(&field.child("type").path, &detail);
    } else if field.child("type").text() == "Localhost"
        && (!name.is_set() || text.strip_prefix(LOCALHOST_PREFIX) != Some(name.text()))
    {
        let detail = format!("{what} profile in annotation and field must match");
        errors.forbidden(&name.path, &detail);
    }
}

/// The `appArmorProfile` for a valid AppArmor annotation.
pub(super) fn app_armor_field(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some(json!({"type": "Unconfined"})),
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        other => {
            let name = other.strip_prefix(LOCALHOST_PREFIX)?;
            let is_valid = !name.is_empty() && name.trim() == name && name.len() < 4096;
            is_valid.then(|| json!({"type": "Localhost", "localhostProfile": name}))
        }
    }
}

/// AppArmor annotations of containers without an equivalent `appArmorProfile`: the container's
/// name, the annotation's key, and the field's value.
fn app_armor_annotations(pod: &Value) -> Vec<(String, String, Option<Value>)> {
    let root = Field::root(pod);
    let (annotations, spec) = (root.child("metadata").child("annotations"), root.child("spec"));
    if annotations.is_empty() || spec.child("os").child("name").text() == "windows" {
        return Vec::new();
    }
    let of_pod = spec.child("securityContext").child("appArmorProfile");
    let mut found = Vec::new();
    for container in all_containers(&spec) {
        let name = container.child("name").text();
        let key = format!("{APP_ARMOR_CONTAINER_PREFIX}{name}");
        let annotation = annotations.child(&key);
        if !annotation.is_set() || container.child("securityContext").has("appArmorProfile") {
            continue;
        }
        let field = app_armor_field(annotation.text());
        if field.as_ref() != Some(of_pod.value) {
            found.push((name.to_owned(), key, field));
        }
    }
    found
}

/// Copies AppArmor annotations of a new pod to `appArmorProfile`, which kubelets read.
pub(in crate::kinds) fn apply_app_armor_version_skew(pod: &mut Value) {
    for (name, _, field) in app_armor_annotations(pod) {
        let Some(field) = field else { continue };
        let spec = value::child_or_insert(pod, "spec");
        for list in ["initContainers", "containers", "ephemeralContainers"] {
            for container in value::items_mut(spec, list) {
                if value::text(container, "name") == name {
                    let context = value::child_or_insert(container, "securityContext");
                    value::set(context, "appArmorProfile", field.clone());
                }
            }
        }
    }
}

/// Warnings about AppArmor annotations. Must run before [`apply_app_armor_version_skew`].
pub(in crate::kinds) fn app_armor_warnings(pod: &Value) -> Vec<String> {
    let path = Path::new("metadata").child("annotations");
    let annotations = app_armor_annotations(pod).into_iter();
    annotations.map(|(_, key, _)| app_armor_warning(&path.key(&key))).collect()
}

/// The warning about an AppArmor annotation without a field.
pub(super) fn app_armor_warning(at: &Path) -> String {
    format!(r#"{at}: deprecated since v1.30; use the "appArmorProfile" field instead"#)
}

/// Whether this is the mirror pod of a static pod.
pub(super) fn is_mirror_pod(metadata: &Field<'_>) -> bool {
    metadata.child("annotations").has(MIRROR_POD_KEY)
}
