//! The versions of a definition: schemas, subresources, columns and selectable fields.
//!
//! What all versions have in common is reported for the definition instead of a version, as
//! upstream does since its first API had it there.

use kontiki_api::{
    field::{Error, Errors, Path},
    names,
};
use kontiki_json::Value;
use kontiki_structural::definition;

use super::super::{field::Field, validation::Validate};

const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] =
    ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
const SELECTABLE_FIELDS_MAX: usize = 8;
const DEPRECATION_WARNING_MAX: usize = 256;

/// Validates `spec.versions`.
pub(super) fn validate(errors: &mut Errors, spec: &Field<'_>) {
    let versions = spec.child("versions");
    let is_common = |field: &str| {
        let mut values = versions.items().map(|version| &version.value[field]);
        let first = values.next();
        values.all(|value| Some(value) == first)
    };
    let path = |version: &Field<'_>, field: &str, common: &str| {
        if is_common(field) { spec.path.child(common) } else { version.path.child(field) }
    };
    for (index, version) in versions.items().enumerate() {
        let name = version.child("name");
        let wrong = names::dns1035_label(name.text());
        if !wrong.is_empty() {
            errors.invalid(&name.path, name.text(), &wrong.join(","));
        }
        validate_deprecation(errors, &version);
        let schema = &version.value["schema"]["openAPIV3Schema"];
        if schema.is_null() {
            errors.required(&version.path.child("schema").child("openAPIV3Schema"), "");
        }
        let is_repeated = |field: &str| index > 0 && is_common(field);
        let subresources = version.child("subresources");
        let has_status = subresources.has("status");
        if !schema.is_null() && !is_repeated("schema") {
            let path = path(&version, "schema", "validation").child("openAPIV3Schema");
            errors.extend(definition::validate_schema(schema, has_status, &path));
        }
        if !is_repeated("subresources") {
            let path = path(&version, "subresources", "subresources").child("scale");
            validate_scale(errors, subresources.child("scale").value, &path);
        }
        let columns = "additionalPrinterColumns";
        if !is_repeated(columns) {
            let path = path(&version, columns, columns);
            for (index, column) in version.child(columns).items().enumerate() {
                validate_column(errors, column.value, &path.index(index));
            }
        }
        if !is_repeated("selectableFields") {
            let path = path(&version, "selectableFields", "selectableFields");
            validate_selectable_fields(errors, &version.child("selectableFields"), schema, &path);
        }
    }
    validate_together(errors, &versions);
}

fn validate_together(errors: &mut Errors, versions: &Field<'_>) {
    let mut names: Vec<&str> =
        versions.items().filter_map(|version| version.value["name"].as_str()).collect();
    names.sort_unstable();
    if names.windows(2).any(|pair| pair[0] == pair[1]) {
        let detail = "must contain unique version names";
        errors.push(Error::invalid_whole(&versions.path, detail));
    }
    if versions.items().filter(|version| version.value["storage"] == true).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        errors.push(Error::invalid_whole(&versions.path, detail));
    }
}

fn validate_deprecation(errors: &mut Errors, version: &Field<'_>) {
    let warning = version.child("deprecationWarning");
    let Some(text) = warning.value.as_str() else { return };
    if !version.child("deprecated").is_true() {
        errors.invalid(&warning.path, text, "can only be set for deprecated versions");
        return;
    }
    if text.len() > DEPRECATION_WARNING_MAX {
        errors.invalid(&warning.path, text, "must be <= 256 characters long");
    }
    if text.is_empty() {
        errors.invalid(&warning.path, text, "must not be an empty string");
    }
    if let Some((index, _)) = text.char_indices().find(|(_, c)| c.is_control()) {
        let detail = format!(
            "must only contain printable UTF-8 characters; non-printable character found at index \
             {index}"
        );
        errors.invalid(&warning.path, text, &detail);
    }
}

/// Checks a path such as `.spec.replicas`. Returns whether it is one.
fn validate_json_path(errors: &mut Errors, text: &str, path: &Path) -> bool {
    if text.is_empty() {
        errors.required(path, "");
    } else if !text.starts_with('.') {
        errors.invalid(path, text, "must be a simple json path starting with .");
    }
    text.starts_with('.')
}

fn validate_scale(errors: &mut Errors, scale: &Value, path: &Path) {
    if scale.is_null() {
        return;
    }
    let rows: [(&str, &[&str], &str); 3] = [
        ("specReplicasPath", &[".spec."], "under .spec"),
        ("statusReplicasPath", &[".status."], "under .status"),
        ("labelSelectorPath", &[".spec.", ".status."], "under either .spec or .status"),
    ];
    for (name, roots, place) in rows {
        let text = scale[name].as_str().unwrap_or_default();
        if text.is_empty() && name == "labelSelectorPath" {
            continue;
        }
        let path = path.child(name);
        let is_path = validate_json_path(errors, text, &path);
        if is_path && !roots.iter().any(|root| text.starts_with(root)) {
            errors.invalid(&path, text, &format!("should be a json path {place}"));
        }
    }
}

fn validate_column(errors: &mut Errors, column: &Value, path: &Path) {
    let text = |name: &str| column[name].as_str().unwrap_or_default();
    if text("name").is_empty() {
        errors.required(&path.child("name"), "");
    }
    let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
    match text("type") {
        "" => errors.required(&path.child("type"), &detail),
        known if COLUMN_TYPES.contains(&known) => {}
        other => errors.invalid(&path.child("type"), other, &detail),
    }
    let format = text("format");
    if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
        let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
        errors.invalid(&path.child("format"), format, &detail);
    }
    validate_json_path(errors, text("jsonPath"), &path.child("JSONPath"));
}

fn validate_selectable_fields(
    errors: &mut Errors,
    fields: &Field<'_>,
    schema: &Value,
    path: &Path,
) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, field) in fields.items().enumerate() {
        let path = path.index(index).child("jsonPath");
        let text = field.value["jsonPath"].as_str().unwrap_or_default();
        if text.is_empty() {
            errors.required(&path, "");
            continue;
        }
        let steps = text.strip_prefix('.').unwrap_or_default().split('.');
        let found =
            steps.into_iter().try_fold(schema, |schema, step| schema["properties"].get(step));
        let Some(found) = found else {
            errors.invalid(&path, text, "is an invalid path: does not refer to a valid field");
            continue;
        };
        if text.starts_with(".metadata") {
            errors.invalid(&path, text, "must not point to fields in metadata");
        }
        if !matches!(found["type"].as_str(), Some("string" | "boolean" | "integer")) {
            let detail = "must point to a field of type string, boolean or integer. Enum string \
                          fields and strings with formats are allowed.";
            errors.invalid(&path, text, detail);
        }
        if seen.contains(&text) {
            errors.push(Error::duplicate(&path, text));
        } else {
            seen.push(text);
        }
    }
    if seen.len() > SELECTABLE_FIELDS_MAX {
        errors.push(Error::too_many(path, seen.len(), SELECTABLE_FIELDS_MAX));
    }
}

/// Validates `status.storedVersions`: objects must stay readable.
pub(super) fn validate_stored(errors: &mut Errors, stored: &Field<'_>, spec: &Field<'_>) {
    if stored.is_empty() {
        errors.invalid(&stored.path, Value::Null, "must have at least one stored version");
        return;
    }
    let versions = spec.child("versions");
    let is_stored = |name: &Value| stored.items().any(|known| known.value == name);
    for version in versions.items().filter(|version| version.value["storage"] == true) {
        let name = &version.value["name"];
        if !is_stored(name) {
            let name = name.as_str().unwrap_or_default();
            let detail = format!("must have the storage version {name}");
            errors.invalid(&stored.path, stored.value.clone(), &detail);
        }
    }
    for name in stored.items() {
        if versions.items().any(|version| version.value["name"] == *name.value) {
            continue;
        }
        let text = name.text();
        let detail = format!(
            "missing from spec.versions; {text} was previously a storage version, and must remain \
             in spec.versions until a storage migration ensures no data remains persisted in \
             {text} and removes {text} from status.storedVersions"
        );
        errors.invalid(&name.path, text, &detail);
    }
}
