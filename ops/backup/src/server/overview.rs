//! `/kontiki/v1/backup-runs`: GET returns an [`Overview`], and POST queues an order before it
//! returns the overview. PUT pins and DELETE unpins `?backup=BACKUP`; both return the backup's
//! name. Without a destination, the backups are the local snapshots of the server that answers.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::Result;
use bytes::Bytes;
use http::{Method, Request};
use kontiki_api::{Status, cluster_version::Feature, user::UserInfo};
use kontiki_base::query::Query;
use kontiki_client::Client;
use kontiki_raft::Store;
use kontiki_repository::Objects;
use kontiki_routes::{Handler, HandlerResult, Route, decode, json};

use super::{
    abandoned, catalog,
    claims::{self, Claims},
    contents::BackupSource,
    destination::Destination,
    endpoint::unavailable,
    inventory::{Inventory, pin_key},
    local::LocalSnapshots,
    name::{Name, Stored},
    queue, record, select,
};
use crate::runs::{BackupStatus, Job, Order, Overview, Run, RunResult};

pub(super) struct Runs {
    pub(super) store: Store,
    pub(super) contents: Arc<BackupSource>,
    pub(super) destination: Option<Arc<Destination>>,
    pub(super) is_read_only: bool,
    pub(super) interval: Duration,
    /// `None` if volumes are not backed up.
    pub(super) claims: Option<Claims>,
    pub(super) declines_volumes: bool,
    pub(super) client: Client,
    pub(super) server: String,
    pub(super) local: Arc<LocalSnapshots>,
}

impl Handler for Runs {
    async fn handle(&self, _: Route, user: &UserInfo, request: &Request<Bytes>) -> HandlerResult {
        let query = Query::parse(request.uri().query().unwrap_or_default());
        let order: Option<Order> =
            (request.method() == Method::POST).then(|| decode(request)).transpose()?;
        let Some(destination) = &self.destination else {
            return json(&Box::pin(self.without_destination(order, &query)).await?);
        };
        self.require(Feature::VolumeData)?;
        let method = request.method();
        if self.is_read_only && method != Method::GET {
            return Err(Status::bad_request(format!(
                "this server only restores from {destination}, because it has --backup-read-only"
            )));
        }
        let left_out = self.left_out(order).await?;
        if let Some(order) = order {
            queue::add(&self.store, order).await.map_err(unavailable)?;
            tracing::info!(job = ?order.job, "run requested by {}", user.name);
        }
        match *method {
            Method::GET | Method::POST => {}
            Method::PUT | Method::DELETE => {
                let is_pinned = method == Method::PUT;
                let wanted = query.get("backup").unwrap_or_default();
                let name = Box::pin(self.pin(&destination.impatient(), wanted, is_pinned)).await?;
                tracing::info!(is_pinned, "pin of {name} changed by {}", user.name);
                return json(&name.to_string());
            }
            _ => return Err(Status::no_such_resource()),
        }
        let mut backups = Vec::new();
        if query.flag("backups") {
            backups =
                Box::pin(self.backups(&destination.impatient())).await.map_err(unavailable)?;
        }
        let (last, _) = record::read(&self.store).await.map_err(unavailable)?;
        json(&Overview {
            interval_seconds: self.interval.as_secs(),
            runs: queue::list(&self.store).await.map_err(unavailable)?,
            claims: self.claims.as_ref().map(Claims::statuses),
            backups,
            verified: last.and_then(|record| record.verified),
            read_only: self.is_read_only,
            left_out,
            local_folder: None,
            before_upgrade: self
                .local
                .before_upgrade()
                .map(|name| format!("{} on {}", self.local.path(name).display(), self.server)),
        })
    }
}

impl Runs {
    async fn without_destination(
        &self,
        order: Option<Order>,
        query: &Query,
    ) -> Result<Overview, Status> {
        let mut overview = Overview {
            left_out: self.left_out(order).await?,
            local_folder: Some(format!("{} on {}", self.local.folder().display(), self.server)),
            ..Overview::default()
        };
        if let Some(order) = order.filter(|order| order.job == Job::Backup) {
            self.store.read_index().await.map_err(unavailable)?;
            let name = self.local.take("a command").await.map_err(unavailable)?;
            let result = RunResult {
                backup: Some(name.time),
                name: Some(name.to_string()),
                ..RunResult::default()
            };
            overview.runs.push(Run { order, generation: name.generation, result: Some(result) });
        } else if query.flag("backups") {
            let before_upgrade = self.local.before_upgrade();
            let status = |Stored { name, .. }| BackupStatus {
                name: name.to_string(),
                time: name.time,
                notes: Vec::from_iter(
                    (before_upgrade == Some(name)).then(|| "before an upgrade".to_owned()),
                ),
                ..BackupStatus::default()
            };
            let snapshots = self.local.list().await.map_err(unavailable)?;
            overview.backups = snapshots.into_iter().map(status).collect();
        } else {
            return Err(Status::bad_request(
                "backups have no destination: give all servers --backup-dir or --backup-s3-bucket",
            ));
        }
        Ok(overview)
    }

    /// Returns the claims that an ordered backup will lack, although nobody has decided so.
    async fn left_out(&self, order: Option<Order>) -> Result<Vec<String>, Status> {
        let is_backup = order.is_some_and(|order| order.job == Job::Backup);
        if !is_backup || self.claims.is_some() || self.declines_volumes {
            return Ok(Vec::new());
        }
        Box::pin(claims::with_data(&self.client)).await.map_err(unavailable)
    }

    fn require(&self, feature: Feature) -> Result<(), Status> {
        if feature.is_allowed_by(self.store.cluster_version()) {
            return Ok(());
        }
        Err(Status::bad_request(format!(
            "this needs cluster version {}: finish `kontiki upgrade` first",
            feature.since()
        )))
    }

    async fn pin(
        &self,
        destination: &Destination,
        wanted: &str,
        is_pinned: bool,
    ) -> Result<Name, Status> {
        self.require(Feature::BackupRetention)?;
        let line = self.contents.line().await.map_err(unavailable)?;
        let inventory = Inventory::read(destination).await.map_err(unavailable)?;
        let found = select::in_line(&inventory.backups, wanted, &line);
        let name = found.map_err(|error| Status::bad_request(format!("{error:#}")))?.name;
        if !line.is_own(&name) {
            return Err(Status::bad_request(format!(
                "{name} is of another generation, whose backups this cluster never deletes"
            )));
        }
        if Name::parse(wanted).is_none() {
            let abandoned = abandoned::find(&self.store, &inventory.backups).await;
            if abandoned.map_err(unavailable)?.contains(&name) {
                return Err(Status::bad_request(format!(
                    "{name} is from a history that this cluster abandoned when its store was set \
                     back to an older disk; give the full name of the backup that you mean"
                )));
            }
        }
        if !is_pinned {
            if !inventory.pins.contains(&name) {
                return Err(Status::bad_request(format!("{name} is not pinned")));
            }
            destination.remove(&pin_key(name)).await.map_err(unavailable)?;
            return Ok(name);
        }
        destination.put(&pin_key(name), Bytes::new()).await.map_err(unavailable)?;
        if !Inventory::read(destination).await.map_err(unavailable)?.has_backup(name) {
            destination.remove(&pin_key(name)).await.map_err(unavailable)?;
            return Err(Status::bad_request(format!("{name} has just expired")));
        }
        Ok(name)
    }

    async fn backups(&self, destination: &Destination) -> Result<Vec<BackupStatus>> {
        let line = self.contents.line().await?;
        let inventory = Inventory::read(destination).await?;
        let mut all = Vec::new();
        let mut deleted_claims = Vec::new();
        // A catalog that was lost for a while is later than the one that its deleted claims name.
        let mut last_with_volume = BTreeMap::new();
        for &Stored { name, .. } in &inventory.backups {
            if name.cluster != line.cluster {
                continue;
            }
            let has_catalog = inventory.catalogs.contains(&name);
            let read = if has_catalog { catalog::read(destination, name).await } else { Ok(None) };
            let error = read.as_ref().err().map(|error| format!("{error:#}"));
            let error =
                error.or_else(|| inventory.has_lost_catalog(name).then(|| "lost".to_owned()));
            let mut entries = Vec::new();
            if let Ok(Some(catalog)) = read {
                entries = catalog.claims;
                if line.contains(&name) {
                    deleted_claims = catalog.deleted;
                    let saved = entries.iter().filter(|entry| entry.saved.is_some());
                    last_with_volume.extend(saved.map(|entry| (entry.volume.clone(), name)));
                }
            }
            let notes =
                [(inventory.pins.contains(&name), "pinned"), (!line.contains(&name), "other line")];
            let notes = notes.into_iter().filter(|(applies, _)| *applies);
            all.push(BackupStatus {
                name: name.to_string(),
                time: name.time,
                claims: entries.len(),
                saved: entries.iter().filter(|entry| entry.error.is_none()).count(),
                error,
                notes: notes.map(|(_, note)| note.to_owned()).collect(),
            });
        }
        let lost = inventory.lost_catalogs().find(|name| line.contains(name));
        for deleted in deleted_claims {
            let claim = deleted.entry;
            let last = Name::parse(&deleted.backup).max(last_with_volume.remove(&claim.volume));
            let rank = if lost > last { "last known" } else { "last" };
            if let Some(status) = all.iter_mut().find(|status| Name::parse(&status.name) == last) {
                status.notes.push(format!("{rank} of {}/{}", claim.namespace, claim.claim));
            }
        }
        Ok(all)
    }
}
