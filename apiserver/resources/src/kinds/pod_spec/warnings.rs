//! Warnings about pod specs that are valid but probably not intended.

mod overlaps;
mod ports;

use std::collections::BTreeSet;

use kontiki_api::{field::Path, names, quantity::Quantity};

use super::{all_containers, annotations};
use crate::kinds::{
    common_warnings::{deprecated_node_label, ip_warning},
    field::Field,
    persistent_volume_claim,
    validation::quantity_text,
};

/// Annotations that have no effect any more.
const DEPRECATED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        r#"non-functional in v1.16+; use the "priorityClassName" field instead"#,
    ),
    (
        "security.alpha.kubernetes.io/sysctls",
        r#"non-functional in v1.11+; use the "sysctls" field instead"#,
    ),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        r#"non-functional in v1.11+; use the "sysctls" field instead"#,
    ),
];
/// Deprecated volume sources: the field, its name in the warning, and since when.
const DEPRECATED_VOLUMES: [(&str, &str, &str); 9] = [
    ("photonPersistentDisk", "photonPersistentDisk", "v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "v1.25, non-functional in v1.26+"),
    ("cephfs", "cephfs", "v1.28, non-functional in v1.31+"),
    ("rbd", "rbd", "v1.28, non-functional in v1.31+"),
];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const NULL_LABEL_SELECTOR: &str = "a null labelSelector results in matching no pod";

/// Warnings about a pod.
pub(in crate::kinds) fn pod_warnings(pod: &Field<'_>) -> Vec<String> {
    spec_warnings(pod, false)
}

/// Warnings about a pod template.
pub(in crate::kinds) fn template_warnings(template: &Field<'_>) -> Vec<String> {
    spec_warnings(template, true)
}

fn spec_warnings(owner: &Field<'_>, is_template: bool) -> Vec<String> {
    let (metadata, spec) = (owner.child("metadata"), owner.child("spec"));
    let pod_annotations = metadata.child("annotations");
    let mut warnings = Vec::new();
    node_label_warnings(&spec, &mut warnings);
    for (key, message) in DEPRECATED_ANNOTATIONS {
        if pod_annotations.has(key) {
            warnings.push(format!("{}: {message}", pod_annotations.path.key(key)));
        }
    }
    volume_warnings(&spec.child("volumes"), &mut warnings);
    duplicate_warnings(&spec.child("hostAliases"), "ip", &mut warnings);
    let secrets = spec.child("imagePullSecrets");
    duplicate_warnings(&secrets, "name", &mut warnings);
    for name in secrets.items().map(|secret| secret.child("name")).filter(Field::is_empty) {
        warnings.push(format!("{}: invalid empty name \"\"", name.path));
    }
    let overhead = spec.child("overhead");
    fractional_byte_warnings(&overhead, &["memory", "ephemeral-storage"], &mut warnings);
    let profile = spec.child("securityContext").child("seccompProfile");
    seccomp_annotation_warning(
        &pod_annotations,
        annotations::SECCOMP_POD_KEY,
        &profile,
        &mut warnings,
    );
    for container in all_containers(&spec) {
        container_warnings(&container, &pod_annotations, &spec, is_template, &mut warnings);
    }
    ports::port_warnings(&spec, &mut warnings);
    let grace = spec.child("terminationGracePeriodSeconds");
    if grace.number().is_some_and(|seconds| seconds < 0) {
        let message = "must be >= 0; negative values are invalid and will be treated as 1";
        warnings.push(format!("{}: {message}", grace.path));
    }
    affinity_warnings(&spec.child("affinity"), &mut warnings);
    let servers = spec.child("dnsConfig").child("nameservers").items();
    let aliases =
        spec.child("hostAliases").items().map(|alias| alias.child("ip")).collect::<Vec<_>>();
    warnings.extend(servers.chain(aliases).filter_map(|address| ip_warning(&address)));
    warnings
}

/// Deprecated node labels, and spread constraints that match no pods.
fn node_label_warnings(spec: &Field<'_>, warnings: &mut Vec<String>) {
    for (label, field) in spec.child("nodeSelector").entries() {
        warnings.extend(
            deprecated_node_label(label).map(|message| format!("{}: {message}", field.path)),
        );
    }
    let affinity = spec.child("affinity").child("nodeAffinity");
    for term in affinity.child(REQUIRED).child("nodeSelectorTerms").items() {
        node_term_warnings(&term, false, warnings);
    }
    for term in affinity.child(PREFERRED).items() {
        node_term_warnings(&term.child("preference"), true, warnings);
    }
    for constraint in spec.child("topologySpreadConstraints").items() {
        let key = constraint.child("topologyKey");
        let old = deprecated_node_label(key.text());
        warnings.extend(old.map(|message| format!("{}: {} is {message}", key.path, key.text())));
        let selector = constraint.child("labelSelector");
        if !selector.is_set() {
            warnings.push(format!("{}: {NULL_LABEL_SELECTOR}", selector.path));
        }
    }
}

fn node_term_warnings(term: &Field<'_>, values_count: bool, warnings: &mut Vec<String>) {
    for expression in term.child("matchExpressions").items() {
        let key = expression.child("key");
        let old = deprecated_node_label(key.text());
        warnings.extend(old.map(|message| format!("{}: {} is {message}", key.path, key.text())));
        for value in expression.child("values").items().filter(|_| values_count) {
            let messages = names::label_value(value.text()).into_iter();
            warnings.extend(messages.map(|messages| {
                format!("{}: {} is invalid, {messages}", value.path, value.text())
            }));
        }
    }
}

fn volume_warnings(volumes: &Field<'_>, warnings: &mut Vec<String>) {
    for volume in volumes.items() {
        for (field, shown, since) in DEPRECATED_VOLUMES {
            if volume.has(field) {
                warnings.push(format!("{}: deprecated in {since}", volume.path.child(shown)));
            }
        }
        let template = volume.child("ephemeral").child("volumeClaimTemplate");
        warnings.extend(persistent_volume_claim::spec_warnings(&template.child("spec")));
    }
    warnings.extend(overlaps::overlap_warnings(volumes));
}

/// Quantities of bytes must be integers.
fn fractional_byte_warnings(quantities: &Field<'_>, names: &[&str], warnings: &mut Vec<String>) {
    for name in names {
        let quantity = quantities.child(name);
        let text = quantity_text(quantity.value);
        if quantity.is_set() && !Quantity::parse(&text).is_ok_and(|quantity| quantity.is_whole()) {
            let path = quantities.path.key(name);
            warnings.push(format!(
                "{path}: fractional byte value {text:?} is invalid, must be an integer"
            ));
        }
    }
}

fn duplicate_warnings(list: &Field<'_>, field: &str, warnings: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    for value in list.items().map(|item| item.child(field)) {
        if !seen.insert(value.text()) {
            warnings.push(format!("{}: duplicate {field} {:?}", value.path, value.text()));
        }
    }
}

fn seccomp_annotation_warning(
    pod_annotations: &Field<'_>,
    key: &str,
    profile: &Field<'_>,
    warnings: &mut Vec<String>,
) {
    if pod_annotations.has(key) && !profile.is_set() {
        let message = r#"non-functional in v1.27+; use the "seccompProfile" field instead"#;
        warnings.push(format!("{}: {message}", pod_annotations.path.key(key)));
    }
}

fn container_warnings(
    container: &Field<'_>,
    pod_annotations: &Field<'_>,
    spec: &Field<'_>,
    is_template: bool,
    warnings: &mut Vec<String>,
) {
    let name = container.child("name").text();
    let context = container.child("securityContext");
    let key = format!("{}{name}", annotations::SECCOMP_CONTAINER_PREFIX);
    seccomp_annotation_warning(pod_annotations, &key, &context.child("seccompProfile"), warnings);
    // Only templates get this warning here. Pods get it earlier, before their AppArmor annotations
    // are copied to fields.
    let key = format!("{}{name}", annotations::APP_ARMOR_CONTAINER_PREFIX);
    if is_template && pod_annotations.has(&key) && !context.has("appArmorProfile") {
        let field = annotations::app_armor_field(pod_annotations.child(&key).text());
        let of_pod = spec.child("securityContext").child("appArmorProfile");
        if !of_pod.is_set() || field.as_ref() != Some(of_pod.value) {
            warnings.push(annotations::app_armor_warning(&pod_annotations.path.key(&key)));
        }
    }
    let resources = container.child("resources");
    for resource in ["memory", "ephemeral-storage"] {
        for list in ["limits", "requests"] {
            fractional_byte_warnings(&resources.child(list), &[resource], warnings);
        }
    }
    let mut seen = BTreeSet::new();
    for variable in container.child("env").items() {
        let (name, value) = (variable.child("name").text(), variable.child("value").text());
        let reference = format!("$({name})");
        // A value that extends the previous definition is intended.
        let extends =
            !variable.has("valueFrom") && value != reference && value.contains(&reference);
        if !seen.insert(name) && !extends {
            warnings.push(format!(
                "{}: hides previous definition of {name:?}, which may be dropped when using apply",
                variable.path
            ));
        }
    }
}

fn affinity_warnings(affinity: &Field<'_>, warnings: &mut Vec<String>) {
    for pods in ["podAffinity", "podAntiAffinity"].map(|kind| affinity.child(kind)) {
        let preferred = pods.child(PREFERRED).items().map(|term| term.child("podAffinityTerm"));
        for term in pods.child(REQUIRED).items().chain(preferred) {
            let selector = term.child("labelSelector");
            if !selector.is_set() {
                warnings.push(format!("{}: {NULL_LABEL_SELECTOR}", selector.path));
            }
        }
    }
}

/// A warning about a name that is not a DNS label but is used as a hostname.
pub(in crate::kinds) fn name_warning(name: &str, used_in: &str) -> Option<String> {
    let messages = names::dns1123_label(name);
    (!messages.is_empty()).then(|| {
        let path = Path::new("metadata").child("name");
        let message = "which can result in surprising behavior; a DNS label is recommended";
        format!("{path}: this is used in {used_in}, {message}: [{}]", messages.join(" "))
    })
}
