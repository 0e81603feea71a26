//! Scheduled backups, and the endpoint that lists them and takes one on request.
//!
//! ```text
//! scheduler (on the leader) -> contents -> destination: directory or s3
//!     |
//!     '-> record (in the store) -> metrics (on every server), the next leader's schedule
//! ```
//!
//! What is due and what is deleted is decided in [`plan`].

mod contents;
mod destination;
mod directory;
mod endpoint;
mod metrics;
mod name;
mod plan;
mod record;
mod s3;
mod scheduler;

use std::sync::Arc;

use anyhow::Result;
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_config::{ClusterSettings, Server};
use kontiki_raft::{Store, etcd::SnapshotAttachments};
use kontiki_routes::paths::{BACKUPS_PATH, SNAPSHOT_PATH};

use self::{
    contents::Contents, destination::Destination, endpoint::Endpoint, scheduler::Scheduler,
};

const SCHEDULER: TaskKind = TaskKind::logged("scheduled backups");

/// Adds the endpoint, and starts the schedule if there is one. `cluster` has the settings of the first
/// server, which can differ from those in `config`. Returns what etcd's API adds to its snapshots.
pub fn start(
    config: &Server,
    cluster: &ClusterSettings,
    store: &Store,
    api: &ApiServer,
    tasks: &Tasks,
) -> Result<SnapshotAttachments> {
    let server = &config.common.node_name;
    let contents = Arc::new(Contents::new(store.clone(), cluster, config));
    // Files are read for each backup. A mistake should show now, not when this server leads.
    contents.passphrase()?;
    let mut endpoint = Endpoint {
        store: store.clone(),
        server: server.clone(),
        contents: contents.clone(),
        destination: None,
    };
    if let Some(schedule) = &config.backups.schedule {
        let destination = Arc::new(Destination::new(&schedule.location)?);
        endpoint.destination = Some(destination.clone());
        let scheduler = Scheduler::new(
            store.clone(),
            server.clone(),
            schedule.clone(),
            contents.clone(),
            destination,
        );
        tasks.spawn_infallible(SCHEDULER, scheduler.run(tasks.shutdown()));
    }
    kontiki_routes::mount(api, SNAPSHOT_PATH, endpoint.clone());
    kontiki_routes::mount(api, BACKUPS_PATH, endpoint);
    Ok(Arc::new(move || {
        let contents = contents.clone();
        Box::pin(async move { contents.for_etcd().await.map_err(|error| format!("{error:#}")) })
    }))
}
