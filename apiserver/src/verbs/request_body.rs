//! Reads request bodies: JSON, YAML or protobuf, checked against the kind's schema.

use bytes::Bytes;
use http::header;
use kontiki_access::audit::Record;
use kontiki_api::{
    Status,
    yaml::{self, DuplicateKeys},
};
use kontiki_json::Value;
use kontiki_resources::{
    protobuf,
    schema::{self, ExpectedKind, FieldValidation, GroupVersionKind},
};

use crate::{cache::Resource, request_context::RequestContext};

/// Media types of objects.
const ACCEPTED: [&str; 3] = ["application/json", "application/yaml", protobuf::MEDIA_TYPE];

/// The media type without parameters; JSON if there is none.
pub fn media_type(context: &RequestContext) -> &str {
    let media_type = context.header(header::CONTENT_TYPE);
    match media_type.split(';').next().unwrap_or_default().trim() {
        "" => "application/json",
        media_type => media_type,
    }
}

/// A body as JSON, and the duplicate keys of its YAML.
type Text = (Bytes, DuplicateKeys);

/// Reads the body as JSON, converted if it has another accepted type.
pub async fn read_json(context: &mut RequestContext) -> Result<Bytes, Status> {
    let unreadable = |error: &yaml::Error, _: &[u8]| {
        Status::bad_request(format!("error converting YAML to JSON: {error}"))
    };
    read_text(context, unreadable).await.map(|(json, _)| json)
}

async fn read_text(
    context: &mut RequestContext,
    unreadable: impl Fn(&yaml::Error, &[u8]) -> Status,
) -> Result<Text, Status> {
    let media_type = media_type(context);
    if !ACCEPTED.contains(&media_type) {
        return Err(Status::unsupported_media_type(&ACCEPTED));
    }
    let (is_json, is_yaml) = (media_type == ACCEPTED[0], media_type == ACCEPTED[1]);
    let body = context.read_body().await?;
    if is_json || body.is_empty() {
        return Ok((body, DuplicateKeys::default()));
    }
    let (value, repeated) = if is_yaml {
        let read = yaml::text(&body).and_then(|text| yaml::first(&text));
        let document = read.map_err(|error| unreadable(&error, &body))?;
        (document.value, document.duplicate_keys)
    } else {
        let read = protobuf::to_json(&body);
        (read.map_err(|error| Status::bad_request(error.to_string()))?, DuplicateKeys::default())
    };
    let json = Bytes::from(value.to_string());
    if context.audit.as_ref().is_some_and(Record::logs_request_body) {
        context.annotations.keep_request(&json);
    }
    Ok((json, repeated))
}

/// Decodes a body before its turn, without a schema. Returns `None` for one that its reader will
/// refuse, and for YAML, whose aliases can make a small body costly.
pub(crate) fn preview(context: &RequestContext, body: &[u8]) -> Option<Value> {
    match media_type(context) {
        "application/json" => Value::parse(body).ok(),
        protobuf::MEDIA_TYPE => protobuf::to_json(body).ok(),
        _ => None,
    }
}

/// Reads an object of the resource's kind.
pub async fn read_object(
    context: &mut RequestContext,
    resource: &Resource,
) -> Result<Value, Status> {
    read_kind(context, &*resource.row).await
}

/// Reads an object of any kind, stored or not.
pub async fn read_kind<'a>(
    context: &mut RequestContext,
    expected: impl Into<ExpectedKind<'a>>,
) -> Result<Value, Status> {
    let expected = expected.into();
    let unreadable = |error: &yaml::Error, body: &[u8]| {
        schema::unrecognized(expected.name, body, &error.to_string())
    };
    let (json, repeated) = read_text(context, unreadable).await?;
    let decoded = schema::decode_yaml(expected, &json, &repeated, field_validation(context)?)?;
    context.warnings.extend(decoded.warnings);
    if let Some(record) = &mut context.audit {
        record.note_object(&decoded.object);
    }
    Ok(decoded.object)
}

/// Decodes a JSON body.
pub fn decode<'a>(
    context: &mut RequestContext,
    expected: impl Into<ExpectedKind<'a>>,
    body: &[u8],
) -> Result<Value, Status> {
    let decoded = schema::decode(expected, body, field_validation(context)?)?;
    context.warnings.extend(decoded.warnings);
    if let Some(record) = &mut context.audit {
        record.note_object(&decoded.object);
    }
    Ok(decoded.object)
}

/// The `fieldValidation` of the request.
pub fn field_validation(context: &RequestContext) -> Result<FieldValidation, Status> {
    let options = match context.info.verb {
        "update" => "UpdateOptions",
        "patch" => "PatchOptions",
        _ => "CreateOptions",
    };
    FieldValidation::parse(context.query.get("fieldValidation").unwrap_or_default(), options)
}

/// The kind of a resource, as the schema module names it.
pub fn expected(resource: &Resource) -> GroupVersionKind<'_> {
    GroupVersionKind {
        group: &resource.row.group,
        version: &resource.row.version,
        kind: &resource.row.kind,
    }
}
