//! Scheduled backups, and the routes that list, take, test and read them.
//!
//! ```text
//! scheduler (on the leader) -> contents -> destination: directory or s3
//!     |
//!     '-> record (in the store) -> metrics (on every server), the next leader's schedule
//!           |
//! queue ----+-> volumes (on the leader) -> a repository for each claim, catalog, retention
//! ```
//!
//! What is due and what is deleted is decided in [`plan`].

mod catalog;
mod claims;
mod contents;
pub(crate) mod destination;
mod directory;
mod endpoint;
mod metrics;
pub(crate) mod name;
mod objects;
mod overview;
mod plan;
mod probe;
mod queue;
pub(crate) mod reader;
mod record;
mod retention;
mod s3;
mod scheduler;
mod volumes;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_config::{ClusterSettings, Server};
use kontiki_raft::{Store, etcd::SnapshotAttachments};
use kontiki_routes::paths::{BACKUP_PROBE_PATH, BACKUP_RUNS_PATH, BACKUPS_PATH, SNAPSHOT_PATH};
use kontiki_volumes::{Backups, Leader};

use self::{
    claims::Claims, contents::Contents, destination::Destination, endpoint::Endpoint,
    overview::Runs, probe::Probe, scheduler::Scheduler, volumes::Volumes,
};

const SCHEDULER: TaskKind = TaskKind::logged("scheduled backups");
const VOLUMES: TaskKind = TaskKind::logged("backups of volumes");

/// Adds the routes, and starts the schedule if there is one. `cluster` has the settings of the first
/// server, which can differ from those in `config`. Returns what etcd's API adds to its snapshots, and
/// what fills volumes from backups.
pub fn start(
    config: &Server,
    cluster: &ClusterSettings,
    store: &Store,
    api: &ApiServer,
    tasks: &Tasks,
    leader: &Leader,
) -> Result<(SnapshotAttachments, Option<Arc<dyn Backups>>)> {
    let server = &config.common.node_name;
    let contents = Arc::new(Contents::new(store.clone(), cluster, config));
    // Files are read for each backup. A mistake should show now, not when this server leads.
    contents.passphrase()?;
    let has_volumes = config.backups.has_volumes(cluster.fixed.backs_up_volumes);
    let claims = has_volumes.then(|| Claims::start(&leader.client(), tasks));
    if let Some(claims) = &claims {
        metrics::register_volumes(claims.clone());
    }
    let mut runs =
        Runs { store: store.clone(), destination: None, interval: Duration::ZERO, claims };
    if let Some(schedule) = &config.backups.schedule {
        let destination = Arc::new(Destination::new(&schedule.location)?);
        (runs.destination, runs.interval) = (Some(destination.clone()), schedule.interval);
        let scheduler = Arc::new(Scheduler::new(
            store.clone(),
            server.clone(),
            schedule.clone(),
            contents.clone(),
            destination.clone(),
        ));
        tasks.spawn_infallible(SCHEDULER, scheduler.clone().run(tasks.shutdown()));
        let volumes = Volumes {
            store: store.clone(),
            state: api.state(),
            server: server.clone(),
            scheduler,
            contents: contents.clone(),
            destination,
            is_enabled: has_volumes,
        };
        tasks.spawn_infallible(VOLUMES, volumes.run(leader.clone()));
    }
    let destination = runs.destination.clone();
    let backups = reader::start(api, store, config, contents.clone(), destination.clone());
    let endpoint = Endpoint {
        store: store.clone(),
        server: server.clone(),
        contents: contents.clone(),
        destination: destination.clone(),
    };
    kontiki_routes::mount(api, SNAPSHOT_PATH, endpoint.clone());
    kontiki_routes::mount(api, BACKUPS_PATH, endpoint);
    kontiki_routes::mount(api, BACKUP_RUNS_PATH, runs);
    kontiki_routes::mount(api, BACKUP_PROBE_PATH, Probe { destination, has_volumes });
    let attachments: SnapshotAttachments = Arc::new(move || {
        let contents = contents.clone();
        Box::pin(async move { contents.for_etcd().await.map_err(|error| format!("{error:#}")) })
    });
    Ok((attachments, backups))
}
