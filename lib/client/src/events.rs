//! Records Events, as the recorder of client-go does.
//!
//! Recording never blocks and never fails: Events are queued for a few tasks. All Events of an
//! object go to the same task, so that they stay in order. Equal Events increase the count of the
//! first one. An object is limited to [`BURST`] Events, and then to one per [`REFILL`].

use std::{
    collections::{HashMap, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    sync::{Arc, OnceLock},
    time::Duration,
};

use kontiki_api::{
    Object,
    k8s_openapi::{
        api::core::v1::{Event, EventSource, ObjectReference},
        apimachinery::pkg::apis::meta::v1::Time,
        jiff::Timestamp,
    },
};
use kontiki_base::{
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use kontiki_json::json;
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use crate::{Client, ObjectKey, Patch};

/// The number of writer tasks. Each adds only one Event to a store batch, and a busy store commits
/// few, large batches.
const WRITERS: usize = 32;
/// Events queued for one task; more are dropped.
const QUEUE_MAX: usize = 128;
/// Events that one task remembers in order to count them.
const KNOWN_MAX: usize = 128;
/// Events of one object that are written without a limit.
const BURST: f64 = 25.0;
/// The interval at which an object's token bucket gains one Event.
const REFILL: Duration = Duration::from_secs(300);
/// The timeout for writing an Event to an overloaded server. The Event is then dropped in favour of
/// other requests.
const WRITE_MAX: Duration = Duration::from_secs(15);
/// After an overloaded server has refused an Event, a writer sends only warnings for this long. A pod's
/// Events come in a burst, and each refusal would cost the server a request.
const QUIET_AFTER_REFUSAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(missing_docs, reason = "the names are Kubernetes'")]
pub enum EventType {
    Normal,
    Warning,
}

/// The object an Event is about.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Regarding {
    pub api_version: String,
    pub kind: String,
    /// Its key; Events of cluster-scoped objects go to `default`.
    pub key: ObjectKey,
    pub uid: String,
    /// A part of it, such as `spec.containers{web}`.
    pub field_path: Option<String>,
}

impl Regarding {
    /// An Event about the whole object.
    pub fn object<T: Object>(object: &T) -> Regarding {
        Regarding {
            api_version: T::api_version(),
            kind: T::KIND.to_owned(),
            key: ObjectKey::from_object(object),
            uid: object.uid().to_owned(),
            field_path: None,
        }
    }

    /// An Event about a part of the object.
    pub fn field<T: Object>(object: &T, field_path: &str) -> Regarding {
        Regarding { field_path: Some(field_path.to_owned()), ..Regarding::object(object) }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Occurrence {
    regarding: Regarding,
    kind: EventType,
    reason: String,
    message: String,
}

/// Records Events of one component. Cheap to clone.
#[derive(Clone)]
pub struct EventRecorder(Arc<Recorder>);

struct Recorder {
    client: Client,
    source: EventSource,
    tasks: Tasks,
    /// The queues of the writers. A writer starts with its first Event: a server has many recorders,
    /// and most record nothing.
    queues: [OnceLock<mpsc::Sender<Box<Occurrence>>>; WRITERS],
}

impl EventRecorder {
    /// A recorder for a component (`kubelet`) on a host (empty if it does not matter).
    pub fn start(client: Client, component: &str, host: &str, tasks: &Tasks) -> EventRecorder {
        let source = EventSource {
            component: Some(component.to_owned()),
            host: Some(host.to_owned()).filter(|h| !h.is_empty()),
        };
        let queues = Default::default();
        EventRecorder(Arc::new(Recorder { client, source, tasks: tasks.clone(), queues }))
    }

    /// Records one Event. Never blocks; drops the Event if the queue is full.
    pub fn record(&self, regarding: Regarding, kind: EventType, reason: &str, message: &str) {
        let occurrence =
            Occurrence { regarding, kind, reason: reason.to_owned(), message: message.to_owned() };
        let mut hasher = DefaultHasher::new();
        occurrence.regarding.key.hash(&mut hasher);
        let writer = usize::try_from(hasher.finish() % WRITERS as u64).unwrap_or_default();
        let queue = self.0.queues[writer].get_or_init(|| self.0.start_writer());
        if queue.try_send(Box::new(occurrence)).is_err() {
            tracing::debug!(reason, "Event dropped: the queue of {QUEUE_MAX} is full");
        }
    }
}

impl Recorder {
    fn start_writer(&self) -> mpsc::Sender<Box<Occurrence>> {
        let (queue, receiver) = mpsc::channel(QUEUE_MAX);
        let receiver = Arc::new(tokio::sync::Mutex::new(receiver));
        let client = self.client.clone();
        let source = self.source.clone();
        // The writer finishes when the recorder is dropped.
        let writing = self.tasks.run_until_finished("event recorder", move || {
            let mut writer = Writer {
                client: client.clone(),
                source: source.clone(),
                known: EventCache::default(),
                limits: Limits::default(),
                quiet_until: Instant::now(),
            };
            let receiver = receiver.clone();
            async move { writer.run(&mut *receiver.lock().await).await }
        });
        self.tasks.spawn_infallible(TaskKind::vital("event recorder"), writing);
        queue
    }
}

struct Writer {
    client: Client,
    source: EventSource,
    known: EventCache,
    limits: Limits,
    quiet_until: Instant,
}

impl Writer {
    async fn run(&mut self, receiver: &mut mpsc::Receiver<Box<Occurrence>>) {
        while let Some(occurrence) = receiver.recv().await {
            let now = Timestamp::now();
            let is_shed = occurrence.kind == EventType::Normal && Instant::now() < self.quiet_until;
            if is_shed || !self.limits.allow(&occurrence.regarding, Instant::now()) {
                continue;
            }
            if timeout(WRITE_MAX, Box::pin(self.write(*occurrence, now))).await.is_err() {
                tracing::debug!("Event not written within {WRITE_MAX:?}");
            }
        }
    }

    async fn write(&mut self, occurrence: Occurrence, now: Timestamp) {
        if let Some((key, count)) = self.known.increase_count(&occurrence) {
            let patch = json!({ "count": count, "lastTimestamp": now.to_string() });
            match self.client.patch::<Event>(&key, Patch::Merge(patch)).await {
                Ok(_) => return,
                // It expired: write a new one.
                Err(error) if error.is_not_found() => {}
                Err(error) => return self.give_up(&occurrence, &error),
            }
        }
        let event = self.event(&occurrence, now);
        match self.client.create_named(&event).await {
            Ok(_) => self.known.insert(occurrence, ObjectKey::from_object(&event)),
            // Expected: nothing can be created in a namespace that is being deleted.
            Err(error) if error.is_forbidden() || error.is_not_found() => {}
            Err(error) => self.give_up(&occurrence, &error),
        }
    }

    fn event(&self, occurrence: &Occurrence, now: Timestamp) -> Event {
        let regarding = &occurrence.regarding;
        let namespace = match regarding.key.namespace.as_str() {
            "" => "default".to_owned(),
            namespace => namespace.to_owned(),
        };
        let mut event = Event::default();
        let nanoseconds = u64::try_from(now.as_nanosecond()).unwrap_or_default();
        event.metadata.name = Some(format!("{}.{nanoseconds:x}", regarding.key.name));
        event.metadata.namespace = Some(namespace);
        event.involved_object = ObjectReference {
            api_version: Some(regarding.api_version.clone()),
            kind: Some(regarding.kind.clone()),
            name: Some(regarding.key.name.clone()),
            namespace: Some(regarding.key.namespace.clone()).filter(|n| !n.is_empty()),
            uid: Some(regarding.uid.clone()),
            field_path: regarding.field_path.clone(),
            resource_version: None,
        };
        event.type_ = Some(format!("{:?}", occurrence.kind));
        event.reason = Some(occurrence.reason.clone());
        event.message = Some(occurrence.message.clone());
        event.count = Some(1);
        event.first_timestamp = Some(Time(now));
        event.last_timestamp = Some(Time(now));
        event.source = Some(self.source.clone());
        event.reporting_component = self.source.component.clone();
        event.reporting_instance = self.source.host.clone();
        event
    }

    fn give_up(&mut self, occurrence: &Occurrence, error: &crate::Error) {
        if matches!(error, crate::Error::Api { code: 429, .. }) {
            self.quiet_until = Instant::now() + QUIET_AFTER_REFUSAL;
        }
        tracing::debug!(
            reason = occurrence.reason,
            object = %occurrence.regarding.key,
            "Event not written: {}",
            error_chain(error)
        );
    }
}

/// Events that were written. The oldest are forgotten first.
#[derive(Default)]
struct EventCache {
    events: HashMap<Occurrence, (ObjectKey, i32)>,
    order: VecDeque<Occurrence>,
}

impl EventCache {
    fn increase_count(&mut self, occurrence: &Occurrence) -> Option<(ObjectKey, i32)> {
        let (key, count) = self.events.get_mut(occurrence)?;
        *count += 1;
        Some((key.clone(), *count))
    }

    fn insert(&mut self, occurrence: Occurrence, key: ObjectKey) {
        if self.events.insert(occurrence.clone(), (key, 1)).is_none() {
            self.order.push_back(occurrence);
        }
        if self.order.len() > KNOWN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.events.remove(&oldest);
        }
    }
}

/// A token bucket for each object.
#[derive(Default)]
struct Limits {
    buckets: HashMap<ObjectKey, (f64, Instant)>,
    /// The number of buckets that remained after full buckets were last removed.
    kept: usize,
}

impl Limits {
    fn allow(&mut self, regarding: &Regarding, now: Instant) -> bool {
        if self.buckets.len() > KNOWN_MAX.max(2 * self.kept) {
            // A full bucket is the same as none.
            self.buckets.retain(|_, (tokens, since)| refilled(*tokens, *since, now) < BURST);
            self.kept = self.buckets.len();
        }
        let bucket = self.buckets.entry(regarding.key.clone()).or_insert((BURST, now));
        let tokens = refilled(bucket.0, bucket.1, now);
        let allowed = tokens >= 1.0;
        *bucket = (if allowed { tokens - 1.0 } else { tokens }, now);
        allowed
    }
}

fn refilled(tokens: f64, since: Instant, now: Instant) -> f64 {
    let seconds = now.saturating_duration_since(since).as_secs_f64();
    (tokens + seconds / REFILL.as_secs_f64()).min(BURST)
}

#[cfg(test)]
mod tests;
