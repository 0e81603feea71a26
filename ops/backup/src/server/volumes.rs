//! The leader's volume backup loops. They run concurrently, so an upload blocks no other loop.
//!
//! ```text
//! a new backup -> ledger: its catalog -> saves: one loop for each volume -> save
//!                    ^        '-> cleanup and checks, one at a time
//! orders ------------'
//! ```

mod admission;
mod check;
mod cleanup;
mod hooks;
mod ledger;
mod orders;
mod plan;
mod save;
mod saves;
mod turns;
mod worker;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use jiff::Timestamp;
use kontiki_apiserver::server_state::ServerState;
use kontiki_base::backoff::Backoff;
use kontiki_client::EventRecorder;
use kontiki_volumes::{Context, Leader};

pub(super) use self::check::DamageReports;
use self::{hooks::Hooks, ledger::Ledger, saves::Saves, worker::Worker};
use super::{
    catalog, contents::BackupSource, expiry::Expiry, metrics, name::Name, record,
    scheduler::Scheduler,
};

/// The retry delays after a failure of the destination or the store.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(300));

pub(super) struct Volumes {
    pub(super) state: Arc<ServerState>,
    pub(super) server: String,
    pub(super) scheduler: Arc<Scheduler>,
    pub(super) contents: Arc<BackupSource>,
    /// The retention rules. If `expiry.has_volumes` is false, orders save only the state.
    pub(super) expiry: Expiry,
    pub(super) damage: Arc<DamageReports>,
    pub(super) verified_bytes_a_day: u64,
}

impl Volumes {
    pub(super) async fn run(self, leader: Leader) {
        leader.run("backups of volumes", |cx| Box::pin(self.lead(cx))).await;
    }

    async fn lead(&self, cx: Context) {
        let events =
            EventRecorder::start(cx.client.clone(), "volume-backup", &self.server, &cx.tasks);
        let store = self.expiry.store.clone();
        let worker = Worker {
            hooks: Hooks::new(store.clone(), self.state.clone(), cx.client.clone(), events.clone()),
            ledger: Ledger::new(cx.clone(), self.contents.clone(), self.expiry.clone()),
            contents: self.contents.clone(),
            destination: self.expiry.destination.clone(),
            scheduler: self.scheduler.clone(),
            has_volumes: self.expiry.has_volumes,
            repositories: worker::Repositories::default(),
            maintenance: tokio::sync::Mutex::default(),
            store,
            events,
            cx,
        };
        let saves = Saves::new(&worker);
        let volumes = async {
            if worker.has_volumes {
                tokio::join!(
                    Box::pin(follow_backups(&worker)),
                    Box::pin(saves.run()),
                    Box::pin(self.damage.follow(&worker)),
                    Box::pin(cleanup::run(&worker, &saves)),
                    Box::pin(turns::run(&worker, self.verified_bytes_a_day)),
                );
            }
        };
        tokio::join!(
            Box::pin(worker.hooks.run_overdue()),
            Box::pin(orders::run(&worker, &saves)),
            volumes
        );
    }
}

/// Creates a volume catalog for each new state backup.
async fn follow_backups(worker: &Worker) {
    let began = Timestamp::now();
    let mut backoff = BACKOFF;
    loop {
        match Box::pin(follow_once(worker, began)).await {
            Ok(()) => backoff.reset(),
            Err(error) => {
                metrics::VOLUME_FAILURES.inc();
                backoff.failed("back up volumes", format!("{error:#}")).await;
            }
        }
    }
}

async fn follow_once(worker: &Worker, began: Timestamp) -> Result<()> {
    let (record, revision) = record::read(&worker.store).await?;
    // The record of a restored store names a backup of the former generation.
    let newest = record
        .and_then(|record| Name::parse(&record.backup.name))
        .filter(|name| name.generation == worker.store.generation());
    if let Some(mut name) = newest {
        let is_inherited =
            worker.ledger.current().is_none() && name.time.as_second() < began.as_second();
        // A state backup from before volume backups were enabled would not match the current data,
        // so a new one is taken.
        if is_inherited
            && worker
                .cx
                .volumes
                .list()
                .iter()
                .any(|volume| kontiki_volumes::objects::data_node(volume).is_some())
            && catalog::read(&worker.destination, name).await?.is_none()
        {
            name = worker.scheduler.take_now().await?.name;
        }
        match Box::pin(worker.ledger.open(name)).await {
            // The new backup changes the record, so the next round opens it.
            Err(error) if error.is::<catalog::Lost>() => drop(worker.scheduler.take_now().await?),
            opened => drop(opened?),
        }
    }
    record::changed(&worker.store, record::KEY, revision).await
}
