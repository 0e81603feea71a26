//! Writes a pod's status to the API server: one write at a time, only changes, newest first.
//! Deletes the object when the pod has terminated.

mod interim;
mod patch;

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kontiki_api::Object;
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_client::{DeleteOptions, Error, ObjectKey, Patch, Written};
use kontiki_json::{Value, json};
use kontiki_kubelet_core::spec::PodExt;
use tokio::time::{Instant, sleep_until};

use crate::{
    node::context::Context,
    pod::status::{OWNED_CONDITIONS, is_own_disruption},
};

enum WriteResult {
    Status(Box<Result<Written<Pod>, Error>>),
    Deletion(Result<u64, Error>),
}

/// The content of one status write.
#[derive(Default)]
struct Sent {
    status: Value,
    /// The part of the status that the patch contains.
    changes: Value,
}

pub struct StatusReporter {
    desired: Option<PodStatus>,
    /// The status that the API server has, as far as known.
    api_status: PodStatus,
    /// The last written status and the status that the API server stored, if the server dropped
    /// fields. That difference must not cause more writes. Both are kept as text, which takes a
    /// tenth of the memory.
    stored_less: Option<(Box<str>, Box<str>)>,
    /// Older versions of the pod are ignored.
    revision: u64,
    /// The version that the watch delivered last.
    watched: u64,
    /// The value of `watched` when the last write began.
    watched_before_write: u64,
    in_flight: Option<(BoxFuture<'static, WriteResult>, Sent)>,
    retry_at: Option<Instant>,
    /// When an [interim] status is written if no other has replaced it.
    interim_until: Option<Instant>,
    /// Whether the worker was woken for that time. It may be unable to report, and must not spin.
    is_interim_due: bool,
    backoff: Backoff,
    deleted: bool,
    /// The object does not exist any more.
    object_gone: bool,
    is_static: bool,
    /// Whether the desired and the stored status are unchanged since a comparison found no write
    /// necessary. The result is cached, because comparing them as JSON is slow.
    is_settled: bool,
}

impl StatusReporter {
    /// Starts with the status that the API server has.
    pub fn new(pod: &Pod) -> StatusReporter {
        StatusReporter {
            desired: None,
            api_status: pod.status.clone().unwrap_or_default(),
            stored_less: None,
            revision: 0,
            watched: revision(pod),
            watched_before_write: revision(pod),
            in_flight: None,
            retry_at: None,
            interim_until: None,
            is_interim_due: false,
            backoff: Backoff::new(Duration::from_millis(100), Duration::from_secs(10)),
            deleted: false,
            object_gone: false,
            is_static: pod.is_static(),
            is_settled: false,
        }
    }

    /// The status that was or will be reported.
    pub fn reported(&self) -> &PodStatus {
        self.desired.as_ref().unwrap_or(&self.api_status)
    }

    /// Returns whether the API was found to have the status that the worker has observed, or
    /// lacks only an [interim] one.
    pub fn is_settled(&self) -> bool {
        self.is_settled || self.interim_until.is_some()
    }

    /// Takes the status of a newer version of the pod.
    pub fn update_api_status(&mut self, pod: &Pod) {
        // The watched revision decreases only after a backup is restored, which undoes later
        // writes.
        if revision(pod) < std::mem::replace(&mut self.watched, revision(pod)) {
            self.revision = 0;
        }
        if revision(pod) >= self.revision && pod.status.as_ref() != Some(&self.api_status) {
            self.is_settled = false;
            self.api_status = pod.status.clone().unwrap_or_default();
        }
    }

    pub fn report(&mut self, context: &Arc<Context>, pod: &Pod, status: PodStatus) {
        crate::metrics::pods::count_terminations(self.reported(), &status);
        self.is_settled &= self.desired.as_ref() == Some(&status);
        self.desired = Some(status);
        self.sync(context, pod);
    }

    /// Starts a write if one is needed and none is running.
    pub fn sync(&mut self, context: &Arc<Context>, pod: &Pod) {
        let waits = self.retry_at.is_some_and(|time| time > Instant::now());
        let interim_until = self.interim_until.take();
        if self.in_flight.is_some() || self.object_gone || waits {
            return;
        }
        self.retry_at = None;
        // The status of a static pod goes to its mirror pod.
        let uid = if pod.is_static() {
            let Some(mirror) = context.cache.mirror(pod) else { return };
            self.update_api_status(&mirror);
            mirror.uid().to_owned()
        } else {
            pod.uid().to_owned()
        };
        let next = if self.is_settled { None } else { self.next_write() };
        self.is_settled = next.is_none();
        let Some(sent) = next else { return };
        if self.postpones(pod, interim_until) {
            return;
        }
        let patch = json!({ "metadata": { "uid": uid }, "status": sent.changes });
        let key = ObjectKey::from_object(pod);
        let client = context.node.client.clone();
        let write = async move {
            let started = Instant::now();
            let answer = client.patch_status::<Pod>(&key, Patch::Strategic(patch)).await;
            crate::metrics::pods::observe_status_write(started.elapsed());
            WriteResult::Status(Box::new(answer))
        };
        self.watched_before_write = self.watched;
        self.in_flight = Some((Box::pin(write), sent));
    }

    /// Returns whether the write waits for the next status, at most until an earlier `deadline`.
    fn postpones(&mut self, pod: &Pod, deadline: Option<Instant>) -> bool {
        let now = Instant::now();
        let latest = now + interim::patience(pod, &self.api_status, self.reported());
        let deadline = deadline.map_or(latest, |deadline| deadline.min(latest));
        self.interim_until = (deadline > now).then_some(deadline);
        self.is_interim_due = false;
        self.interim_until.is_some()
    }

    /// Returns the next write to send, if the status has changed.
    fn next_write(&self) -> Option<Sent> {
        let desired = value(self.desired.as_ref()?);
        let known = value(&self.api_status);
        if let Some((written, stored)) = &self.stored_less
            && *written == text(&desired)
            && *stored == text(&known)
        {
            return None;
        }
        Some(Sent { changes: patch::difference(&known, &desired)?, status: desired })
    }

    /// Deletes the object, unless it is `removed` already. Returns whether it is deleted.
    pub fn finish(&mut self, context: &Arc<Context>, pod: &Pod, removed: bool) -> bool {
        if removed || self.object_gone || pod.is_static() {
            return true;
        }
        let waits = self.retry_at.is_some_and(|time| time > Instant::now());
        if self.in_flight.is_some() || waits || self.deleted {
            return self.deleted;
        }
        let key = ObjectKey::from_object(pod);
        let client = context.node.client.clone();
        let options = DeleteOptions {
            grace_period_seconds: Some(0),
            uid: Some(pod.uid().to_owned()),
            ..DeleteOptions::default()
        };
        let write =
            async move { WriteResult::Deletion(client.delete::<Pod>(&key, &options).await) };
        self.in_flight = Some((Box::pin(write), Sent::default()));
        false
    }

    /// Waits for the running write, or for the time of the next one.
    pub async fn wait(&mut self) {
        if let Some((write, _)) = &mut self.in_flight {
            let wrote = write.await;
            let sent = self.in_flight.take().map(|(_, sent)| sent).unwrap_or_default();
            self.handle_write_result(wrote, &sent);
        } else if let Some(time) = self.retry_at {
            sleep_until(time).await;
            self.retry_at = None;
        } else if let Some(time) = self.interim_until.filter(|_| !self.is_interim_due) {
            sleep_until(time).await;
            self.is_interim_due = true;
        } else {
            std::future::pending().await
        }
    }

    fn handle_write_result(&mut self, wrote: WriteResult, sent: &Sent) {
        let error = match wrote {
            WriteResult::Status(answer) => match *answer {
                Ok(written) => {
                    self.revision = written.revision.max(revision(&written.object));
                    let status = written.object.status.unwrap_or_default();
                    // A difference in a field outside the patch comes from another client, such as
                    // the node controller's `Ready=False`. Such a difference must still be
                    // corrected.
                    let stored = value(&status);
                    self.stored_less = patch::difference(&stored, &sent.status)
                        .filter(|rest| patch::includes(&sent.changes, rest))
                        .map(|_| (text(&sent.status), text(&stored)));
                    // The watch may deliver a later write of another client before this response.
                    if self.watched <= self.revision.max(self.watched_before_write) {
                        self.api_status = status;
                    }
                    None
                }
                Err(error) => Some(error),
            },
            WriteResult::Deletion(Ok(_)) => {
                self.deleted = true;
                None
            }
            WriteResult::Deletion(Err(error)) => Some(error),
        };
        match error {
            None => self.backoff.reset(),
            // The object was deleted or replaced, so there is nothing to report to. A mirror pod is
            // created again.
            Some(error) if error.is_not_found() || error.is_conflict() => {
                self.object_gone = !self.is_static
            }
            Some(error) => {
                let wait = self.backoff.failed("update pod status", error_chain(&error));
                self.retry_at = Some(wait.deadline());
            }
        }
    }
}

fn text(value: &Value) -> Box<str> {
    value.to_string().into()
}

fn revision(pod: &Pod) -> u64 {
    pod.metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// A status as JSON, with the conditions that the kubelet owns.
fn value(status: &PodStatus) -> Value {
    let pod = Pod { status: Some(status.clone()), ..Pod::default() };
    let mut value = pod.to_value()["status"].take();
    if let Some(conditions) = value["conditions"].as_array_mut() {
        conditions.retain(|condition| {
            let kind = condition["type"].as_str().unwrap_or_default();
            OWNED_CONDITIONS.contains(&kind)
                || is_own_disruption(kind, condition["reason"].as_str())
        });
        conditions.sort_by_key(|condition| condition["type"].as_str().map(str::to_owned));
    }
    // The API server adds an empty last state, which must not count as a difference.
    for list in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
        for container in value.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if container["lastState"].is_null() {
                container["lastState"] = json!({});
            }
        }
    }
    value
}

#[cfg(test)]
mod tests;
