//! Workers: take a key from the queue, plan, execute, and wait until the cache shows the result.

use std::{
    collections::{HashMap, HashSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use futures::FutureExt;
use kontiki_base::{
    errors::error_chain,
    tasks::{count_failure, panic_message},
};
use kontiki_client::{Client, EventRecorder};
use parking_lot::{Mutex, RwLock};

use super::{
    execute::{ExecuteError, Executed, execute},
    history::{Attempt, History},
    informers::Stores,
    metrics,
    query::ask,
    queue::{Next, Queue},
};
use crate::{
    action::{Context, EventNote, Failure, Plan, Report},
    cluster_cache::{ClusterCache, Key, Kind, Moment},
    controller::{Controller, Keys, QueryResults},
    documents,
};

/// How long one attempt at a key may take. The key is retried afterwards.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);

/// A controller with its queue, and what the last attempt left behind for each key.
pub(crate) struct ControllerLoop {
    pub(crate) controller: Box<dyn Controller>,
    pub(crate) queue: Queue,
    failures: Mutex<HashMap<Key, Failure>>,
    /// Keys whose last writes may be missing from the cache.
    unconfirmed: Mutex<HashSet<Key>>,
    /// The Events about lasting states in each key's last plan, so that each is recorded only once.
    emitted_events: Mutex<HashMap<Key, Vec<EventNote>>>,
}

impl ControllerLoop {
    pub(crate) fn new(controller: Box<dyn Controller>) -> ControllerLoop {
        let queue = Queue::new(controller.queue_name());
        ControllerLoop {
            controller,
            queue,
            failures: Mutex::default(),
            unconfirmed: Mutex::default(),
            emitted_events: Mutex::default(),
        }
    }

    /// Forgets earlier attempts and queues all keys.
    pub(crate) fn restart(&self, cache: &ClusterCache) {
        self.failures.lock().clear();
        self.unconfirmed.lock().clear();
        self.emitted_events.lock().clear();
        self.controller.begin_term();
        self.queue.open();
        let mut keys = Keys::new();
        self.controller.all(cache, &mut keys);
        self.queue.add(keys);
    }

    /// Returns whether the API server has refused a write for this key, which is now being retried.
    pub(crate) fn was_refused(&self, key: &Key) -> bool {
        self.failures.lock().contains_key(key)
    }

    /// Remembers a plan's Events about lasting states, and returns those that the last plan lacked.
    fn new_events(&self, key: &Key, lasting: Vec<EventNote>) -> Vec<EventNote> {
        let mut emitted_events = self.emitted_events.lock();
        let before = emitted_events.remove(key).unwrap_or_default();
        let is_known = |note: &&EventNote| {
            before.iter().any(|old| (&old.about, old.reason) == (&note.about, note.reason))
        };
        let new_events = lasting.iter().filter(|note| !is_known(note)).cloned().collect();
        if !lasting.is_empty() {
            emitted_events.insert(key.clone(), lasting);
        }
        new_events
    }
}

#[derive(Debug, thiserror::Error)]
enum AttemptError {
    #[error("read index failed")]
    ReadIndex(#[source] kontiki_client::Error),
    #[error("query failed")]
    Query(#[source] kontiki_client::Error),
    #[error(transparent)]
    Execute(#[from] ExecuteError),
}

pub(crate) struct Shared {
    pub(crate) cache: Arc<RwLock<ClusterCache>>,
    pub(crate) stores: Stores,
    pub(crate) history: Arc<History>,
}

/// Works on keys of one controller until it is cancelled.
pub(crate) async fn work(
    controller: Arc<ControllerLoop>,
    shared: Arc<Shared>,
    client: Client,
    recorder: EventRecorder,
) {
    let name = controller.controller.name();
    loop {
        let key = controller.queue.next().await;
        let mut record = Attempt::start();
        let attempt = attempt(&controller, &shared, &client, &recorder, &key, &mut record);
        // Boxed, since most of the several hundred workers wait for a key.
        let attempt = Box::pin(AssertUnwindSafe(attempt).catch_unwind());
        let next = match tokio::time::timeout(ATTEMPT_TIMEOUT, attempt).await {
            Ok(Ok(Ok(next))) => next,
            Ok(Ok(Err(error))) => {
                record.error = Some(error_chain(&error));
                Next::Retry
            }
            Ok(Err(panic)) => {
                let message = panic_message(&*panic);
                tracing::error!(controller = name, %key, "panicked: {message}");
                count_failure("reconcile");
                record.error = Some(format!("panicked: {message}"));
                Next::Retry
            }
            Err(_) => {
                let seconds = ATTEMPT_TIMEOUT.as_secs();
                tracing::warn!(controller = name, %key, "timed out after {seconds} s, retrying");
                record.error = Some(format!("timed out after {seconds} s"));
                Next::Retry
            }
        };
        record.requeue_after = controller.queue.done(&key, next, record.duration());
        shared.history.record(name, controller.controller.queue_name(), &key, record);
    }
}

/// Plans and executes once; returns when to do so again, or why it failed.
async fn attempt(
    controller: &ControllerLoop,
    shared: &Shared,
    client: &Client,
    recorder: &EventRecorder,
    key: &Key,
    record: &mut Attempt,
) -> Result<Next, AttemptError> {
    let name = controller.controller.name();
    if controller.unconfirmed.lock().contains(key) {
        match client.read_index().await {
            Ok(revision) => shared.wait_for_all(revision).await,
            Err(error) => {
                tracing::debug!(controller = name, %key, "read index failed: {error}");
                return Err(AttemptError::ReadIndex(error));
            }
        }
        controller.unconfirmed.lock().remove(key);
    }
    let query = controller.controller.query(&shared.cache.read(), key);
    let mut results = match ask(client, query).await {
        Ok(results) => results,
        Err(error) => {
            tracing::debug!(controller = name, %key, "query failed: {error}");
            return Err(AttemptError::Query(error));
        }
    };
    if !results.responses.is_empty() {
        let further =
            controller.controller.follow_up(&shared.cache.read(), key, &results.responses);
        results.responses.extend(documents::get(client, further).await);
    }
    let mut plan = plan(controller, shared, key, &results);
    if let Some(Report::Autoscaler(result)) = plan.report.as_deref()
        && !result.recommended.is_empty()
    {
        let mut cache = shared.cache.write();
        cache.scaling.recommend(key, &result.recommended, Moment::now().instant);
    }
    if !plan.reasons.is_empty() {
        tracing::trace!(controller = name, %key, "waiting: {}", plan.reasons.join("; "));
    }
    let lasting = std::mem::take(&mut plan.lasting);
    plan.notes.extend(controller.new_events(key, lasting));
    record.planned(&plan);
    let (recheck, awaits) = (plan.recheck_after, plan.awaits.clone());
    if !plan.is_idle() {
        // A panic, a time-out or an unknown outcome leave the key unconfirmed.
        controller.unconfirmed.lock().insert(key.clone());
    }
    let report = plan.report.take();
    let executed = execute(client, recorder, plan).await;
    if let Some(report) = report {
        metrics::report(key, &report, executed.error.is_some(), record.duration());
    }
    finish(controller, shared, key, executed, recheck, awaits).await
}

fn plan(controller: &ControllerLoop, shared: &Shared, key: &Key, results: &QueryResults) -> Plan {
    let failure = controller.failures.lock().get(key).cloned();
    let now = Moment::now();
    let context = Context {
        now: now.time,
        instant: now.instant,
        last_failure: failure.as_ref(),
        content: results.content.as_ref(),
        allowed: &results.allowed,
        responses: &results.responses,
        owners: &results.owners,
    };
    controller.controller.plan(&shared.cache.read(), key, context)
}

/// Waits until the cache shows the plan's writes. After an error the key stays unconfirmed, so the
/// next attempt first waits for a fresh read index.
async fn finish(
    controller: &ControllerLoop,
    shared: &Shared,
    key: &Key,
    executed: Executed,
    recheck: Option<Duration>,
    awaits: Vec<(Kind, u64)>,
) -> Result<Next, AttemptError> {
    for (kind, revision) in executed.written {
        shared.wait_for(kind, revision).await;
    }
    let name = controller.controller.name();
    let Some(error) = executed.error else {
        controller.failures.lock().remove(key);
        controller.unconfirmed.lock().remove(key);
        if awaits.is_empty() {
            return Ok(Next::Recheck(recheck));
        }
        for (kind, revision) in awaits {
            shared.wait_for(kind, revision).await;
        }
        return Ok(Next::Now);
    };
    match &error {
        ExecuteError::Refused(failure) => {
            tracing::info!(controller = name, %key, "{error}");
            controller.failures.lock().insert(key.clone(), failure.clone());
        }
        ExecuteError::Stale | ExecuteError::Unknown(_) => {
            tracing::debug!(controller = name, %key, "{error}");
        }
    }
    Err(error.into())
}

impl Shared {
    async fn wait_for(&self, kind: Kind, revision: u64) {
        if let Some(store) = self.stores.get(&kind) {
            store.passed(revision).await;
        }
    }

    async fn wait_for_all(&self, revision: u64) {
        futures::future::join_all(self.stores.values().map(|store| store.passed(revision))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attachdetach::AttachDetach;

    #[test]
    fn lasting_state_is_reported_once_until_it_ends() {
        let controller = ControllerLoop::new(Box::new(AttachDetach::default()));
        let note = |name: &str, message: &str| {
            let mut pod = k8s_openapi::api::core::v1::Pod::default();
            pod.metadata.name = Some(name.to_owned());
            EventNote::warning(&pod, "FailedAttachVolume", message)
        };
        let emitted_events =
            |notes: &[EventNote]| controller.new_events(&Key::new("", "v"), notes.to_vec());
        let (first, second) = ([note("a", "used by b")], note("b", "used by a"));
        assert_eq!(emitted_events(&first), first);
        assert_eq!(emitted_events(&[note("a", "used by c"), second.clone()]), [second]);
        assert_eq!(emitted_events(&[]), []);
        assert_eq!(emitted_events(&first), first);
    }
}
