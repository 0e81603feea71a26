//! Scheduled backups, and the endpoint that lists them and takes one on request.
//!
//! ```text
//! scheduler (on the leader) -> contents -> destination: folder or s3
//!     |
//!     '-> record (in the store) -> metrics (on every server), the next leader's schedule
//! ```
//!
//! What is due and what is deleted is decided in [`plan`].

mod contents;
mod destination;
mod endpoint;
mod folder;
mod metrics;
mod name;
mod plan;
mod record;
mod s3;
mod scheduler;

use std::sync::Arc;

use anyhow::{Context, Result};
use kontiki_base::tasks::TaskKind;

use self::{
    contents::Contents, destination::Destination, endpoint::Endpoint, scheduler::Scheduler,
};
use super::Parts;
use crate::{encrypted_keys, pki::Folder};

const SCHEDULER: TaskKind = TaskKind::logged("scheduled backups");

pub(super) fn start(parts: &Parts<'_>) -> Result<()> {
    let (store, server) = (&parts.base.store, &parts.config.common.node_name);
    let pki = Folder::of(&parts.config.common.data_dir);
    let contents = Arc::new(Contents::new(store.clone(), &parts.prepared.state.cluster, pki)?);
    let mut endpoint = Endpoint {
        store: store.clone(),
        server: server.clone(),
        contents: contents.clone(),
        destination: None,
    };
    if let Some(schedule) = &parts.config.backups.schedule {
        // Files are read for each backup. A mistake should show now, not when this server leads.
        if let Some(path) = &schedule.passphrase_file {
            encrypted_keys::read_passphrase(path).context("--backup-passphrase-file")?;
        }
        let destination = Arc::new(Destination::new(&schedule.location)?);
        endpoint.destination = Some(destination.clone());
        let scheduler =
            Scheduler::new(store.clone(), server.clone(), schedule.clone(), contents, destination);
        parts.tasks.spawn_infallible(SCHEDULER, scheduler.run(parts.tasks.shutdown()));
    }
    parts.api.extend(kontiki_grpc::BACKUPS_PATH, Arc::new(endpoint));
    Ok(())
}
