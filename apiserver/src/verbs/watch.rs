//! Watch.
//!
//! A watch is a position in the resource's window of events. It reads on when an event may concern
//! it, sends what its selection sees, and in between sends bookmarks: the revision up to which it
//! has seen everything.

mod bookmarks;
mod encoder;
mod pacing;
mod start;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::Stream;
use http::{Response, StatusCode};
use kontiki_access::flowcontrol::SendingSeat;
use kontiki_api::{Status, time::seconds_or_zero};
use kontiki_base::CancellationToken;
use kontiki_raft::types::Revision;
use tokio::{sync::watch, time::Instant};

use self::{
    bookmarks::{Bookmarks, bookmarks, next_bookmark},
    encoder::Encoder,
    pacing::Pacing,
    start::start,
};
use super::{
    list,
    negotiation::{self, Encoding},
    node_view::NodeView,
    selection::Selection,
};
use crate::{
    cache::{
        Resource,
        event::{Event, EventType},
        object::Object,
        watch_cache::{CacheWatcher, Expired},
    },
    conversion_webhooks::Converters,
    metrics,
    request_context::{RequestContext, Source},
    response::{self, Body, BodyError},
    server_state::ServerState,
    storage::backend::BackendError,
    streams::websocket_response,
};

/// Events read at a time.
const BATCH: usize = 256;
/// Bytes sent at a time.
const CHUNK_BYTES: usize = 64 << 10;

pub(super) async fn serve(
    state: &Arc<ServerState>,
    context: &mut RequestContext,
) -> Result<Response<Body>, Status> {
    let mut format = negotiation::negotiate_stream(context.header(http::header::ACCEPT))?;
    let in_messages = websocket_response::is_requested(context);
    if in_messages {
        format.encoding = Encoding::Json;
    }
    let resource = context.resource()?.clone();
    let selection = selection(context, &resource)?;
    let converts = list::converts(context, &resource);
    let cache_stopped = end_of_changes(state, context)?;
    let start = start(state, context, &resource, &selection).await?;
    // As with a list, the request keeps its seats while the initial objects are sent.
    let seat = context.seat.take();
    let until = Instant::now() + state.options.request_timeout;
    let seat = seat.map(|seat| seat.while_sending(until));
    let deadline = Instant::now() + duration(state, context);
    let watcher = Watcher {
        changes: resource.cache.watch(
            if converts { selection.interest_before_conversion() } else { selection.interest() },
            start.cursor,
        ),
        converters: converts.then(|| state.converters.clone()),
        converted: Vec::new().into_iter(),
        cache_revision: state.caches.subscribe(),
        cache_stopped,
        deadline,
        bookmarks: bookmarks(state, context, start.initial_end.is_some(), deadline),
        sent_revision: start.revision,
        initial_end: start.initial_end,
        initial_timer: start.initial_end.map(|_| {
            let row = &resource.row;
            let scope = context.info.scope();
            let labels = [&*row.group, &row.version, &row.resource, scope];
            (metrics::reads::WATCH_LIST.with_label_values(&labels), context.started.into())
        }),
        expired: start.expired,
        initial: start.initial,
        encoder: Encoder {
            resource: resource.clone(),
            query: context.query.clone(),
            format,
            view: NodeView::for_request(context, &resource, Some(&selection)),
            repeats_columns: context.expects_repetition(),
            has_sent_columns: false.into(),
        },
        pacing: matches!(context.source, Source::Network { .. }).then(Pacing::default),
        is_drained: false,
        events_sent: metrics::WATCH_EVENTS.with_label_values(&[
            &resource.row.group,
            &resource.row.version,
            &resource.row.resource,
        ]),
        resource,
        selection,
        seat,
        done: false,
    };
    let body = Body::stream(stream(watcher));
    let media_type = match format.encoding {
        Encoding::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        _ => "application/json",
    };
    let response = response::typed(StatusCode::OK, media_type, body);
    if in_messages {
        websocket_response::send_lines(&state.streams, context, response)
    } else {
        Ok(response)
    }
}

/// Returns the token that ends a watch early. Watches of network clients also end when the quorum
/// is lost, so that they move to another server instead of silently missing changes.
fn end_of_changes(
    state: &ServerState,
    context: &RequestContext,
) -> Result<CancellationToken, Status> {
    let stopped = state.caches.stopped();
    if !matches!(context.source, Source::Network { .. }) || stopped.is_cancelled() {
        return Ok(stopped.clone());
    }
    let stale = state.caches.stale();
    if stale.is_cancelled() { Err(BackendError::no_leader().into()) } else { Ok(stale) }
}

fn selection(context: &RequestContext, resource: &Resource) -> Result<Selection, Status> {
    let mut selection = Selection::from_request(context, &resource.row)?;
    // `/watch/.../NAME`, and `?watch` on one object.
    let name = &context.info.name;
    if !name.is_empty() && selection.fields.requires_exact_match("metadata.name").is_none() {
        selection.fields.requirements.push(kontiki_api::selector::FieldRequirement {
            field: "metadata.name".to_owned(),
            equal: true,
            value: name.clone(),
        });
    }
    Ok(selection)
}

fn duration(state: &ServerState, context: &RequestContext) -> Duration {
    let asked = context.query.get("timeoutSeconds").and_then(|text| text.parse().ok());
    match asked {
        Some(seconds @ 1..) => seconds_or_zero(seconds),
        _ => state.options.min_request_timeout.mul_f64(1.0 + rand::random::<f64>()),
    }
}

struct Watcher {
    resource: Arc<Resource>,
    /// Set if a webhook converts the objects.
    converters: Option<Arc<Converters>>,
    /// Initial objects that are converted already.
    converted: std::vec::IntoIter<Arc<Object>>,
    selection: Selection,
    encoder: Encoder,
    /// `None` for clients in this process, to which sending costs little.
    pacing: Option<Pacing>,
    /// Whether the last chunk had all events that there were.
    is_drained: bool,
    changes: CacheWatcher,
    cache_revision: watch::Receiver<Revision>,
    cache_stopped: CancellationToken,
    deadline: Instant,
    bookmarks: Option<Bookmarks>,
    /// The latest revision that the client was sent.
    sent_revision: Revision,
    initial: Box<dyn Iterator<Item = Arc<Object>> + Send>,
    initial_end: Option<Revision>,
    /// The histogram and start time for measuring how long it takes to send the initial objects.
    initial_timer: Option<(prometheus::Histogram, Instant)>,
    expired: Option<Expired>,
    events_sent: prometheus::IntCounter,
    /// Seats in priority and fairness, held until the initial objects are sent.
    seat: Option<Arc<SendingSeat>>,
    done: bool,
}

fn stream(watcher: Watcher) -> impl Stream<Item = Result<Bytes, BodyError>> + Send {
    futures::stream::unfold(watcher, |mut watcher| async move {
        let chunk = watcher.next_chunk().await?;
        Some((Ok(chunk), watcher))
    })
}

impl Watcher {
    /// The next events, as soon as there are any; `None` ends the watch.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        if self.done {
            return None;
        }
        if let Some(expired) = self.expired.take() {
            return Some(self.expired_event(expired));
        }
        match self.initial_chunk().await {
            Ok(None) => {}
            Ok(Some(chunk)) => return Some(chunk),
            Err(status) => return Some(self.last_event(&status)),
        }
        self.seat = None;
        if let Some(pacing) = self.pacing.as_mut().filter(|_| self.is_drained) {
            pacing.wait().await;
        }
        loop {
            // The revision is read before the events, so that the window already has every event up
            // to `passed`.
            let passed = *self.cache_revision.borrow_and_update();
            let events = match self.changes.take(BATCH) {
                Ok(events) => events,
                Err(expired) => return Some(self.expired_event(expired)),
            };
            let drained = events.len() < BATCH;
            let events = match self.in_version(events).await {
                Ok(events) => events,
                Err(status) => return Some(self.last_event(&status)),
            };
            let mut chunk = self.encode_events(&events);
            self.is_drained = drained;
            if drained && let Some(revision) = self.bookmark(passed, chunk.is_empty()) {
                let mut longer = Vec::from(chunk);
                self.encoder.bookmark(&mut longer, revision, false);
                chunk = longer.into();
            }
            if !chunk.is_empty() {
                // The deadline is checked here too. After it a bookmark is always due, so `wait`
                // would never be reached.
                self.done = Instant::now() >= self.deadline;
                return Some(chunk);
            }
            if drained && !self.wait().await {
                return None;
            }
        }
    }

    /// Waits for events or the next bookmark; false at the end of the watch.
    async fn wait(&mut self) -> bool {
        let bookmark = self.bookmarks.as_ref().map(|bookmarks| bookmarks.next);

        let bookmark = bookmark.unwrap_or(self.deadline).min(self.deadline);
        let sent = self.sent_revision;
        let moved = bookmarks::demanded(self.bookmarks.as_mut(), &mut self.cache_revision, sent);
        tokio::select! { biased;
        () = self.cache_stopped.cancelled() => false,
        () = self.changes.woken() => true,
        () = moved => {
        if let Some(bookmarks) = &mut self.bookmarks {
        bookmarks.next = Instant::now();
        }
        true
        }
        () = tokio::time::sleep_until(bookmark) => Instant::now() < self.deadline,
        }
    }

    /// Converts the objects of events to the version of the watch. Events that the watch cannot
    /// select are dropped first, to save their conversion.
    async fn in_version(&mut self, events: Vec<Arc<Event>>) -> Result<Vec<Arc<Event>>, Status> {
        let Some(converters) = &self.converters else { return Ok(events) };
        let selection = &self.selection;
        let by_content = selection.is_by_content();
        let is_wanted = |event: &Arc<Event>| {
            if by_content {
                event.object.key.starts_with(selection.prefix.as_str())
            } else {
                event.type_for(|object| selection.selects(object)).is_some()
            }
        };
        let mut events = events;
        events.retain(is_wanted);
        let previous = |event: &Event| event.previous.clone().filter(|_| by_content);
        let objects = events
            .iter()
            .flat_map(|event| std::iter::once(event.object.clone()).chain(previous(event)));
        let converted = Box::pin(converters.watched(&self.resource, objects.collect())).await?;
        let mut converted = converted.into_iter();
        let convert = |event: Arc<Event>| {
            let object = converted.next()?;
            let before = if by_content && event.previous.is_some() {
                converted.next()
            } else {
                event.previous.clone()
            };
            Some(Arc::new(event.with_objects(object, before)))
        };
        Ok(events.into_iter().map_while(convert).collect())
    }

    /// The next initial object, in the version of the watch.
    async fn next_initial(&mut self) -> Result<Option<Arc<Object>>, Status> {
        let Some(converters) = &self.converters else { return Ok(self.initial.next()) };
        loop {
            if let Some(object) = self.converted.next() {
                return Ok(Some(object));
            }
            let next: Vec<Arc<Object>> = self.initial.by_ref().take(BATCH).collect();
            if next.is_empty() {
                return Ok(None);
            }
            // Release the flow control seats before waiting for the webhook.
            self.seat = None;
            let mut objects = Box::pin(converters.watched(&self.resource, next)).await?;
            objects.retain(|object| self.selection.selects(object));
            self.converted = objects.into_iter();
        }
    }

    async fn initial_chunk(&mut self) -> Result<Option<Bytes>, Status> {
        let mut chunk = Vec::new();
        while chunk.len() < CHUNK_BYTES {
            let Some(object) = self.next_initial().await? else {
                // The iterator would otherwise keep its cache snapshot alive for as long as the
                // watch lasts.
                self.initial = Box::new(std::iter::empty());
                if let Some(revision) = self.initial_end.take() {
                    self.encoder.bookmark(&mut chunk, revision, true);
                }
                if let Some((seconds, started)) = self.initial_timer.take() {
                    seconds.observe(started.elapsed().as_secs_f64());
                }
                break;
            };
            self.encoder.object(&mut chunk, EventType::Added, &object);
            self.events_sent.inc();
        }
        Ok((!chunk.is_empty()).then(|| chunk.into()))
    }

    /// The events that the watch selects, as they are sent.
    fn encode_events(&mut self, events: &[Arc<Event>]) -> Bytes {
        let selected = |event| {
            let kind = Event::type_for(event, |object| self.selection.selects(object))?;
            Some((kind, event))
        };
        let selected: Vec<_> = events.iter().map(Arc::as_ref).filter_map(selected).collect();
        let Some((_, last)) = selected.last() else { return Bytes::new() };
        self.sent_revision = self.sent_revision.max(last.revision);
        self.events_sent.inc_by(selected.len() as u64);
        if let Some(pacing) = &mut self.pacing {
            pacing.sent(Instant::now(), selected.len(), last.watchers);
        }
        self.encoder.events(&selected)
    }

    /// The revision of the bookmark that is due.
    fn bookmark(&mut self, passed: Revision, idle: bool) -> Option<Revision> {
        let bookmarks = self.bookmarks.as_mut()?;
        let is_due = Instant::now() >= bookmarks.next;
        if !is_due || passed <= self.sent_revision && bookmarks.prompt.is_none() && !idle {
            return None;
        }
        bookmarks.next = next_bookmark(Instant::now(), bookmarks.interval, self.deadline);
        if passed <= self.sent_revision && bookmarks.prompt.is_some() {
            return None;
        }

        self.sent_revision = self.sent_revision.max(passed);
        Some(self.sent_revision)
    }

    /// The `ERROR` event of a watch whose position is no longer in the window.
    fn expired_event(&mut self, expired: Expired) -> Bytes {
        let message =
            format!("too old resource version: {} ({})", self.sent_revision, expired.oldest);
        self.last_event(&Status::expired(message))
    }

    /// Ends the watch with an error.
    fn last_event(&mut self, status: &Status) -> Bytes {
        self.done = true;
        self.encoder.error(status)
    }
}
