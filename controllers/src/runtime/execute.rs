//! Executes plans: the only place where controllers write.
//!
//! Every write carries the uid and version that the plan was made from. It succeeds at a revision, or
//! fails because the cache was stale, because the API server refused, or with an unknown outcome.

use std::collections::BTreeMap;

use futures::StreamExt;
use http::Method;
use kontiki_api::names;
use kontiki_client::{Client, Error, EventRecorder, EventType};
use kontiki_json::{Value, json};

use super::metrics;
use crate::{
    action::{Action, Concurrency, EventNote, Failure, Plan, Step, Target, Versions, Write},
    cluster_cache::Kind,
};

/// Concurrent writes of one step.
const PARALLEL_MAX: usize = 32;
const FIELD_MANAGER: &str = "fieldManager=kube-controller-manager";

/// What a plan wrote, and how it failed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Executed {
    /// The last revision written per kind.
    pub(crate) written: BTreeMap<Kind, u64>,
    /// The objects that were written.
    versions: Versions,
    /// Why it ended early.
    pub(crate) error: Option<ExecuteError>,
}

/// Why a plan was not executed to its end.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(crate) enum ExecuteError {
    /// An object changed after the plan was made.
    #[error("cache was stale")]
    Stale,
    /// The API server refused a write.
    #[error("{} refused: {}", .0.verb, .0.message)]
    Refused(Failure),
    /// A write may or may not have been carried out.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Executes a plan, step by step, up to the first error.
pub(crate) async fn execute(client: &Client, recorder: &EventRecorder, plan: Plan) -> Executed {
    for note in &plan.notes {
        record(recorder, note, &note.message);
    }
    let mut executed = Executed::default();
    for step in plan.steps {
        execute_step(client, recorder, step, &mut executed).await;
        if executed.error.is_some() {
            break;
        }
    }
    executed
}

async fn execute_step(
    client: &Client,
    recorder: &EventRecorder,
    step: Step,
    executed: &mut Executed,
) {
    let mut actions = step.actions.into_iter().peekable();
    let mut slow_start = 1;
    while actions.peek().is_some() {
        let size = match step.concurrency {
            Concurrency::InOrder => 1,
            Concurrency::SlowStart => slow_start,
            Concurrency::Together => usize::MAX,
        };
        slow_start *= 2;
        let mut batch: Vec<Action> = actions.by_ref().take(size).collect();
        batch.iter_mut().for_each(|action| executed.versions.apply_to(action));
        let mut results = futures::stream::iter(batch)
            .map(|action| write(client, recorder, action))
            .buffer_unordered(PARALLEL_MAX);
        while let Some((kind, result)) = results.next().await {
            if let Ok(written) = &result {
                executed.versions.add(written.uid.as_deref(), written.version);
            }
            executed.add(kind, result.map(|written| written.revision));
        }
        if executed.error.is_some() {
            return;
        }
    }
}

impl Executed {
    fn add(&mut self, kind: Option<Kind>, result: Result<u64, ExecuteError>) {
        match result {
            Ok(revision) => {
                if let Some(kind) = kind {
                    let written = self.written.entry(kind).or_default();
                    *written = revision.max(*written);
                }
            }
            // The most severe error is kept: after an unknown outcome all informers must catch up.
            Err(error) => {
                let severity = |error: &ExecuteError| match error {
                    ExecuteError::Stale => 0,
                    ExecuteError::Refused(_) => 1,
                    ExecuteError::Unknown(_) => 2,
                };
                if self.error.as_ref().is_none_or(|known| severity(known) < severity(&error)) {
                    self.error = Some(error);
                }
            }
        }
    }
}

/// A successful write.
struct Written {
    /// The object's uid, if it existed before.
    uid: Option<String>,
    /// Its new resourceVersion; 0 if the response has none.
    version: u64,
    /// The store's revision.
    revision: u64,
}

async fn write(
    client: &Client,
    recorder: &EventRecorder,
    action: Action,
) -> (Option<Kind>, Result<Written, ExecuteError>) {
    let (kind, verb) = (action.kind(), action.write.verb());
    let uid = action.write.target().map(|target| target.uid.clone());
    let request = Request::from_write(action.write);
    let content_type = request.content_type;
    let body = request.body.to_vec();
    let response = client.call(request.method, &request.uri, Some((content_type, body))).await;
    let name = request.name;
    match response {
        Ok(response) => {
            action.counted.iter().for_each(|count| metrics::count(count, true));
            if let Some(note) = &action.on_success {
                record(recorder, note, &note.message.replace("{name}", &name));
            }
            let version = resource_version(&response.body);
            (kind, Ok(Written { uid, version, revision: response.revision.max(version) }))
        }
        Err(error) => {
            let classified = classify(verb, &error);
            action.counted.iter().for_each(|count| metrics::count(count, false));
            if let (Some(note), ExecuteError::Refused(failure)) = (&action.on_failure, &classified)
            {
                record(recorder, note, &note.message.replace("{error}", &failure.message));
            }
            tracing::debug!(verb, uri = request.uri, "write failed: {error}");
            (kind, Err(classified))
        }
    }
}

/// The resourceVersion in a response: the revision of the write if no header carries it.
fn resource_version(body: &[u8]) -> u64 {
    #[derive(serde::Deserialize)]
    struct Written {
        metadata: Metadata,
    }
    #[derive(serde::Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        #[serde(default)]
        resource_version: String,
    }
    let written: Option<Written> = serde_json::from_slice(body).ok();
    written.and_then(|written| written.metadata.resource_version.parse().ok()).unwrap_or(0)
}

fn classify(verb: &'static str, error: &Error) -> ExecuteError {
    if error.outcome_unknown() {
        return ExecuteError::Unknown(error.to_string());
    }
    let stale = error.is_conflict()
        || error.is_already_exists()
        || (error.is_not_found() && verb != "Create");
    if stale {
        return ExecuteError::Stale;
    }
    match error {
        // The namespace was deleted after the plan was made.
        error if error.is_forbidden() && error.has_cause("NamespaceTerminating") => {
            ExecuteError::Stale
        }
        Error::Api { reason, message, .. } => ExecuteError::Refused(Failure {
            verb,
            reason: reason.clone(),
            message: message.clone(),
        }),
        other => ExecuteError::Unknown(other.to_string()),
    }
}

fn record(recorder: &EventRecorder, note: &EventNote, message: &str) {
    let kind = if note.warning { EventType::Warning } else { EventType::Normal };
    recorder.record(note.about.clone(), kind, note.reason, message);
}

/// A write as an HTTP request.
struct Request {
    method: Method,
    uri: String,
    content_type: &'static str,
    body: Value,
    name: String,
}

impl Request {
    fn from_write(write: Write) -> Request {
        match write {
            Write::Create { resource, namespace, mut object } => {
                let name = resolve_name(&mut object);
                Request {
                    method: Method::POST,
                    uri: format!("{}?{FIELD_MANAGER}", resource.path(&namespace, "", None)),
                    content_type: "application/json",
                    body: object,
                    name,
                }
            }
            Write::Patch { target, subresource, patch } => Request {
                method: Method::PATCH,
                uri: format!("{}?{FIELD_MANAGER}", target.path(subresource)),
                content_type: "application/merge-patch+json",
                body: with_preconditions(patch, &target),
                name: target.name,
            },
            Write::Apply { target, manager, fields } => Request::apply(target, manager, fields),
            Write::Finalize { target, object } => Request {
                method: Method::PUT,
                uri: target.path(Some("finalize")),
                content_type: "application/json",
                body: object,
                name: target.name,
            },
            Write::Delete { target, grace_seconds, propagation } => {
                let mut body = json!({ "apiVersion": "v1", "kind": "DeleteOptions" });
                body["preconditions"]["uid"] = json!(target.uid);
                if !target.resource_version.is_empty() {
                    body["preconditions"]["resourceVersion"] = json!(target.resource_version);
                }
                if let Some(seconds) = grace_seconds {
                    body["gracePeriodSeconds"] = json!(seconds);
                }
                if let Some(propagation) = propagation {
                    body["propagationPolicy"] = json!(format!("{propagation:?}"));
                }
                Request {
                    method: Method::DELETE,
                    uri: target.path(None),
                    content_type: "application/json",
                    body,
                    name: target.name,
                }
            }
            Write::DeleteCollection { resource, namespace } => Request {
                method: Method::DELETE,
                uri: resource.path(&namespace, "", None),
                content_type: "application/json",
                body: json!({
                "apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"
                }),
                name: String::new(),
            },
        }
    }
}

impl Request {
    fn apply(target: Target, manager: &str, mut fields: Value) -> Request {
        fields["apiVersion"] = target.resource.api_version().into();
        fields["kind"] = target.resource.kind.as_str().into();
        Request {
            method: Method::PATCH,
            uri: format!("{}?fieldManager={manager}&force=true", target.path(None)),
            content_type: "application/apply-patch+yaml",
            body: with_preconditions(fields, &target),
            name: target.name,
        }
    }
}

impl Target {
    fn path(&self, subresource: Option<&str>) -> String {
        assert!(
            !self.name.is_empty(),
            "a request without a name would address the whole collection"
        );
        self.resource.path(&self.namespace, &self.name, subresource)
    }
}

/// Generates the name that `generateName` asks for. The client does it, so that a request that is
/// sent twice does not create two objects.
fn resolve_name(object: &mut Value) -> String {
    let metadata = &mut object["metadata"];
    if let Some(name) = metadata["name"].as_str().filter(|name| !name.is_empty()) {
        return name.to_owned();
    }
    let prefix = metadata["generateName"].as_str().unwrap_or_default();
    let name = names::generate(prefix, |below| rand::random_range(0..below));
    metadata["name"] = json!(name);
    name
}

fn with_preconditions(mut patch: Value, target: &Target) -> Value {
    let metadata = &mut patch["metadata"];
    metadata["uid"] = json!(target.uid);
    if !target.resource_version.is_empty() {
        metadata["resourceVersion"] = json!(target.resource_version);
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: u16, reason: &str, message: &str) -> Error {
        let (reason, message) = (reason.to_owned(), message.to_owned());
        Error::Api { code, reason, message, details: Box::default() }
    }

    #[test]
    fn errors_are_classified() {
        let stale = |verb, error| classify(verb, &error) == ExecuteError::Stale;
        assert!(stale("Patch", refused(409, "Conflict", "")));
        assert!(stale("Create", refused(409, "AlreadyExists", "")));
        assert!(stale("Delete", refused(404, "NotFound", "")));
        let terminating = br#"{"kind":"Status","reason":"Forbidden","message":"no new content",
"details":{"causes":[{"reason":"NamespaceTerminating"}]}}"#;
        assert!(stale("Create", Error::refused(http::StatusCode::FORBIDDEN, terminating)));
        assert!(matches!(
        classify("Create", &refused(403, "Forbidden", "exceeded quota")),
        ExecuteError::Refused(failure) if failure.message == "exceeded quota"
        ));
        assert!(matches!(
            classify("Patch", &refused(504, "Timeout", "")),
            ExecuteError::Unknown(_)
        ));
    }

    #[test]
    fn name_is_generated_once() {
        let mut object = json!({"metadata": {"generateName": "web-"}});
        let name = resolve_name(&mut object);
        assert_eq!(name.len(), "web-".len() + 5);
        assert_eq!(resolve_name(&mut object), name);
    }
}
