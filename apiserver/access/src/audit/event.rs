//! The events of the audit log.

use bytes::Bytes;
use jiff::Timestamp;
use kontiki_api::user::UserInfo;
use kontiki_json::{Map, Value, json};

use super::{Level, Record, Request, ResponseInfo, Stage, source_ips};

/// The key prefix of the audit annotations that record the patches of admission webhooks.
const PATCH: &str = "patch.webhook.admission.k8s.io/";

/// Longer user agents are truncated, as in Kubernetes.
const USER_AGENT_BYTES_MAX: usize = 1024;

/// The event of a stage.
pub(super) fn build(
    record: &Record,
    stage: Stage,
    request: &Request<'_>,
    response: Option<&ResponseInfo>,
) -> Value {
    let info = request.info;
    let mut event = json!({
        "kind": "Event",
        "apiVersion": "audit.k8s.io/v1",
        "level": record.config.level.name(),
        "auditID": record.id,
        "stage": stage.name(),
        "requestURI": request.parts.uri.path_and_query().map_or("/", |uri| uri.as_str()),
        "verb": info.verb,
        "user": user(&record.user),
        "sourceIPs": source_ips(request),
        "userAgent": user_agent(request),
        "requestReceivedTimestamp": micro_time(request.received),
        "stageTimestamp": micro_time(Timestamp::now()),
    });
    if *request.user != record.user || record.impersonation_constraint.is_some() {
        event["impersonatedUser"] = user(request.user);
    }
    if let Some(constraint) = record.impersonation_constraint {
        event["authenticationMetadata"] = json!({"impersonationConstraint": constraint});
    }
    if info.is_resource {
        event["objectRef"] = reference(record, request);
    }
    // As in Kubernetes, only bodies of resource requests are logged. Other endpoints send and
    // receive private keys.
    if info.is_resource
        && record.logs_request_body()
        && let Some(body) = record.request_object.as_ref().and_then(parsed)
    {
        // A patch is logged unchanged, even if it contains `managedFields`.
        event["requestObject"] = if info.verb == "patch" { body } else { redacted(body, record) };
    }
    if let Some(response) = response {
        add_response(&mut event, record, response, info.is_resource);
    }
    if stage != Stage::RequestReceived {
        // Patches of webhooks show parts of the object.
        let shows = |key: &str| record.config.level >= Level::Request || !key.starts_with(PATCH);
        let shown = request.annotations.iter().filter(|(key, _)| shows(key));
        let shown: Map =
            shown.map(|(key, value)| (key.to_string(), value.as_str().into())).collect();
        if !shown.is_empty() {
            event["annotations"] = shown.into();
        }
    }
    event
}

fn add_response(event: &mut Value, record: &Record, response: &ResponseInfo, is_resource: bool) {
    let mut status = json!({"metadata": {}, "code": response.code});
    let body = response.body.as_ref().and_then(parsed).filter(Value::is_object);
    if let Some(body) = body.as_ref().filter(|body| body["kind"] == "Status") {
        for field in ["status", "message", "reason", "details"] {
            if !body[field].is_null() {
                status[field] = body[field].clone();
            }
        }
    }
    event["responseStatus"] = status;
    if let Some(body) = body.filter(|_| is_resource && record.logs_response_body()) {
        event["responseObject"] = redacted(body, record);
    }
}

/// Parses a body that is a JSON object, or an array such as a JSON patch.
fn parsed(bytes: &Bytes) -> Option<Value> {
    Value::parse(bytes).ok().filter(|body| body.is_object() || body.is_array())
}

fn user_agent(request: &Request<'_>) -> String {
    let header = request.parts.headers.get(http::header::USER_AGENT);
    let bytes = header.map(http::HeaderValue::as_bytes).unwrap_or_default();
    let kept = String::from_utf8_lossy(&bytes[..bytes.len().min(USER_AGENT_BYTES_MAX)]);
    if bytes.len() > USER_AGENT_BYTES_MAX {
        format!("{kept}...TRUNCATED")
    } else {
        kept.into_owned()
    }
}

/// Removes `managedFields` from an object, a list or a table if the audit policy omits them.
fn redacted(mut object: Value, record: &Record) -> Value {
    if record.config.omits_managed_fields {
        remove_managed_fields(&mut object);
        for item in object.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
            remove_managed_fields(item);
        }
        let rows = object.get_mut("rows").and_then(Value::as_array_mut).into_iter().flatten();
        rows.filter_map(|row| row.get_mut("object")).for_each(remove_managed_fields);
    }
    object
}

fn remove_managed_fields(object: &mut Value) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.shift_remove("managedFields");
    }
}

/// Returns the `objectRef` of a request. Fields that the URL lacks are taken from the body.
fn reference(record: &Record, request: &Request<'_>) -> Value {
    let info = request.info;
    let from_url = [
        ("resource", info.resource.as_str()),
        ("namespace", &info.namespace),
        ("name", &info.name),
        ("apiGroup", &info.group),
        ("apiVersion", &info.version),
        ("subresource", &info.subresource),
    ];
    let from_body = record.object_fields.iter().map(|(key, value)| (*key, value.as_str()));
    let mut reference = Map::new();
    for (key, value) in from_url.into_iter().chain(from_body) {
        if !value.is_empty() && reference.get(key).is_none() {
            reference.insert(key, value.into());
        }
    }
    Value::Object(reference)
}

fn user(user: &UserInfo) -> Value {
    let mut redacted = Map::new();
    redacted.insert("username", user.name.as_str().into());
    if !user.uid.is_empty() {
        redacted.insert("uid", user.uid.as_str().into());
    }
    redacted.insert("groups", user.groups.clone().into());
    if !user.extra.is_empty() {
        redacted.insert("extra", json!(user.extra));
    }
    Value::Object(redacted)
}

/// A time as `metav1.MicroTime`.
pub(super) fn micro_time(at: Timestamp) -> String {
    format!("{at:.6}")
}
