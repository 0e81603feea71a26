//! Sends a sequence to both servers, until their responses differ.

use std::{cell::Cell, fmt};

use anyhow::Result;
use futures::future::try_join;
use http::Method;
use kontiki_json::{Value, json};

use super::{
    accepted::Case,
    difference::{Difference, Observation},
    kinds::Kind,
    step::Step,
};
use crate::server::{PROTOBUF, Pair, Request, Server, text};

/// Runs sequences, each on an object with a new name.
pub(super) struct Runner<'a> {
    pair: &'a Pair,
    compares_causes: bool,
    next_name: Cell<u32>,
}

/// How a sequence has ended.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Descriptions of the requests that were sent to the reference server.
    pub(super) sent: Vec<String>,
    pub(super) accepted: usize,
    pub(super) difference: Option<Difference>,
    /// Whether the sequence ended with a difference that the manual lists.
    pub(super) is_listed: bool,
}

impl fmt::Display for Outcome {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sent.iter().try_for_each(|request| writeln!(out, "{request}"))?;
        let Some(Difference { reference, judged, .. }) = &self.difference else { return Ok(()) };
        writeln!(out, "  reference: {reference}\n  judged:    {judged}")
    }
}

impl Runner<'_> {
    pub(super) fn new(pair: &Pair, compares_causes: bool) -> Runner<'_> {
        // Names start at a random number, because an interrupted run leaves objects behind.
        Runner { pair, compares_causes, next_name: Cell::new(rand::random::<u32>() / 2) }
    }

    pub(super) async fn run(&self, kind: &Kind, steps: &[Step]) -> Result<Outcome> {
        let name = &format!("n{:08x}", self.next_name.replace(self.next_name.get() + 1));
        let path = &format!("{}/{name}", kind.versions[0].collection);
        let Pair { reference, judged } = self.pair;
        let mut outcome = Outcome::default();
        let mut before = [Value::Null, Value::Null];
        for (done, step) in steps.iter().enumerate() {
            let on = |server, before| observe(server, kind, name, step, before);
            let both = try_join(on(reference, &before[0]), on(judged, &before[1]));
            let ((request, expected), (_, found)) = both.await?;
            outcome.sent.push(describe(&request, step));
            if let Some(difference) = Difference::between(&expected, &found, self.compares_causes) {
                let are_refusals = !expected.answer.is_success() && !found.answer.is_success();
                let kind = kind.name.as_str();
                let request = &request;
                let mixes_versions =
                    steps[..done].iter().any(|earlier| earlier.version != step.version);
                if !(Case {
                    kind,
                    step,
                    request,
                    difference: &difference,
                    are_refusals,
                    mixes_versions,
                    is_written: found.is_written,
                })
                .is_listed()
                {
                    outcome.difference = Some(difference);
                    break;
                }
                // A listed difference ends the sequence too, because the objects may differ from
                // now on. If both servers rejected the write, the objects are still equal and the
                // sequence continues.
                if !are_refusals {
                    outcome.is_listed = true;
                    break;
                }
            }
            outcome.accepted += usize::from(expected.answer.is_success());
            before = [expected.stored, found.stored];
        }
        try_join(remove(reference, path), remove(judged, path)).await?;
        Ok(outcome)
    }
}

/// Executes a step on one server. `before` is the object's previous state on that server.
async fn observe(
    server: &Server,
    kind: &Kind,
    name: &str,
    step: &Step,
    before: &Value,
) -> Result<(Request, Observation)> {
    let version = &kind.versions[step.version];
    let mut current = None;
    if step.reads() && !before.is_null() {
        current = Some(match (step.version, step.subresource) {
            (0, subresource) if subresource != "scale" => before.clone(),
            _ => server.get(&step.path(version, name)).await?.body,
        });
    }
    let request = step.request(version, name, current);
    let answer = server.send(&request).await?;
    let stored = server.get(&format!("{}/{name}", kind.versions[0].collection)).await?;
    let stored = if stored.code == 404 { Value::Null } else { stored.body };
    let is_written = stored["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"];
    let is_protobuf = request.content_type == PROTOBUF;
    Ok((request, Observation { answer, is_protobuf, stored, is_written }))
}

/// Formats a request for the report. `managedFields` that were copied from the preceding read are
/// abbreviated.
fn describe(request: &Request, step: &Step) -> String {
    let Request { method, path, content_type, .. } = request;
    let mut body = request.body.clone();
    if let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut)
        && step.reads()
        && !text(&metadata["managedFields"][0]["manager"]).is_empty()
    {
        metadata.insert("managedFields", "as read".into());
    }
    format!("{method} {path} {content_type} {body}")
}

/// Deletes an object, even if it has finalizers.
async fn remove(server: &Server, path: &str) -> Result<()> {
    let options = json!({"gracePeriodSeconds": 0, "propagationPolicy": "Background"});
    let deleted = server.send(&Request::new(Method::DELETE, path, options)).await?;
    let mut object = deleted.body;
    if object["metadata"]["finalizers"].is_array() {
        let patch = json!({"metadata": {"finalizers": null}});
        object = server.send(&Request::new(Method::PATCH, path, patch)).await?.body;
    }
    if object["kind"] == "Namespace" {
        object["spec"] = json!({});
        server.send(&Request::new(Method::PUT, &format!("{path}/finalize"), object)).await?;
    }
    Ok(())
}
