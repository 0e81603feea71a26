//! `/kontiki/v1/backups`: GET lists the scheduled backups, and POST takes and streams a backup.
//! `/kontiki/v1/snapshot` streams a backup that includes the request's attachments.

use std::sync::Arc;

use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::TryStreamExt;
use http::{HeaderMap, Request, Response};
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::Body;
use kontiki_base::query::Query;
use kontiki_grpc::PASSPHRASE_HEADER;
use kontiki_membership::join::wire::SnapshotRequest;
use kontiki_raft::Store;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};
use serde::Serialize;

use super::{
    contents::BackupSource,
    destination::{Destination, Upload},
    name::Summary,
    record,
    record::Record,
};
use crate::encrypted_keys;

/// The endpoint of one server.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) store: Store,
    pub(super) server: String,
    pub(super) contents: Arc<BackupSource>,
    /// `None` if this server schedules no backups.
    pub(super) destination: Option<Arc<Destination>>,
}

#[derive(Serialize)]
struct List<'a> {
    /// The server that answers.
    server: &'a str,
    destination: String,
    /// The backups of all generations, oldest first.
    backups: Vec<Summary>,
    last: Option<Record>,
}

impl Handler for Endpoint {
    async fn handle(
        &self,
        route: Route,
        user: &UserInfo,
        request: &Request<Bytes>,
    ) -> HandlerResult {
        match route {
            Route::ListBackups => self.list().await,
            Route::TakeBackup => self.take(user, request).await.map(Response::new),
            Route::Snapshot => self.snapshot(user, decode(request)?).await.map(Response::new),
            _ => Err(Status::no_such_resource()),
        }
    }
}

impl Endpoint {
    async fn list(&self) -> HandlerResult {
        let mut stored = match &self.destination {
            Some(destination) => destination.impatient().list().await.map_err(unavailable)?,
            None => Vec::new(),
        };
        stored.retain(|one| one.name.cluster == self.store.cluster_id());
        stored.sort();
        json(&List {
            server: &self.server,
            destination: self.destination.as_ref().map(ToString::to_string).unwrap_or_default(),
            backups: stored.into_iter().map(Summary::from).collect(),
            last: record::read(&self.store).await.map_err(unavailable)?.0,
        })
    }

    async fn snapshot(&self, user: &UserInfo, request: SnapshotRequest) -> Result<Body, Status> {
        let given = request.decoded_attachments()?;
        if !request.stale {
            self.store.read_index().await.map_err(unavailable)?;
        }
        let (backup, protection) =
            self.contents.take_with(&given, None).await.map_err(unavailable)?;
        let revision = backup.manifest.revision;
        tracing::info!(%revision, ?protection, "sending a backup to {}", user.name);
        Ok(Body::stream(backup.map_err(Into::into)))
    }

    async fn take(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Body, Status> {
        let passphrase = passphrase(request.headers())
            .map_err(|error| Status::bad_request(format!("{error:#}")))?;
        if !Query::parse(request.uri().query().unwrap_or_default()).flag("stale") {
            self.store.read_index().await.map_err(unavailable)?;
        }
        let keys = passphrase.is_some();
        let backup = self.contents.take(passphrase.clone()).await.map_err(unavailable)?;
        let revision = backup.manifest.revision;
        let upload = Upload::new(backup, passphrase).await.map_err(unavailable)?;
        tracing::info!(%revision, keys, "sending a backup to {}", user.name);
        Ok(Body::stream(upload.chunks.map_err(Into::into)))
    }
}

/// The passphrase of a request, as `restore` will read it from a file with the same text.
fn passphrase(headers: &HeaderMap) -> anyhow::Result<Option<String>> {
    let Some(value) = headers.get(PASSPHRASE_HEADER).filter(|value| !value.is_empty()) else {
        return Ok(None);
    };
    let text = STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    let text =
        text.ok_or_else(|| anyhow::anyhow!("{PASSPHRASE_HEADER} must be UTF-8 in Base64"))?;
    encrypted_keys::passphrase(&text, "the request").map(Some)
}

pub(super) fn unavailable(error: impl Into<anyhow::Error>) -> Status {
    Status::service_unavailable(format!("{:#}", error.into()))
}
