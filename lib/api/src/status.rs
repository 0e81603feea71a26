//! `metav1.Status`: the body of all error responses and of some successful ones.
//!
//! Codes, reasons and messages are those of Kubernetes: clients depend on the reason, and users
//! search for the message. All of them are created here.

mod conflict;

use std::borrow::Cow;

use kontiki_json::{Map, Value, json};

pub use conflict::ConflictReason;

use crate::{
    catalogue::{ApiResource, GroupKind, GroupResource},
    field,
};

/// One cause among the details of a Status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// Machine-readable, e.g. `FieldValueRequired`.
    pub reason: String,
    pub message: String,
    /// Path of the field; empty if the cause is not a field.
    pub field: String,
}

/// The object that a Status refers to, and the causes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    pub name: String,
    pub group: String,
    /// Plural resource name, or kind for `Invalid`.
    pub kind: String,
    pub uid: String,
    pub causes: Vec<Cause>,
    /// When the client should retry; 0 if it should not.
    pub retry_after_seconds: u32,
}

/// The result of a request that does not return an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub code: u16,
    /// Machine-readable reason; empty for a success. Webhooks may give reasons of their own.
    pub reason: Cow<'static, str>,
    pub message: String,
    /// The object that it refers to.
    pub details: Option<Box<Details>>,
    /// `metadata.continue`: the token to continue a list whose own token has expired.
    pub continue_token: Option<Box<str>>,
    /// What it conflicts with, for log and metrics; not sent.
    pub conflict: Option<ConflictReason>,
}

/// The reason of a conflict when the object was modified in the meantime.
pub const OPTIMISTIC_LOCK_ERROR: &str = "the object has been modified; please apply your changes to the latest \
version and try again";

impl std::fmt::Display for Status {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Status {}

impl Status {
    fn without_details(code: u16, reason: &'static str, message: impl Into<String>) -> Status {
        Status {
            code,
            reason: reason.into(),
            message: message.into(),
            details: None,
            continue_token: None,
            conflict: None,
        }
    }

    fn with_details(
        code: u16,
        reason: &'static str,
        (group, resource, name): (&str, &str, &str),
        message: String,
    ) -> Status {
        let details = Details {
            name: name.to_owned(),
            group: group.to_owned(),
            kind: resource.to_owned(),
            ..Details::default()
        };
        let details = Some(Box::new(details));
        Status { details, ..Status::without_details(code, reason, message) }
    }

    /// The same with the reason that log and metrics show.
    #[must_use]
    pub fn because(self, reason: ConflictReason) -> Status {
        Status { conflict: Some(reason), ..self }
    }

    /// A success about one object, such as its deletion.
    pub fn success(group: &str, resource: &str, name: &str, uid: &str) -> Status {
        let details = Details {
            name: name.to_owned(),
            group: group.to_owned(),
            kind: resource.to_owned(),
            uid: uid.to_owned(),
            ..Details::default()
        };
        let details = Some(Box::new(details));
        Status {
            code: 200,
            reason: Cow::default(),
            message: String::new(),
            details,
            continue_token: None,
            conflict: None,
        }
    }

    /// 400: the request is invalid.
    pub fn bad_request(message: impl Into<String>) -> Status {
        Status::without_details(400, "BadRequest", message)
    }

    /// 401: the request is not authenticated.
    pub fn unauthorized() -> Status {
        Status::without_details(401, "Unauthorized", "Unauthorized")
    }

    /// 403: `pods "NAME" is forbidden: REASON`.
    pub fn forbidden(group: &str, resource: &str, name: &str, reason: &str) -> Status {
        let message = match (resource.is_empty(), name.is_empty()) {
            (true, _) => format!("forbidden: {reason}"),
            (false, true) => {
                format!("{} is forbidden: {reason}", GroupResource { group, resource })
            }
            (false, false) => {
                format!("{} {name:?} is forbidden: {reason}", GroupResource { group, resource })
            }
        };
        Status::with_details(403, "Forbidden", (group, resource, name), message)
    }

    /// 404: no such object.
    pub fn not_found(group: &str, resource: &str, name: &str) -> Status {
        let message = format!("{} {name:?} not found", GroupResource { group, resource });
        Status::with_details(404, "NotFound", (group, resource, name), message)
    }

    /// 404: no such object of a resource.
    pub fn object_not_found(resource: &ApiResource, name: &str) -> Status {
        Status::not_found(&resource.group, &resource.resource, name)
    }

    /// 404: no such resource.
    pub fn no_such_resource() -> Status {
        let details = Some(Box::default());
        let message = "the server could not find the requested resource".to_owned();
        Status {
            code: 404,
            reason: "NotFound".into(),
            message,
            details,
            continue_token: None,
            conflict: None,
        }
    }

    /// 405: the resource does not support the verb.
    pub fn method_not_allowed(group: &str, resource: &str, verb: &str) -> Status {
        let resources = GroupResource { group, resource }.to_string();
        let message = format!("{verb} is not supported on resources of kind {resources:?}");
        Status::with_details(405, "MethodNotAllowed", (group, resource, ""), message)
    }

    /// 406: none of the accepted media types can be produced.
    pub fn not_acceptable(accepted: &[&str]) -> Status {
        let message =
            format!("only the following media types are accepted: {}", accepted.join(", "));
        Status::without_details(406, "NotAcceptable", message)
    }

    /// 409: an object of that name exists.
    pub fn already_exists(group: &str, resource: &str, name: &str) -> Status {
        let message = format!("{} {name:?} already exists", GroupResource { group, resource });
        Status::with_details(409, "AlreadyExists", (group, resource, name), message)
            .because(ConflictReason::AlreadyExists)
    }

    /// 409: no free name was found for `generateName`.
    pub fn generate_name_conflict(group: &str, resource: &str, name: &str) -> Status {
        let message = format!(
            "{} {name:?} already exists, the server was not able to generate a unique name for \
the object",
            GroupResource { group, resource }
        );
        let mut status =
            Status::with_details(409, "AlreadyExists", (group, resource, name), message);
        if let Some(details) = &mut status.details {
            details.retry_after_seconds = 1;
        }
        status.because(ConflictReason::AlreadyExists)
    }

    /// 409: the object is not in the state that the request expects; see [`OPTIMISTIC_LOCK_ERROR`].
    pub fn conflict(
        reason: ConflictReason,
        group: &str,
        resource: &str,
        name: &str,
        cause: &str,
    ) -> Status {
        let message = format!(
            "Operation cannot be fulfilled on {} {name:?}: {cause}",
            GroupResource { group, resource }
        );
        Status::with_details(409, "Conflict", (group, resource, name), message).because(reason)
    }

    /// 409: a server-side apply conflicts with other field managers.
    pub fn apply_conflict(causes: Vec<Cause>, message: String) -> Status {
        let details = Some(Box::new(Details { causes, ..Details::default() }));
        Status { details, ..Status::without_details(409, "Conflict", message) }
            .because(ConflictReason::ApplyConflict)
    }

    /// 500 without a reason: how kube-apiserver reports errors that are not a Status.
    pub fn unknown_error(message: impl Into<String>) -> Status {
        Status::without_details(500, "", message)
    }

    /// 410: the revision is compacted; the client has to list again.
    pub fn expired(message: impl Into<String>) -> Status {
        Status::without_details(410, "Expired", message)
    }

    /// 413: the body is too large.
    pub fn request_entity_too_large(message: &str) -> Status {
        let message = format!("Request entity too large: {message}");
        Status::without_details(413, "RequestEntityTooLarge", message)
    }

    /// 415: the media type of the body is not supported.
    pub fn unsupported_media_type(accepted: &[&str]) -> Status {
        let message = format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            accepted.join(", ")
        );
        Status::without_details(415, "UnsupportedMediaType", message)
    }

    /// 422: `Pod "NAME" is invalid: FIELD ERRORS`.
    pub fn invalid(group: &str, kind: &str, name: &str, errors: &field::Errors) -> Status {
        let mut message = format!("{} {name:?} is invalid", GroupKind { group, kind });
        if !errors.is_empty() {
            message.push_str(": ");
            message.push_str(&errors.aggregate());
        }
        let mut status = Status::with_details(422, "Invalid", (group, kind, name), message);
        if let Some(details) = &mut status.details {
            details.causes = errors
                .iter()
                .map(|error| Cause {
                    reason: error.kind.reason().to_owned(),
                    message: error.body(),
                    field: error.field.to_string(),
                })
                .collect();
        }
        status
    }

    /// 422: a JSON patch cannot be applied to the object.
    pub fn unprocessable_patch(cause: &str) -> Status {
        let mut status = Status::without_details(
            422,
            "Invalid",
            "the server rejected our request due to an error in our request",
        );
        let cause =
            Cause { reason: String::new(), message: cause.to_owned(), field: "patch".to_owned() };
        status.details = Some(Box::new(Details { causes: vec![cause], ..Details::default() }));
        status
    }

    /// 429: too many requests; the client should retry later.
    pub fn too_many_requests(message: impl Into<String>, retry_after_seconds: u32) -> Status {
        let mut status = Status::without_details(429, "TooManyRequests", message);
        status.details = Some(Box::new(Details { retry_after_seconds, ..Details::default() }));
        status
    }

    /// 500: the server failed.
    pub fn internal_error(reason: &str) -> Status {
        let message = format!("Internal error occurred: {reason}");
        let mut status = Status::without_details(500, "InternalError", message);
        let cause =
            Cause { reason: String::new(), message: reason.to_owned(), field: String::new() };
        status.details = Some(Box::new(Details { causes: vec![cause], ..Details::default() }));
        status
    }

    /// 503: the server cannot handle the request now.
    pub fn service_unavailable(message: impl Into<String>) -> Status {
        Status::without_details(503, "ServiceUnavailable", message)
    }

    /// 503 with `Retry-After`: nothing was done, and clients retry automatically.
    pub fn not_ready(message: impl Into<String>, retry_after_seconds: u32) -> Status {
        let mut status = Status::service_unavailable(message);
        status.details = Some(Box::new(Details { retry_after_seconds, ..Details::default() }));
        status
    }

    /// 504: the deadline passed; the request may still have taken effect.
    pub fn timeout(message: &str, retry_after_seconds: u32) -> Status {
        let mut status = Status::without_details(504, "Timeout", format!("Timeout: {message}"));
        status.details = Some(Box::new(Details { retry_after_seconds, ..Details::default() }));
        status
    }

    /// The Status as a JSON object.
    pub fn to_value(&self) -> Value {
        let outcome = if self.code < 400 { "Success" } else { "Failure" };
        let mut status = json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": outcome,
        });
        if let Some(token) = &self.continue_token {
            status["metadata"]["continue"] = (**token).into();
        }
        if !self.message.is_empty() {
            status["message"] = self.message.as_str().into();
        }
        if !self.reason.is_empty() {
            status["reason"] = (*self.reason).into();
        }
        if let Some(details) = &self.details {
            status["details"] = details.to_value();
        }
        if self.code >= 400 {
            status["code"] = self.code.into();
        }
        status
    }

    /// The Status as JSON text.
    pub fn encode(&self) -> Vec<u8> {
        self.to_value().to_vec()
    }
}

impl Details {
    fn to_value(&self) -> Value {
        let mut details = Map::new();
        let texts = [
            ("name", &self.name),
            ("group", &self.group),
            ("kind", &self.kind),
            ("uid", &self.uid),
        ];
        for (key, text) in texts {
            if !text.is_empty() {
                details.insert(key, text.as_str().into());
            }
        }
        if !self.causes.is_empty() {
            let causes = self.causes.iter().map(Cause::to_value).collect();
            details.insert("causes", Value::Array(causes));
        }
        if self.retry_after_seconds > 0 {
            details.insert("retryAfterSeconds", self.retry_after_seconds.into());
        }
        Value::Object(details)
    }
}

impl Cause {
    fn to_value(&self) -> Value {
        let mut cause = Map::new();
        let texts = [("reason", &self.reason), ("message", &self.message), ("field", &self.field)];
        for (key, text) in texts {
            if !text.is_empty() {
                cause.insert(key, text.as_str().into());
            }
        }
        Value::Object(cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::field::{Error, Errors, Path};

    #[test]
    fn messages_are_those_of_kube_apiserver() {
        let cases = [
            (Status::not_found("", "pods", "a"), r#"pods "a" not found"#),
            (Status::not_found("apps", "deployments", "a"), r#"deployments.apps "a" not found"#),
            (Status::already_exists("", "pods", "a"), r#"pods "a" already exists"#),
            (
                Status::conflict(
                    ConflictReason::PreconditionFailed,
                    "",
                    "pods",
                    "a",
                    OPTIMISTIC_LOCK_ERROR,
                ),
                r#"Operation cannot be fulfilled on pods "a": the object has been modified; please apply your changes to the latest version and try again"#,
            ),
            (
                Status::forbidden("", "pods", "", "User \"x\" cannot list"),
                r#"pods is forbidden: User "x" cannot list"#,
            ),
            (
                Status::method_not_allowed("", "pods", "fly"),
                r#"fly is not supported on resources of kind "pods""#,
            ),
        ];
        for (status, expected) in cases {
            assert_eq!(status.message, expected);
        }
    }

    #[test]
    fn invalid_contains_a_cause_per_field_error() {
        let mut errors = Errors::new();
        errors.push(Error::required(&Path::new("spec").child("containers"), ""));
        let status = Status::invalid("", "Pod", "web", &errors);
        assert_eq!(
            status.to_value().to_string(),
            r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","message":"Pod \"web\" is invalid: spec.containers: Required value","reason":"Invalid","details":{"name":"web","kind":"Pod","causes":[{"reason":"FieldValueRequired","message":"Required value","field":"spec.containers"}]},"code":422}"#
        );
    }
}
