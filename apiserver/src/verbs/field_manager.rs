//! Keeps `managedFields` in every write.
//!
//! They are computed when the object is decoded, patched and has its defaults, before admission and
//! strategy change it: what those set belongs to no manager. Admission sees `managedFields`, and its
//! changes to them stay if they are valid.

use kontiki_api::{
    Status, field,
    managed_fields::{self, Convert, ManagedFields, RequestScope},
    meta,
};
use kontiki_json::Value;
use kontiki_resources::conversion;

use crate::{
    cache::{Resource, ResourceStrategy},
    conversion_webhooks::Fallback,
    request_context::RequestContext,
    server_state::ServerState,
    writer::{ManagedFieldsMode, Writer},
};

/// Longest name of a field manager.
const NAME_BYTES_MAX: usize = managed_fields::MANAGER_BYTES_MAX;

/// Validates `fieldManager` and `force`; errors name `kind`, the type of the verb's options.
pub fn validate_options(context: &RequestContext, kind: &str, applies: bool) -> Result<(), Status> {
    let mut errors = field::Errors::new();
    let path = field::Path::new("fieldManager");
    let manager = context.query.get("fieldManager").unwrap_or_default();
    if applies && manager.is_empty() {
        errors.push(field::Error::required(&path, "is required for apply patch"));
    }
    if !applies && kind == "PatchOptions" && context.query.get("force").is_some() {
        let detail = "may not be specified for non-apply patch";
        errors.push(field::Error::forbidden(&field::Path::new("force"), detail));
    }
    if manager.len() > NAME_BYTES_MAX {
        errors.push(field::Error::too_long(&path, NAME_BYTES_MAX));
    }
    if let Some((at, letter)) = manager.char_indices().find(|(_, letter)| letter.is_control()) {
        let detail =
            format!("should only contain printable characters: {letter:?} at position {at}");
        errors.push(field::Error::invalid(&path, manager, detail));
    }
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid("meta.k8s.io", kind, "", &errors))
}

/// The type information for field management of a resource or subresource; `None` for kinds without
/// a schema.
pub fn scope<'a>(
    writer: &'a Writer,
    resource: &'a Resource,
    api_version: &'a str,
    subresource: &'a str,
) -> Option<RequestScope<'a>> {
    let row = &resource.row;
    let (schema, type_id) = resource.types()?;
    let convert: Convert<'a> = match &resource.strategy {
        ResourceStrategy::Builtin(_) => &|object: &Value, from: &str, to: &str| {
            let mut object = object.clone();
            conversion::convert(from, to, &mut object).then_some(object)
        },
        ResourceStrategy::Custom(_) if resource.converted.is_some() => writer.conversions.convert(),
        // All versions have the same fields.
        ResourceStrategy::Custom(_) => &|object: &Value, _: &str, to: &str| {
            let mut object = object.clone();
            object["apiVersion"] = to.into();
            Some(object)
        },
    };
    Some(RequestScope {
        schema,
        type_id,
        api_version,
        kind: &row.kind,
        subresource,
        filter: resource.strategy.reset_fields_filter(subresource),
        convert,
    })
}

/// Updates `managedFields` of a new or changed object and returns them.
pub fn track_update(
    writer: &Writer,
    resource: &Resource,
    subresource: &str,
    old: Option<&Value>,
    new: &mut Value,
) -> Option<Value> {
    if writer.managed_fields == ManagedFieldsMode::Update {
        let api_version = resource.row.api_version();
        if let Some(scope) = scope(writer, resource, &api_version, subresource) {
            managed_fields::update(&scope, old, new, &writer.manager, writer.now);
        }
    }
    new["metadata"].get("managedFields").cloned()
}

/// Like `track_update`, but calls the conversion webhook if managers own fields in other versions.
pub async fn track_converted_update(
    state: &ServerState,
    writer: &Writer,
    resource: &Resource,
    subresource: &str,
    old: &Value,
    new: &mut Value,
) -> Result<Option<Value>, Status> {
    loop {
        let mut tracked = new.clone();
        let managed = track_update(writer, resource, subresource, Some(old), &mut tracked);
        let lacking = state.converters.complete(&writer.conversions, Fallback::Approximate);
        if !lacking.await? {
            *new = tracked;
            return Ok(managed);
        }
    }
}

/// Returns the `managedFields` that mutating admission has left in an object, or else the `tracked`
/// ones, with a warning, if it has made them invalid.
pub fn admitted(writer: &Writer, object: &Value, tracked: Option<Value>) -> Option<Value> {
    let left = object["metadata"].get("managedFields");
    if left == tracked.as_ref() {
        return tracked;
    }
    let Some(Err(error)) = left.map(ManagedFields::decode) else { return left.cloned() };
    writer.annotations.warn(format!(
        ".metadata.managedFields was in an invalid state after admission; this could be caused by \
         an outdated mutating admission controller; please fix your requests: {error}"
    ));
    tracked
}

/// Sets the computed `managedFields`. Entries that have not changed keep their time.
pub fn set_managed_fields(new: &mut Value, old: &Value, owners: Option<Value>) {
    meta::set(new, "managedFields", owners);
    managed_fields::keep_timestamps_if_unchanged(new, old);
}
