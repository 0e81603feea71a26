//! `/metrics/state`: the state of objects, from the watch caches of the leader.
//!
//! Nothing is watched for it. A scrape compares the caches with the samples of the one before.

mod targets;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request, Response};
use kontiki_access::{authz::Attributes, request_info::RequestInfo};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{
    Body, Extension, cache::object::Object, metrics::scrapes, response, server_state::ServerState,
};
use kontiki_base::{query::Query, tasks::TaskKind};
use kontiki_json::Value;
use kontiki_statemetrics::{Cache, Kind, Stored};
use tokio::{
    sync::{Mutex, Notify},
    time::timeout,
};

use self::targets::Targets;
use super::Parts;

const PATH: &str = "/metrics/state";
/// The samples are freed after this time without a scrape.
const UNUSED_MAX: Duration = Duration::from_secs(600);

pub(super) fn start(parts: &Parts<'_>) -> Result<()> {
    crate::agent::metrics::register_process();
    let service = Arc::new(StateMetrics::default());
    parts.api.extend(PATH, service.clone());
    parts.api.extend(targets::PREFIX, Arc::new(Targets(parts.base.store.clone())));
    let shutdown = parts.tasks.shutdown();
    parts.tasks.spawn_infallible(TaskKind::logged("state metrics"), async move {
        shutdown.run_until_cancelled(service.free_when_unused()).await;
    });
    Ok(())
}

/// The server's state, if the request gets one of `paths` and the user may get that URL.
fn authorize(
    user: &UserInfo,
    request: &Request<Bytes>,
    paths: &[&str],
) -> Result<Arc<ServerState>, Status> {
    let path = request.uri().path();
    let is_known = request.method() == Method::GET && paths.contains(&path);
    let state = request.extensions().get::<Arc<ServerState>>().filter(|_| is_known);
    let state = state.ok_or_else(Status::no_such_resource)?;
    let info = RequestInfo::parse(&Method::GET, path, &Query::default());
    let attributes = Attributes::of_request(user, &info);
    if !state.allows(&attributes) {
        return Err(Status::forbidden("", "", "", &attributes.forbidden_message()));
    }
    Ok(state.clone())
}

#[derive(Default)]
struct StateMetrics {
    cache: Arc<Mutex<Cache>>,
    scraped: Notify,
}

impl Extension for StateMetrics {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        self.scrape(user, &request).await.unwrap_or_else(|status| response::status(&status))
    }
}

impl StateMetrics {
    async fn scrape(
        &self,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> Result<Response<Body>, Status> {
        let state = authorize(user, request, &[PATH])?;
        // Scrapes wait here, where their timeout ends them, and not on a thread.
        let mut cache = self.cache.clone().lock_owned().await;
        // A leader that is cut off may have a successor already.
        if !state.storage.backend().is_leader() || state.caches.stale().is_cancelled() {
            *cache = Cache::default();
            let note = Bytes::from("# Only the leader reports the state of objects.\n");
            return Ok(scrapes::respond(&user.name, std::iter::once(note)));
        }
        self.scraped.notify_one();
        let objects = move |kind: &Kind| {
            state.caches.in_namespace(kind.group, kind.resource, "").into_iter().map(Cached)
        };
        match tokio::task::spawn_blocking(move || cache.expose(objects)).await {
            Ok(exposition) => Ok(scrapes::respond(&user.name, exposition)),
            Err(error) => Err(Status::internal_error(&format!("cannot read objects: {error}"))),
        }
    }

    async fn free_when_unused(&self) {
        loop {
            self.scraped.notified().await;
            while timeout(UNUSED_MAX, self.scraped.notified()).await.is_ok() {}
            *self.cache.lock().await = Cache::default();
        }
    }
}

struct Cached(Arc<Object>);

impl Stored for Cached {
    fn key(&self) -> &str {
        &self.0.key
    }

    fn revision(&self) -> u64 {
        self.0.revision.0
    }

    fn value(&self) -> Value {
        self.0.value()
    }
}
