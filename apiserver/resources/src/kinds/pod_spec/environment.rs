//! Environment variables.

use kontiki_api::{
    field::{Error, Errors},
    names,
};

use super::all_containers;
use crate::kinds::{
    field::Field,
    paths,
    validation::{Validate, quantity_text, validate_name},
};

const ENV_FIELDS: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
/// Other valid field paths, which environment variables cannot use.
const OTHER_POD_FIELDS: &[&str] = &[
    "metadata.annotations",
    "metadata.labels",
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
];
const RESOURCE_FIELDS: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const HUGEPAGES_PREFIXES: [&str; 2] = ["requests.hugepages-", "limits.hugepages-"];
const BYTE_DIVISORS: &[&str] =
    &["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

type SourceValidator = fn(&mut Errors, &Field<'_>);

/// Validates `env` and `envFrom` of a container.
pub(super) fn validate(errors: &mut Errors, container: &Field<'_>) {
    for variable in container.child("env").items() {
        errors.validate_required_format(&variable.child("name"), names::environment_name);
        let source = variable.child("valueFrom");
        if source.is_set() {
            validate_source(errors, &source, !variable.child("value").is_empty());
        }
    }
    let sources = container.child("envFrom");
    for source in sources.items() {
        let prefix = source.child("prefix");
        errors.validate_optional_format(&prefix, names::environment_name);
        let mut count = 0;
        for reference in ["configMapRef", "secretRef"].map(|field| source.child(field)) {
            if reference.is_set() {
                count += 1;
                errors.validate_required_format(&reference.child("name"), |name| {
                    validate_name(names::dns1123_subdomain, name, true)
                });
            }
        }
        match count {
            0 => errors.invalid(
                &sources.path,
                "",
                "must specify one of: `configMapRef` or `secretRef`",
            ),
            1 => {}
            _ => errors.invalid(
                &sources.path,
                "",
                "may not have more than one field specified at a time",
            ),
        }
    }
}

fn validate_source(errors: &mut Errors, source: &Field<'_>, has_value: bool) {
    let rules: [(&str, SourceValidator); 5] = [
        ("fieldRef", |errors, reference| validate_field_ref(errors, reference, ENV_FIELDS)),
        ("resourceFieldRef", |errors, reference| {
            validate_resource_field_ref(errors, reference, false)
        }),
        ("configMapKeyRef", validate_key_ref),
        ("secretKeyRef", validate_key_ref),
        ("fileKeyRef", validate_file_key_ref),
    ];
    let mut count = 0;
    for (field, rule) in rules {
        if source.has(field) {
            count += 1;
            rule(errors, &source.child(field));
        }
    }
    if count == 0 {
        let detail = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, \
                      `secretKeyRef` or `fileKeyRef`";
        errors.invalid(&source.path, "", detail);
    } else if has_value {
        errors.invalid(&source.path, "", "may not be specified when `value` is not empty");
    } else if count > 1 {
        errors.invalid(&source.path, "", "may not have more than one field specified at a time");
    }
}

/// Validates a `fieldRef`.
pub(super) fn validate_field_ref(errors: &mut Errors, reference: &Field<'_>, known: &[&str]) {
    let (version, path) = (reference.child("apiVersion"), reference.child("fieldPath"));
    if version.is_empty() {
        return errors.required(&version.path, "");
    }
    if path.is_empty() {
        return errors.required(&path.path, "");
    }
    let text = path.text();
    let unknown = |what: &str| format!("error converting fieldPath: {what}");
    if version.text() != "v1" {
        let detail = unknown(&format!("unsupported pod version: {}", version.text()));
        return errors.invalid(&path.path, text, &detail);
    }
    if let Some((map, key)) = split_subscript(text) {
        let key = match map {
            // Annotation keys may contain upper-case letters.
            "metadata.annotations" => key.to_lowercase(),
            "metadata.labels" => key.to_owned(),
            _ => {
                let detail = unknown(&format!("field label does not support subscript: {text}"));
                return errors.invalid(&path.path, text, &detail);
            }
        };
        return errors.invalid_each(&reference.path, &key, names::qualified_name(&key));
    }
    // The name in former API versions.
    let name = if text == "spec.host" { "spec.nodeName" } else { text };
    if ENV_FIELDS.contains(&name) || OTHER_POD_FIELDS.contains(&name) {
        errors.validate_enum_text(&path.path, name, known);
    } else {
        let detail = unknown(&format!("field label not supported: {text}"));
        errors.invalid(&path.path, text, &detail);
    }
}

/// Splits `metadata.labels['key']`.
fn split_subscript(path: &str) -> Option<(&str, &str)> {
    let (map, key) = path.strip_suffix("']")?.split_once("['")?;
    (!map.is_empty()).then_some((map, key))
}

/// Validates a `resourceFieldRef`, which must name the container if it is in a volume.
pub(super) fn validate_resource_field_ref(
    errors: &mut Errors,
    reference: &Field<'_>,
    in_volume: bool,
) {
    let resource = reference.child("resource");
    let name = resource.text();
    let is_huge = HUGEPAGES_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
    if in_volume && reference.child("containerName").is_empty() {
        errors.require_fields(reference, &["containerName"]);
    } else if name.is_empty() {
        errors.required(&resource.path, "");
    } else if !is_huge {
        errors.validate_enum_text(&resource.path, name, RESOURCE_FIELDS);
    }
    let divisor = reference.child("divisor");
    let text = quantity_text(divisor.value);
    if !divisor.is_set() || text == "0" {
        return;
    }
    let (known, what) = match name.split_once('.').map_or("", |(_, what)| what) {
        "cpu" => (&["1m", "1"][..], "cpu"),
        "memory" => (BYTE_DIVISORS, "memory"),
        "ephemeral-storage" => (BYTE_DIVISORS, "local ephemeral storage"),
        _ if is_huge => (BYTE_DIVISORS, "hugepages"),
        _ => return,
    };
    if !known.contains(&&*text) {
        let values = if what == "cpu" { "1m and 1".to_owned() } else { BYTE_DIVISORS.join(", ") };
        let detail =
            format!("only divisor's values {values} are supported with the {what} resource");
        errors.invalid(&divisor.path, name, &detail);
    }
}

fn validate_key_ref(errors: &mut Errors, reference: &Field<'_>) {
    errors.validate_format(&reference.child("name"), names::dns1123_subdomain);
    errors.validate_required_format(&reference.child("key"), names::config_key);
}

fn validate_file_key_ref(errors: &mut Errors, reference: &Field<'_>) {
    errors.validate_required_format(&reference.child("key"), names::environment_name);
    errors.validate_required_format(&reference.child("volumeName"), names::dns1123_label);
    let path = reference.child("path");
    if path.is_empty() {
        errors.required(&path.path, "");
    } else {
        paths::validate_no_backsteps(errors, &path.path, path.text());
    }
}

/// A `fileKeyRef` must refer to an emptyDir volume.
pub(super) fn validate_file_key_volumes(errors: &mut Errors, spec: &Field<'_>) {
    for variable in all_containers(spec).flat_map(|container| container.child("env").items()) {
        let reference = variable.child("valueFrom").child("fileKeyRef");
        if !reference.is_set() {
            continue;
        }
        let name = reference.child("volumeName");
        let volumes = spec.child("volumes");
        match volumes.items().find(|volume| volume.child("name").text() == name.text()) {
            None => errors.push(Error::not_found(&name.path, name.text())),
            Some(volume) if !volume.has("emptyDir") => {
                let detail = "referenced volume must be of type emptyDir";
                errors.invalid(&name.path, name.text(), detail);
            }
            Some(_) => {}
        }
    }
}
