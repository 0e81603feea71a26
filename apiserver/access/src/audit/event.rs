//! The events of the audit log.

use bytes::Bytes;
use jiff::Timestamp;
use kontiki_api::user::UserInfo;
use kontiki_json::{Map, Value, json};

use super::{Level, Record, Request, ResponseInfo, Stage, source_ips};

/// How the annotations for patches of admission webhooks begin.
const PATCH: &str = "patch.webhook.admission.k8s.io/";

/// The event of a stage.
pub(super) fn build(
    record: &Record,
    stage: Stage,
    request: &Request<'_>,
    response: Option<&ResponseInfo>,
) -> Value {
    let info = request.info;
    let user_agent = request.parts.headers.get(http::header::USER_AGENT);
    let user_agent = user_agent.and_then(|value| value.to_str().ok()).unwrap_or_default();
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
        "userAgent": user_agent,
        "requestReceivedTimestamp": micro_time(request.received),
        "stageTimestamp": micro_time(Timestamp::now()),
    });
    if *request.user != record.user {
        event["impersonatedUser"] = user(request.user);
    }
    if info.is_resource {
        event["objectRef"] = reference(request);
    }
    if record.config.level >= Level::Request
        && let Some(object) = record.request_object.as_ref().and_then(parsed)
    {
        event["requestObject"] = redacted(object, record);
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

/// Only bodies of resources are logged, as upstream: other paths answer with private keys.
fn add_response(event: &mut Value, record: &Record, response: &ResponseInfo, is_resource: bool) {
    let mut status = json!({"metadata": {}, "code": response.code});
    let body = response.body.as_ref().and_then(parsed);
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

fn parsed(bytes: &Bytes) -> Option<Value> {
    Value::parse(bytes).ok().filter(Value::is_object)
}

/// An object as the policy wants it redacted.
fn redacted(mut object: Value, record: &Record) -> Value {
    if record.config.omits_managed_fields {
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.shift_remove("managedFields");
        }
        for item in object["items"].as_array_mut().into_iter().flatten() {
            if let Some(metadata) = item["metadata"].as_object_mut() {
                metadata.shift_remove("managedFields");
            }
        }
    }
    object
}

fn reference(request: &Request<'_>) -> Value {
    let info = request.info;
    let fields = [
        ("resource", info.resource.as_str()),
        ("namespace", &info.namespace),
        ("name", &info.name),
        ("apiGroup", &info.group),
        ("apiVersion", &info.version),
        ("subresource", &info.subresource),
    ];
    let set = fields.into_iter().filter(|(_, value)| !value.is_empty());
    Value::Object(set.map(|(key, value)| (key.to_owned(), value.into())).collect())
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
