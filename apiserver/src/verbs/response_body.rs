//! Response bodies in the negotiated format.

use bytes::Bytes;
use http::{Response, StatusCode};
use jiff::Timestamp;
use kontiki_api::Status;
use kontiki_base::query::Query;
use kontiki_json::{Value, json};
use kontiki_raft::types::Revision;
use kontiki_resources::printers::{self, TableConvertor};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::negotiation::{Encoding, Form, NegotiatedFormat};
use crate::{
    cache::Resource,
    response::{self, Body, REVISION_HEADER},
};

/// Responds with one object of a resource.
pub fn object(
    code: StatusCode,
    resource: &Resource,
    json: Bytes,
    format: NegotiatedFormat,
    query: &Query,
) -> Result<Response<Body>, Status> {
    match format.form {
        Form::Object => return encode(code, json, format),
        Form::Metadata => return encode(code, partial_json(&json, format.meta), format),
        Form::Table => {}
    }
    let value = Value::parse(&json).map_err(|error| {
        Status::internal_error(&format!("cannot read back the object: {error}"))
    })?;
    let metadata = json!({"resourceVersion": value["metadata"]["resourceVersion"]});
    let shaped = table(resource, std::slice::from_ref(&value), query, &metadata, format.meta);
    encode(code, shaped.to_string().into(), format)
}

/// Responds with a list of objects that are not stored.
pub fn list(
    resource: &Resource,
    objects: &[Value],
    format: NegotiatedFormat,
    query: &Query,
) -> Result<Response<Body>, Status> {
    let row = &resource.row;
    let list = match format.form {
        Form::Object => json!({
            "kind": row.list_kind, "apiVersion": row.api_version(), "metadata": {},
            "items": objects,
        }),
        Form::Table => table(resource, objects, query, &json!({}), format.meta),
        Form::Metadata => json!({
            "kind": "PartialObjectMetadataList", "apiVersion": format.meta, "metadata": {},
            "items": objects.iter().map(|one| metadata_only(one, format.meta)).collect::<Vec<_>>(),
        }),
    };
    encode(StatusCode::OK, list.to_string().into(), format)
}

/// Responds with an object that is not stored; its format is never a table.
pub fn value(
    code: StatusCode,
    value: &Value,
    format: NegotiatedFormat,
) -> Result<Response<Body>, Status> {
    let json = Bytes::from(value.to_string());
    let shaped =
        if format.form == Form::Metadata { partial_json(&json, format.meta) } else { json };
    encode(code, shaped, format)
}

/// Responds with JSON, converted to YAML if that was negotiated.
pub fn encode(
    code: StatusCode,
    json: Bytes,
    format: NegotiatedFormat,
) -> Result<Response<Body>, Status> {
    // Protobuf is encoded by the pipeline's `encode_response`.
    if format.encoding != Encoding::Yaml {
        return Ok(response::json(code, json));
    }
    let value = Value::parse(&json).map_err(|error| {
        Status::internal_error(&format!("cannot read back the object: {error}"))
    })?;
    let text = serde_saphyr::to_string(&value)
        .map_err(|error| Status::internal_error(&format!("cannot write YAML: {error}")))?;
    Ok(response::typed(code, "application/yaml", Body::full(text)))
}

/// A `Table` of objects.
pub fn table(
    resource: &Resource,
    objects: &[Value],
    query: &Query,
    metadata: &Value,
    meta: &str,
) -> Value {
    let mut table =
        resource.table_convertor().table(objects, include(query), Timestamp::now(), meta);
    table["metadata"] = metadata.clone();
    table
}

/// The `includeObject` of a table request.
pub fn include(query: &Query) -> printers::IncludeObject {
    match query.get("includeObject") {
        Some("None") => printers::IncludeObject::None,
        Some("Object") => printers::IncludeObject::Object,
        _ => printers::IncludeObject::Metadata,
    }
}

/// Responds with a Scale.
pub fn scale(
    scale: &Value,
    format: NegotiatedFormat,
    query: &Query,
) -> Result<Response<Body>, Status> {
    let json = Bytes::from(scale.to_string());
    let shaped = match format.form {
        Form::Object => json,
        Form::Metadata => partial_json(&json, format.meta),
        Form::Table => {
            let scales = std::slice::from_ref(scale);
            let now = Timestamp::now();
            let mut table = printers::SCALE.table(scales, include(query), now, format.meta);
            table["metadata"] = json!({"resourceVersion": scale["metadata"]["resourceVersion"]});
            table.to_string().into()
        }
    };
    encode(StatusCode::OK, shaped, format)
}

/// `PartialObjectMetadata` of an object, as bytes.
pub fn partial_json(object: &[u8], meta: &str) -> Bytes {
    #[derive(Deserialize)]
    struct MetadataOnly<'a> {
        #[serde(borrow)]
        metadata: &'a RawValue,
    }
    let metadata =
        serde_json::from_slice::<MetadataOnly<'_>>(object).map(|parts| parts.metadata.get());
    let kind = format!(r#"{{"kind":"PartialObjectMetadata","apiVersion":"{meta}""#);
    format!(r#"{kind},"metadata":{}}}"#, metadata.unwrap_or("{}")).into()
}

/// `PartialObjectMetadata` of an object.
pub fn metadata_only(object: &Value, meta: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": meta,
        "metadata": object["metadata"],
    })
}

/// Adds the revision of the write as a header.
pub fn with_revision(mut response: Response<Body>, revision: Revision) -> Response<Body> {
    response.headers_mut().insert(REVISION_HEADER, response::unindexed(revision.0.into()));
    response
}
