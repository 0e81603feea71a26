//! Keeps a [`Store`] up to date: one list, then watches.
//!
//! A broken watch resumes from the last revision, on another server if necessary, because revisions
//! are the same on all servers. Only an expired revision (410) causes a new list.
//!
//! Objects have no `managedFields`.

mod lines;

use std::time::Duration;

use futures::StreamExt;
use http_body_util::BodyExt;
use kontiki_api::{Object, typed::DecodeError};
use kontiki_base::{
    backoff::Backoff,
    errors::error_chain,
    tasks::{TaskKind, Tasks},
};
use lines::{Event, Lines, TooLong, without_managers};
use serde::Deserialize;

use crate::{Client, Error, ListOptions, ObjectKey, Store, Unreadable, client, error::StatusBody};

/// Maximum length of a line of a watch: the largest object with its frame.
const WATCH_LINE_MAX: usize = 8 << 20;

/// The server ends a watch after this time, so that watches are rebalanced between servers.
const WATCH_SECONDS: u32 = 1800;

/// Starts informers.
pub struct Informer;

impl Informer {
    /// Keeps a store of the objects that `options` selects, until the tasks are stopped. With a
    /// limit, they are listed in pages of that size, which takes less memory.
    pub fn start<T: Object>(client: Client, options: ListOptions, tasks: &Tasks) -> Store<T> {
        let store = Store::new();
        Informer::fill(&store, client, options, tasks);
        store
    }

    /// The same for a store that others have already.
    pub fn fill<T: Object>(store: &Store<T>, client: Client, options: ListOptions, tasks: &Tasks) {
        let path = client::collection::<T>(options.namespace.as_deref());
        keep(store, Source { client, path, options }, tasks);
    }

    /// The same for the collection at a path, so that one type can be used for many kinds.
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
    let (store, shutdown) = (store.clone(), tasks.shutdown());
    tasks.spawn_infallible(TaskKind::logged("informer"), async move {
        tokio::select! { biased;
            () = shutdown.cancelled() => {}
            () = run(&source, &store) => {}
        }
    });
}

/// The collection of an informer.
struct Source {
    client: Client,
    path: String,
    options: ListOptions,
}

async fn run<T: Object>(source: &Source, store: &Store<T>) {
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
    let mut listed = false;
    loop {
        let outcome = if listed { follow(source, store).await } else { Ok(()) };
        let outcome = match outcome {
            Ok(()) if listed => Ok(()),
            Ok(()) => relist(source, store).await,
            Err(error) if error.is_expired() => {
                tracing::debug!(resource = source.path, "watch expired, listing again: {error}");
                relist(source, store).await
            }
            // A new watch would receive the same event again. A list skips it.
            Err(error @ Error::Decode(_)) => {
                tracing::warn!(resource = source.path, "listing again: {}", error_chain(&error));
                relist(source, store).await
            }
            Err(error) => Err(error),
        };
        match outcome {
            Ok(()) => {
                listed = true;
                backoff.reset();
            }
            Err(error) => {
                let delay = backoff.next_delay();
                // One or two failures are normal when a server restarts. A refusal lasts, and is reported
                // once.
                let failures = backoff.failures();
                if failures == 3 || failures > 3 && !error.is_forbidden() {
                    tracing::warn!(resource = source.path, "informer: {}", error_chain(&error));
                }
                tokio::time::sleep(jittered(delay)).await;
            }
        }
    }
}

fn jittered(delay: Duration) -> Duration {
    delay.mul_f64(0.75 + rand::random::<f64>() / 2.0)
}

async fn relist<T: Object>(source: &Source, store: &Store<T>) -> Result<(), Error> {
    let mut options = source.options.clone();
    let (mut items, mut unreadable) = (Vec::new(), Vec::new());
    let revision = loop {
        let page = source.client.list_at(&source.path, &options, decode::<T>).await?;
        items.extend(page.items);
        unreadable.extend(page.unreadable);
        // All pages have the revision of the first one.
        options.continue_token = page.continue_token;
        if options.continue_token.is_none() {
            break page.revision;
        }
    };
    for unreadable in store.replace_readable(items, unreadable, revision) {
        unreadable.report(T::KIND, &source.path);
    }
    Ok(())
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

/// Runs one watch until it ends.
async fn follow<T: Object>(source: &Source, store: &Store<T>) -> Result<(), Error> {
    let uri = format!(
        "{}?watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={}&{}",
        source.path,
        store.revision(),
        ListOptions { limit: None, ..source.options.clone() }.query(),
    );
    let mut body = source.client.stream(&uri).await?.into_data_stream();
    let mut lines = Lines::default();
    while let Some(chunk) = body.next().await {
        let chunk = chunk.map_err(|error| interrupted(&format!("watch interrupted: {error}")))?;
        lines.push(&chunk);
        while let Some(line) = lines.next(WATCH_LINE_MAX).map_err(too_long)? {
            apply_event::<T>(&line, store, &source.path)?;
        }
    }
    Ok(())
}

fn decode<T: Object>(json: &[u8]) -> Result<T, DecodeError> {
    T::decode(&without_managers(json))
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
            Ok(object) => store.remove(&ObjectKey::of(&object), revision_of(&object)),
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
    Error::Transport { message: message.to_owned(), outcome_unknown: false }
}

#[cfg(test)]
mod tests;
