//! Rules of `metadata`: which fields the server sets, keeps and validates.

use jiff::Timestamp;
use kontiki_access::request_info::RequestInfo;
use kontiki_api::{
    Status,
    field::{self, Path},
    meta, names,
    status::{ConflictReason, OPTIMISTIC_LOCK_ERROR},
};
use kontiki_json::{CompactString, Map, Value};

use crate::{
    cache::{ObjectRef, Resource},
    request_annotations::RequestAnnotations,
};

/// Finalizers without a domain in their names.
const STANDARD_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
/// Limit for the size of all annotations of an object.
const ANNOTATION_BYTES_MAX: usize = 256 << 10;

/// Checks namespace and name of an object against the URL, and sets them if they are missing.
pub fn match_request(
    object: &mut Value,
    info: &RequestInfo,
    resource: &Resource,
) -> Result<(), Status> {
    match_namespace(object, resource.scope(&info.namespace))?;
    if info.verb == "create" || info.name.is_empty() {
        return Ok(());
    }
    let name = meta::name(object);
    if name.is_empty() {
        meta::metadata_mut(object).insert("name", info.name.as_str().into());
    } else if name != info.name {
        return Err(Status::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            info.name
        )));
    }
    Ok(())
}

/// Sets the namespace of the request, or checks that the object has the same. For cluster-scoped
/// resources (`namespace` is empty) the field is removed.
pub fn match_namespace(object: &mut Value, namespace: &str) -> Result<(), Status> {
    match meta::namespace(object) {
        own if own == namespace => {}
        _ if namespace.is_empty() => meta::set(object, "namespace", None),
        "" => meta::set(object, "namespace", Some(namespace.into())),
        _ => {
            return Err(Status::bad_request(
                "the namespace of the provided object does not match the namespace sent on the \
request",
            ));
        }
    }
    Ok(())
}

/// Checks namespace and name of an object against the one that is written.
pub fn match_target(object: &mut Value, target: ObjectRef<'_>) -> Result<(), Status> {
    match_namespace(object, target.namespace)?;
    let name = meta::name(object);
    if !name.is_empty() && name != target.name {
        return Err(Status::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            target.name
        )));
    }
    Ok(())
}

/// Sets the fields that the server decides on for a new object (upstream's
/// `FillObjectMetaSystemFields`).
pub fn fill_system_fields(object: &mut Value, uid: &str, now: Timestamp, has_generation: bool) {
    let metadata = meta::metadata_mut(object);
    for field in ["selfLink", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        metadata.shift_remove(field);
    }
    metadata.insert("uid", uid.into());
    metadata.insert("creationTimestamp", meta::time(now).into());
    if has_generation {
        metadata.insert("generation", 1.into());
    }
}

/// Checks the preconditions `uid` and `resourceVersion` and restores the fields that an update
/// cannot change. `managedFields` are the business of [`super::field_manager`].
pub fn keep_system_fields(
    object: &mut Value,
    old: &Value,
    resource: &Resource,
) -> Result<(), Status> {
    let row = &resource.row;
    let conflict = |why: &str| {
        let reason = ConflictReason::PreconditionFailed;
        Status::conflict(reason, &row.group, &row.resource, meta::name(old), why)
    };
    let uid = meta::uid(object);
    if !uid.is_empty() && uid != meta::uid(old) {
        return Err(conflict(&format!(
            "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
            meta::uid(old)
        )));
    }
    let version = meta::resource_version(object);
    if version.is_empty() || version == "0" {
        if !resource.strategy.allow_unconditional_update() {
            let error = field::Error::invalid(
                &Path::new("metadata").child("resourceVersion"),
                if version.is_empty() { Value::from(0) } else { Value::from(version) },
                "must be specified for an update",
            );
            return Err(Status::invalid(&row.group, &row.kind, meta::name(old), &error.into()));
        }
    } else if version != meta::resource_version(old) {
        return Err(conflict(OPTIMISTIC_LOCK_ERROR));
    }
    let kept = old["metadata"].clone();
    let metadata = meta::metadata_mut(object);
    for field in [
        "name",
        "namespace",
        "uid",
        "selfLink",
        "generateName",
        "creationTimestamp",
        "generation",
        "resourceVersion",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
    ] {
        match kept.get(field) {
            Some(value) => metadata.insert(field, value.clone()),
            None => metadata.shift_remove(field),
        };
    }
    Ok(())
}

/// Increments `metadata.generation`: the spec has changed.
pub fn increment_generation(object: &mut Value) {
    // The creator chooses the first generation of some kinds. A negative one would fail each later
    // update, also the removal of a finalizer.
    let next = meta::generation(object).saturating_add(1);
    meta::metadata_mut(object).insert("generation", next.into());
}

/// Checks the metadata of an object that is about to be written.
pub fn validate(object: &Value, old: Option<&Value>, resource: &Resource) -> field::Errors {
    let mut errors = field::Errors::new();
    let path = Path::new("metadata");
    let name = meta::name(object);
    if old.is_none() {
        let generate = meta::text(object, "generateName");
        if !generate.is_empty() {
            let wrong = resource.strategy.validate_name(generate, true);
            errors.invalid_each(&path.child("generateName"), generate, wrong);
        }
        if name.is_empty() {
            let detail = "name or generateName is required";
            errors.push(field::Error::required(&path.child("name"), detail));
        } else {
            let wrong = resource.strategy.validate_name(name, false);
            errors.invalid_each(&path.child("name"), name, wrong);
        }
    }
    let generation = meta::generation(object);
    if generation < 0 {
        errors.push(field::Error::invalid(&path.child("generation"), generation, names::NEGATIVE));
    }
    let metadata = &object["metadata"];
    validate_labels(metadata, &path, &mut errors);
    validate_annotations(metadata, &path, &mut errors);
    validate_owner_references(metadata, &path, &mut errors);
    validate_finalizers(object, &path.child("finalizers"), &mut errors);
    if resource.strategy.requires_qualified_finalizers() {
        validate_finalizer_domains(object, old, &path.child("finalizers"), &mut errors);
    }
    if let Some(old) = old
        && meta::is_deleting(old)
    {
        let known = meta::finalizers(old);
        let added: Vec<&str> = meta::finalizers(object)
            .into_iter()
            .filter(|finalizer| !known.contains(finalizer))
            .collect();
        if !added.is_empty() {
            errors.push(field::Error::forbidden(
                &path.child("finalizers"),
                format!(
                    "no new finalizers can be added if the object is being deleted, found new \
finalizers []string{{{}}}",
                    added.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ")
                ),
            ));
        }
    }
    errors
}

fn entries<'a>(
    metadata: &'a Value,
    field: &str,
) -> impl Iterator<Item = (&'a CompactString, &'a Value)> {
    metadata.get(field).and_then(Value::as_object).into_iter().flat_map(Map::iter)
}

fn validate_labels(metadata: &Value, path: &Path, errors: &mut field::Errors) {
    let path = path.child("labels");
    for (key, value) in entries(metadata, "labels") {
        errors.invalid_each(&path, key, names::qualified_name(key));
        let value = value.as_str().unwrap_or_default();
        errors.invalid_each(&path, value, names::label_value(value));
    }
}

fn validate_annotations(metadata: &Value, path: &Path, errors: &mut field::Errors) {
    let path = path.child("annotations");
    let mut bytes = 0;
    for (key, value) in entries(metadata, "annotations") {
        errors.invalid_each(&path, key, names::qualified_name(&key.to_lowercase()));
        bytes += key.len() + value.as_str().unwrap_or_default().len();
    }
    if bytes > ANNOTATION_BYTES_MAX {
        errors.push(field::Error::too_long(&path, ANNOTATION_BYTES_MAX));
    }
}

/// Checks the names; `orphan` and `foregroundDeletion` exclude each other.
fn validate_finalizers(object: &Value, path: &Path, errors: &mut field::Errors) {
    let finalizers = meta::finalizers(object);
    for finalizer in &finalizers {
        errors.invalid_each(path, finalizer, names::qualified_name(finalizer));
    }
    if finalizers.contains(&"orphan") && finalizers.contains(&"foregroundDeletion") {
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.push(field::Error::invalid(path, finalizers, detail));
    }
}

/// Checks that finalizers have a domain or are standard ones.
fn validate_finalizer_domains(
    object: &Value,
    old: Option<&Value>,
    path: &Path,
    errors: &mut field::Errors,
) {
    let known = old.map(meta::finalizers).unwrap_or_default();
    for (index, finalizer) in meta::finalizers(object).into_iter().enumerate() {
        let is_plain = !finalizer.contains('/') && !STANDARD_FINALIZERS.contains(&finalizer);
        // Finalizers that are stored already stay valid.
        if is_plain && !known.contains(&finalizer) {
            let detail = "name is neither a standard finalizer name nor is it fully qualified";
            errors.push(field::Error::invalid(&path.index(index), finalizer, detail));
        }
    }
}

/// An owner reference with its fields in the order of the Go type, as messages show it.
fn ordered_owner_reference(owner: &Value) -> Value {
    let fields = ["apiVersion", "kind", "name", "uid", "controller", "blockOwnerDeletion"];
    let present = fields.into_iter().filter_map(|field| Some((field, owner.get(field)?.clone())));
    present.map(|(field, value)| (field.to_owned(), value)).collect::<Map>().into()
}

/// Removes duplicate owner references; returns the UIDs of those removed.
fn dedup_owner_references(object: &mut Value) -> Vec<String> {
    let owners = object["metadata"].get_mut("ownerReferences").and_then(Value::as_array_mut);
    let Some(owners) = owners.filter(|owners| owners.len() > 1) else { return Vec::new() };
    let (mut kept, mut repeated) = (Vec::with_capacity(owners.len()), Vec::new());
    for owner in owners.drain(..) {
        if kept.contains(&owner) {
            repeated.push(owner["uid"].as_str().unwrap_or_default().to_owned());
        } else {
            kept.push(owner);
        }
    }
    *owners = kept;
    repeated
}

/// Removes duplicate owner references with a warning. `admitted` is set after mutating admission.
pub fn dedup_owner_references_and_warn(
    object: &mut Value,
    notes: &RequestAnnotations,
    admitted: bool,
) {
    let repeated = dedup_owner_references(object);
    if repeated.is_empty() {
        return;
    }
    let when = if admitted { " after mutating admission happens" } else { "" };
    notes.warn(format!(
        ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner \
references in 1.20+, and may reject such requests as early as 1.24; please fix your \
requests; duplicate UID(s) observed: {}",
        repeated.join(", ")
    ));
}

/// Validates the owner references. Errors name the list, not the index in it, as upstream.
fn validate_owner_references(metadata: &Value, path: &Path, errors: &mut field::Errors) {
    let path = path.child("ownerReferences");
    let owners = metadata["ownerReferences"].as_array().map_or(&[][..], Vec::as_slice);
    let mut controller: Option<String> = None;
    for owner in owners {
        let text = |field: &str| owner[field].as_str().unwrap_or_default();
        let version = text("apiVersion");
        let is_version = !version.is_empty() && !version.ends_with('/');
        if !is_version || version.matches('/').count() > 1 {
            let detail = "version must not be empty";
            errors.push(field::Error::invalid(&path.child("apiVersion"), version, detail));
        }
        for name in ["kind", "name", "uid"].into_iter().filter(|name| text(name).is_empty()) {
            errors.push(field::Error::invalid(&path.child(name), "", "must not be empty"));
        }
        if (version, text("kind")) == ("v1", "Event") {
            let detail = "/v1, Kind=Event is disallowed from being an owner";
            errors.push(field::Error::invalid(&path, ordered_owner_reference(owner), detail));
        }
        if owner["controller"] != true {
            continue;
        }
        let own = format!("{}/{}", text("kind"), text("name"));
        let Some(first) = &controller else {
            controller = Some(own);
            continue;
        };
        let detail = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for \
{first} and {own}"
        );
        let shown: Vec<Value> = owners.iter().map(ordered_owner_reference).collect();
        errors.push(field::Error::invalid(&path, shown, detail));
    }
}
