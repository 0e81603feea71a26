//! Keeps a [`Store`] up to date: one list, then watches.
//!
//! A broken watch resumes from the last revision, on another server if necessary, because revisions
//! are the same on all servers. Only an expired revision (410) causes a new list.
//!
//! Objects have no `managedFields`.

mod lines;
mod list;

use std::{sync::Arc, time::Duration};

use futures::StreamExt;
use http_body_util::BodyExt;
use kontiki_api::{Object, typed::DecodeError};
use kontiki_base::{
    backoff::{Backoff, retry},
    errors::error_chain,
    fence::PromptBookmarks,
    tasks::Tasks,
};
use lines::{Event, Lines, TooLong, without_managers};
use serde::Deserialize;
use tokio::time::Instant;

use crate::{
    Body, Client, Error, ListOptions, ObjectKey, Store, Unreadable, client, error::StatusBody,
};

/// Maximum length of a line of a watch: the largest object with its frame.
const WATCH_LINE_MAX: usize = 8 << 20;

/// The range of the watch timeout. It is random, so that nodes that connected together do not
/// renew their watches together.
const WATCH_SECONDS: std::ops::Range<u32> = 1800..3600;

const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);

pub struct Informer;

impl Informer {
    /// Keeps a store of the objects that `options` selects, until the tasks are stopped. With a
    /// limit, they are listed in pages of that size, which takes less memory.
    pub fn start<T: Object>(client: Client, options: ListOptions, tasks: &Tasks) -> Store<T> {
        let store = Store::new();
        Informer::fill(&store, client, options, tasks);
        store
    }

    /// Like [`Informer::start`], for a store that exists already.
    pub fn fill<T: Object>(store: &Store<T>, client: Client, options: ListOptions, tasks: &Tasks) {
        let path = client::collection::<T>(options.namespace.as_deref());
        keep(store, Source { client, path, options }, tasks);
    }

    /// Like [`Informer::start`], for the collection at a path, so that one type serves many kinds.
    pub fn follow<T: Object>(
        client: Client,
        path: String,
        options: ListOptions,
        tasks: &Tasks,
    ) -> Store<T> {
        let store = Store::new();
        keep(&store, Source { client, path, options }, tasks);
        store
    }
}

fn keep<T: Object>(store: &Store<T>, source: Source, tasks: &Tasks) {
    store.set_owner(tasks);
    let input = (Arc::new(source), store.clone());
    tasks.spawn_permanent("informer", input, |(source, store), _| async move {
        run(&source, &store).await;
    });
}

/// The collection of an informer.
struct Source {
    client: Client,
    path: String,
    options: ListOptions,
}

/// What an informer does next.
enum State {
    /// Replaces the store's contents: at the start, and when no watch can resume.
    Listing,
    /// Requests a watch from the store's revision.
    Connecting,
    /// Applies the events of an open watch until it ends.
    Watching(Body),
}

async fn run<T: Object>(source: &Source, store: &Store<T>) {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
    let mut state = State::Listing;
    loop {
        state = match state {
            State::Listing => {
                retry(backoff, &format!("list {}", source.path), || list::relist(source, store))
                    .await;
                backoff.reset();
                State::Connecting
            }
            State::Connecting => match connect(source, store.revision(), store.bookmarks()).await {
                Ok(body) => State::Watching(body),
                Err(error) => recover(&source.path, error, &mut backoff).await,
            },
            State::Watching(body) => {
                let started = Instant::now();
                let outcome = apply_events(body, store, &source.path).await;
                // Two restarts of servers, minutes apart, are not one lasting failure.
                if outcome.is_ok() || started.elapsed() > RETRY_MAX {
                    backoff.reset();
                }
                match outcome {
                    Ok(()) => State::Connecting,
                    Err(error) => recover(&source.path, error, &mut backoff).await,
                }
            }
        };
    }
}

/// The state after a watch has failed.
async fn recover(path: &str, error: Error, backoff: &mut Backoff) -> State {
    match error {
        _ if error.is_expired() => {
            tracing::debug!(resource = path, "watch expired, listing again: {error}");
            State::Listing
        }
        // A new watch would receive the same event again. A list skips it.
        Error::Decode(_) => {
            tracing::warn!(resource = path, "listing again: {}", error_chain(&error));
            State::Listing
        }
        _ => {
            backoff.failed(format!("watch {path}"), error_chain(&error)).await;
            State::Connecting
        }
    }
}

#[derive(Deserialize)]
struct Bookmark {
    metadata: BookmarkMetadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BookmarkMetadata {
    resource_version: String,
}

async fn connect(
    source: &Source,
    revision: u64,
    bookmarks: PromptBookmarks,
) -> Result<Body, Error> {
    let uri = format!(
        "{}?watch=true&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}&{}",
        source.path,
        rand::random_range(WATCH_SECONDS),
        revision,
        ListOptions { limit: None, ..source.options.clone() }.query(),
    );
    source.client.with_bookmarks(bookmarks).stream(&uri).await
}

async fn apply_events<T: Object>(body: Body, store: &Store<T>, path: &str) -> Result<(), Error> {
    let mut body = body.into_data_stream();
    let mut lines = Lines::default();
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|error| interrupted(&format!("watch interrupted: {error}")))?;
        lines.push(&chunk);
        while let Some(line) = lines.next(WATCH_LINE_MAX).map_err(too_long)? {
            apply_event::<T>(&line, store, path)?;
        }
    }
    Ok(())
}

#[expect(clippy::redundant_clone, reason = "the copy is smaller")]
fn decode<T: Object>(json: &[u8]) -> Result<T, DecodeError> {
    let object = T::decode(&without_managers(json))?;
    // A decoded `Vec` has capacity for at least four items, which wastes over a third of an object
    // with many lists. A clone has no spare capacity.
    let has_many_lists =
        matches!(T::RESOURCE, "endpointslices" | "ingresses" | "nodes" | "pods" | "services");
    Ok(if has_many_lists { object.clone() } else { object })
}

/// Applies one event. An object that cannot be decoded is skipped.
fn apply_event<T: Object>(line: &[u8], store: &Store<T>, path: &str) -> Result<(), Error> {
    let event = Event::read(line).map_err(|error| invalid("watch event", &error))?;
    let json = event.object;
    match event.kind {
        "ADDED" | "MODIFIED" => match decode::<T>(json) {
            Ok(object) => {
                let revision = revision_of(&object);
                store.apply(object, revision);
            }
            Err(error) => {
                let unreadable = Unreadable::new(&without_managers(json), &error);
                if store.skip(&unreadable, unreadable.revision()) {
                    unreadable.report(T::KIND, path);
                }
            }
        },
        "DELETED" => match decode::<T>(json) {
            Ok(object) => store.remove(&ObjectKey::from_object(&object), revision_of(&object)),
            Err(error) => {
                let unreadable = Unreadable::new(json, &error);
                store.remove(&unreadable.key, unreadable.revision());
            }
        },
        "BOOKMARK" => {
            let bookmark: Bookmark =
                serde_json::from_slice(json).map_err(|error| invalid("bookmark", &error))?;
            store.advance(bookmark.metadata.resource_version.parse().unwrap_or(0));
        }
        "ERROR" => {
            let status: StatusBody =
                serde_json::from_slice(json).map_err(|error| invalid("error event", &error))?;
            return Err(status.into_error(0));
        }
        other => tracing::debug!("ignoring unknown watch event {other:?}"),
    }
    Ok(())
}

fn revision_of<T: Object>(object: &T) -> u64 {
    object.metadata().resource_version.as_deref().and_then(|v| v.parse().ok()).unwrap_or(0)
}

fn too_long(_: TooLong) -> Error {
    let reason = format!("it is over {WATCH_LINE_MAX} bytes long");
    Error::Decode(DecodeError { kind: "watch event", reason })
}

fn invalid(kind: &'static str, error: &serde_json::Error) -> Error {
    Error::Decode(DecodeError { kind, reason: error.to_string() })
}

fn interrupted(message: &str) -> Error {
    Error::Transport {
        message: message.to_owned(),
        outcome_unknown: false,
        invalid_certificate: false,
    }
}

#[cfg(test)]
mod tests;
