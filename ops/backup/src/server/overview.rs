//! `/kontiki/v1/backup-runs`: POST queues an order; both it and GET answer with an [`Overview`].

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request};
use kontiki_api::{Status, cluster_version::Feature, user::UserInfo};
use kontiki_base::query::Query;
use kontiki_raft::Store;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};

use super::{catalog, claims::Claims, destination::Destination, endpoint::unavailable, queue};
use crate::runs::{BackupStatus, Overview};

pub(super) struct Runs {
    pub(super) store: Store,
    pub(super) destination: Option<Arc<Destination>>,
    pub(super) interval: Duration,
    /// `None` if volumes are not backed up.
    pub(super) claims: Option<Claims>,
}

impl Handler for Runs {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let Some(destination) = &self.destination else {
            return Err(Status::bad_request(
                "backups have no destination: give all servers --backup-dir or --backup-s3-bucket",
            ));
        };
        if !Feature::VolumeData.is_allowed_by(self.store.cluster_version()) {
            return Err(Status::bad_request(format!(
                "this needs cluster version {}: finish `kontiki upgrade` first",
                Feature::VolumeData.since()
            )));
        }
        if request.method() == Method::POST {
            let order = decode(request)?;
            queue::add(&self.store, order).await.map_err(unavailable)?;
            tracing::info!(job = ?order.job, "run requested by {}", user.name);
        } else if request.method() != Method::GET {
            return Err(Status::no_such_resource());
        }
        let mut backups = Vec::new();
        if Query::parse(request.uri().query().unwrap_or_default()).flag("backups") {
            backups = self.backups(destination).await.map_err(unavailable)?;
        }
        let runs = queue::list(&self.store).await.map_err(unavailable)?;
        let claims = self.claims.as_ref().map(Claims::statuses);
        json(&Overview { interval_seconds: self.interval.as_secs(), runs, claims, backups })
    }
}

impl Runs {
    async fn backups(&self, destination: &Destination) -> Result<Vec<BackupStatus>> {
        let mut stored = destination.list().await?;
        stored.retain(|one| one.name.cluster == self.store.cluster_id());
        stored.sort();
        let (catalogs, mut all) = (catalog::list(destination).await?, Vec::new());
        for one in stored {
            let name = one.name;
            let read = if catalogs.contains(&name) {
                catalog::read(destination, name).await
            } else {
                Ok(None)
            };
            let error = read.as_ref().err().map(|error| format!("{error:#}"));
            let entries = read.ok().flatten().map(|catalog| catalog.claims).unwrap_or_default();
            all.push(BackupStatus {
                name: name.to_string(),
                time: name.time,
                claims: entries.len(),
                saved: entries.iter().filter(|entry| entry.error.is_none()).count(),
                error,
            });
        }
        Ok(all)
    }
}
