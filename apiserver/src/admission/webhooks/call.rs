//! Asks a webhook about a request.

use std::time::Duration;

use kontiki_api::names;
use kontiki_base::errors::error_chain;
use kontiki_json::Value;
use serde::Serialize;

use super::{
    compiled::{CALLS_MAX, Webhook},
    metrics::Phase,
    outcome::Failure,
    response::{self, AdmissionResponse},
};
use crate::{
    admission::review::Review, request_annotations::RequestAnnotations, shared_seat::SharedSeat,
};

/// As upstream, if the warnings total more than this many bytes, each is truncated to
/// `WARNING_LEN_MAX`.
const WARNINGS_LEN_MAX: usize = 4 << 10;
const WARNING_LEN_MAX: usize = 256;
/// Most audit annotations of one answer, and the longest value in bytes.
const ANNOTATIONS_MAX: usize = 64;
const ANNOTATION_LEN_MAX: usize = 10 << 10;
/// How long a request waits when a webhook already has [`CALLS_MAX`] calls in flight. The request
/// holds its flow control seats while it waits.
const SLOT_WAIT_MAX: Duration = Duration::from_millis(100);

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AdmissionReview<'a> {
    kind: &'static str,
    api_version: String,
    request: AdmissionRequest<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AdmissionRequest<'a> {
    uid: &'a str,
    #[serde(flatten)]
    request: &'a Value,
    object: &'a Value,
    old_object: &'a Value,
}

/// Sends an AdmissionReview to a webhook. `object` must already be converted to the API version at
/// `version_index`.
pub(super) async fn ask(
    webhook: &Webhook,
    phase: Phase,
    review: &Review<'_>,
    version_index: usize,
    object: &Value,
) -> Result<AdmissionResponse, Failure> {
    let writer = review.attributes.writer;
    if writer.dry_run && !webhook.supports_dry_run {
        let why = format!("admission webhook {:?} does not support dry run", webhook.name);
        return Err(Failure::Server(kontiki_api::Status::bad_request(why)));
    }
    let failed = |reason: String, code: u16| Failure::Call { reason, code };
    let version = webhook.review_version.ok_or_else(|| {
        let reason = "could not create admission objects: webhook does not accept known \
                      AdmissionReview versions (v1, v1beta1)";
        failed(reason.to_owned(), 400)
    })?;
    let uid = uuid::Uuid::new_v4().to_string();
    let old = review.attributes.old.map(|old| review.converted(old, version_index));
    let payload = AdmissionReview {
        kind: "AdmissionReview",
        api_version: format!("admission.k8s.io/{version}"),
        request: AdmissionRequest {
            uid: &uid,
            request: &review.admission_request(version_index),
            object,
            old_object: old.as_deref().unwrap_or(&Value::Null),
        },
    };
    let body = serde_json::to_vec(&payload).map_err(|error| failed(error.to_string(), 500))?;
    let body = send(webhook, body, &writer.seat).await?;
    let response = response::read(&body, &webhook.name, phase, (version, &uid))
        .map_err(|reason| failed(reason, 503))?;
    pass_on(&response, &webhook.name, &writer.annotations);
    Ok(response)
}

/// Sends a review and waits up to the webhook's timeout. The request first releases its flow
/// control seats, so that other requests can use them.
async fn send(
    webhook: &Webhook,
    body: Vec<u8>,
    seat: &SharedSeat,
) -> Result<bytes::Bytes, Failure> {
    let client = webhook.client.as_ref().map_err(|error| Failure::Call {
        reason: format!("could not get REST client: {}", error_chain(error)),
        code: 500,
    })?;
    let url = client.endpoint.url(&webhook.path, webhook.timeout);
    let _excluded = crate::metrics::sli::excluded();
    seat.leave_backlog();
    let slot = tokio::time::timeout(SLOT_WAIT_MAX, webhook.slots.acquire()).await;
    let _slot = slot.map_err(|_| Failure::Call {
        reason: format!("{CALLS_MAX} requests wait for it already"),
        code: 503,
    })?;
    seat.give_back();
    match tokio::time::timeout(webhook.timeout, client.post(&url, body)).await {
        Ok(Ok(body)) => Ok(body),
        Ok(Err(error)) => Err(Failure::Call {
            reason: format!("failed to call webhook: {}", error.reason),
            code: error.code,
        }),
        Err(_) => Err(Failure::Call {
            reason: format!("failed to call webhook: Post {url:?}: context deadline exceeded"),
            code: 503,
        }),
    }
}

/// Passes warnings on to the client, and annotations to the audit event.
fn pass_on(response: &AdmissionResponse, webhook: &str, annotations: &RequestAnnotations) {
    let total: usize = response.warnings.iter().map(String::len).sum();
    for warning in &response.warnings {
        let max = if total > WARNINGS_LEN_MAX { WARNING_LEN_MAX } else { warning.len() };
        annotations.warn(warning[..warning.floor_char_boundary(max)].to_owned());
    }
    for (key, value) in response.audit_annotations.iter().take(ANNOTATIONS_MAX) {
        let key = format!("{webhook}/{key}");
        if names::qualified_name(&key).is_empty() {
            let end = value.floor_char_boundary(ANNOTATION_LEN_MAX);
            annotations.annotate(key, &value[..end]);
        }
    }
}
