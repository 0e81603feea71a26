//! Scheduled backups, and the routes that list, take, test and read them.
//!
//! ```text
//! scheduler (on the leader) -> contents -> destination: directory or s3 -> read back, expiry
//!     |
//!     '-> record (in the store) -> metrics (on every server), the next leader's schedule
//!           |
//! queue ----+-> volumes (on the leader) -> a repository for each claim, catalog, checks, clean-up
//! ```
//!
//! [`plan`] decides when a backup is due and which backups are deleted. With or without a
//! destination, each server also keeps [`local`] snapshots.

mod abandoned;
mod catalog;
mod claims;
mod contents;
pub(crate) mod destination;
mod directory;
mod endpoint;
mod expiry;
mod inventory;
pub(crate) mod line;
pub mod local;
mod metrics;
pub(crate) mod name;
mod objects;
mod overview;
mod plan;
mod probe;
mod queue;
pub(crate) mod reader;
mod record;
mod s3;
mod scheduler;
pub(crate) mod select;
mod state_check;
mod volumes;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use kontiki_apiserver::ApiServer;
use kontiki_base::{
    CancellationToken,
    backoff::{Backoff, retry},
    tasks::{TaskKind, Tasks},
};
use kontiki_config::{ClusterSettings, Server};
use kontiki_raft::{Store, etcd::SnapshotAttachments};
use kontiki_routes::paths::{BACKUP_PROBE_PATH, BACKUP_RUNS_PATH, BACKUPS_PATH, SNAPSHOT_PATH};
use kontiki_volumes::{Backups, Leader};

use self::{
    claims::Claims,
    contents::BackupSource,
    destination::Destination,
    endpoint::Endpoint,
    expiry::Expiry,
    local::LocalSnapshots,
    overview::Runs,
    probe::Probe,
    scheduler::Scheduler,
    volumes::{DamageReports, Volumes},
};

const SCHEDULER: TaskKind = TaskKind::vital("scheduled backups");
const LINE: TaskKind = TaskKind::logged("line of backups");
const VOLUMES: TaskKind = TaskKind::vital("backups of volumes");

/// Adds the routes, and starts the schedule if there is one. `cluster` has the first server's
/// settings, which can differ from `config`. Returns the provider of attachments for the etcd API's
/// store snapshots, and the source that fills volumes from backups.
pub fn start(
    config: &Server,
    cluster: &ClusterSettings,
    store: &Store,
    local: &Arc<LocalSnapshots>,
    api: &ApiServer,
    tasks: &Tasks,
    leader: &Leader,
) -> Result<(SnapshotAttachments, Option<Arc<dyn Backups>>)> {
    let server = &config.common.node_name;
    let contents = Arc::new(BackupSource::new(store.clone(), cluster, config));
    // The file is read again for each backup. Reading it now reports a mistake before this server
    // leads.
    contents.passphrase()?;
    tasks.spawn_infallible(LINE, adopt_line(store.clone(), contents.clone(), tasks.shutdown()));
    let schedule = config.backups.schedule.as_ref();
    let destination = schedule.map(|schedule| Destination::new(&schedule.location)).transpose()?;
    let destination = destination.map(Arc::new);
    let is_read_only = config.backups.is_read_only();
    let has_volumes = config.backups.has_volumes() && !is_read_only;
    let claims = has_volumes.then(|| Claims::start(&leader.client(), tasks));
    if let Some(claims) = &claims {
        metrics::register_volumes(claims);
    }
    let damage = Arc::new(DamageReports::default());
    if let Some((schedule, destination)) = schedule.zip(destination.clone())
        && !is_read_only
    {
        let expiry = Expiry {
            store: store.clone(),
            destination,
            configured: schedule.retention,
            has_volumes,
        };
        let scheduler =
            Scheduler::new(server.clone(), schedule.interval, contents.clone(), expiry.clone());
        let scheduler = Arc::new(scheduler);
        tasks.spawn_infallible(SCHEDULER, scheduler.clone().run(tasks.clone()));
        let volumes = Volumes {
            state: api.state(),
            server: server.clone(),
            scheduler,
            contents: contents.clone(),
            expiry,
            damage: damage.clone(),
            verified_bytes_a_day: schedule.verified_bytes_a_day,
        };
        tasks.spawn_infallible(VOLUMES, volumes.run(leader.clone()));
    }
    let runs = Runs {
        store: store.clone(),
        contents: contents.clone(),
        destination: destination.clone(),
        is_read_only,
        interval: schedule.map(|schedule| schedule.interval).unwrap_or_default(),
        claims,
        declines_volumes: config.backups.declines_volumes(),
        client: leader.client(),
        server: server.clone(),
        local: local.clone(),
    };
    let backups = reader::start(
        api,
        store,
        config,
        contents.clone(),
        destination.clone(),
        local.clone(),
        damage,
    );
    let endpoint = Endpoint {
        store: store.clone(),
        server: server.clone(),
        contents: contents.clone(),
        destination: destination.clone(),
    };
    kontiki_routes::mount(api, SNAPSHOT_PATH, endpoint.clone());
    kontiki_routes::mount(api, BACKUPS_PATH, endpoint);
    kontiki_routes::mount(api, BACKUP_RUNS_PATH, runs);
    let probe = Probe::new(config, store, contents.clone(), destination.as_deref(), has_volumes);
    kontiki_routes::mount(api, BACKUP_PROBE_PATH, probe);
    let attachments: SnapshotAttachments = Arc::new(move || {
        let contents = contents.clone();
        Box::pin(async move { contents.for_etcd().await.map_err(|error| format!("{error:#}")) })
    });
    Ok((attachments, backups))
}

/// Moves the lineage of a restored cluster into the store, where joining servers find it.
async fn adopt_line(store: Store, contents: Arc<BackupSource>, shutdown: CancellationToken) {
    let adopt = async {
        if store.ready().await.is_ok() {
            let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
            retry(backoff, "record what the cluster was restored from", || contents.line()).await;
        }
    };
    shutdown.run_until_cancelled(Box::pin(adopt)).await;
}
