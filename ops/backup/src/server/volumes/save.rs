//! The backup of one volume: its repository, and the session with its node.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_api::cluster_version::Feature;
use kontiki_repository::{Damaged, Repository};
use kontiki_transfer::{
    File, Frame, Link, Message, Report, Task,
    state::{Entry, Saved, Verification},
};
use kontiki_volumes::objects;
use tokio::time::timeout;

use super::{check, plan, worker::Worker};
use crate::server::{catalog, name::Name};

/// The minimum timeout of a backup. A node that only keeps its session alive must not hold its slot
/// forever.
const TIME_MIN: Duration = Duration::from_secs(3_600);
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

pub(super) struct Save<'a> {
    pub(super) worker: &'a Worker,
    pub(super) backup: Name,
    /// Earlier user-requested backups that still wait for this volume.
    pub(super) ordered: BTreeSet<Name>,
    pub(super) entry: &'a Entry,
    pub(super) volume: &'a PersistentVolume,
    pub(super) report: Report<'a>,
}

impl Save<'_> {
    /// Saves the volume, and records that in the catalogs.
    pub(super) async fn run(&self) -> Result<()> {
        let seconds = objects::image_size(self.volume) / BYTES_PER_SECOND_MIN;
        let limit = TIME_MIN + Duration::from_secs(seconds);
        let outcome = timeout(limit, Box::pin(self.choose_repository_and_upload())).await;
        outcome.with_context(|| format!("it did not end within {limit:?}"))?
    }

    async fn choose_repository_and_upload(&self) -> Result<()> {
        let Save { worker, entry, .. } = *self;
        let node = objects::data_node(self.volume).context("its volume has no node")?;
        // The node is contacted first, so that attempts for a lost node leave no empty
        // repositories.
        let inspect = Task::Inspect(File::Image(entry.volume.clone()));
        let image = worker.cx.nodes.run(node, inspect, self.report).await?;
        let size = image.size.context("the image is missing: see `kontiki volume recover`")?;
        if let Some(path) = plan::reusable(entry, self.backup, size) {
            let _in_use = worker.repositories.lock(path).await;
            if let Some(repository) = worker.open(path).await? {
                if worker.repositories.take_deferred_prune(path)
                    && let Err(error) = repository.prune().await
                {
                    tracing::warn!("{error:#}");
                }
                match Box::pin(self.upload(node, &repository, path, size)).await {
                    // The upload is repeated below, into a new repository. The damage has already
                    // been reported.
                    Err(_) if worker.repositories.is_damaged(path) => {}
                    outcome => return outcome,
                }
            }
        }
        let path = catalog::new_repository(self.backup, &entry.namespace, &entry.claim);
        let _in_use = worker.repositories.lock(&path).await;
        let capacity = objects::image_size(self.volume);
        let passphrase = worker.passphrase()?;
        let repository =
            Repository::create(worker.destination.clone(), &path, &passphrase, capacity).await?;
        worker.ledger.update(&entry.volume, |entry| entry.unfinished = Some(path.clone())).await?;
        Box::pin(self.upload(node, &repository, &path, size)).await
    }

    async fn upload(
        &self,
        node: &str,
        repository: &Repository,
        path: &str,
        size: u64,
    ) -> Result<()> {
        let Save { worker, entry, report, .. } = *self;
        let task = Task::Backup { volume: entry.volume.clone(), key: repository.key() };
        let mut link = worker.cx.nodes.open(node, task).await?;
        let time = Box::pin(copy(worker, entry, node, &mut link, report)).await?;
        let capacity = objects::image_size(self.volume);
        let outcome = Box::pin(repository.serve_backup(&mut link, capacity, report)).await;
        if let Err(damage) = &outcome
            && damage.is::<Damaged>()
        {
            Box::pin(check::give_up(worker, entry, path, damage)).await?;
        }
        let outcome = outcome?;
        ensure!(!worker.repositories.is_damaged(path), "a check has found {path} damaged");
        let saved = Saved {
            repository: path.to_owned(),
            snapshot: outcome.snapshot.context("the node has named no snapshot")?,
            time,
            size: outcome.size.unwrap_or(size),
        };
        Box::pin(self.record(&saved)).await?;
        tracing::info!(added = outcome.added, "volume {} is saved in {path}", entry.volume);
        Ok(())
    }

    /// Records a restic snapshot in the catalogs. Backups taken during the upload get it as a
    /// fallback, but still need their own snapshot.
    async fn record(&self, saved: &Saved) -> Result<()> {
        let now = Timestamp::now();
        let may_name = Feature::BackupRetention.is_allowed_by(self.worker.store.cluster_version());
        let change = |name: Name, entry: &mut Entry| {
            let is_awaited = self.ordered.contains(&name)
                && entry.error.is_some()
                && !plan::was_being_filled(entry);
            if name < self.backup && !is_awaited {
                return;
            }
            if entry.saved.as_ref().is_none_or(|former| former.repository != saved.repository) {
                entry.verification = Verification::default();
            }
            entry.saved = Some(saved.clone());
            entry.saved_for = may_name.then(|| self.backup.to_string());
            entry.checked =
                (!self.worker.repositories.is_damaged(&saved.repository)).then_some(now);
            entry.unfinished = None;
            if name <= self.backup {
                entry.error = None;
            }
        };
        let first = self.ordered.first().copied().unwrap_or(self.backup);
        self.worker.ledger.update_since(Some(first), &self.entry.volume, change).await
    }
}

/// Lets the node make its consistent copy between the hooks. The copy includes every write before
/// the returned time.
async fn copy(
    worker: &Worker,
    entry: &Entry,
    node: &str,
    link: &mut Link,
    report: Report<'_>,
) -> Result<Timestamp> {
    let sender = link.sender.clone();
    let steps = async {
        wait_for(link, &Message::Ready, report).await?;
        let finish = async {
            let time = Timestamp::now();
            link.sender.message(&Message::Continue).await?;
            wait_for(link, &Message::Copied, report).await?;
            anyhow::Ok(time)
        };
        worker.hooks.around(entry, node, finish).await
    };
    // A broken session does not interrupt a hook; the next step notices it.
    let alive = async {
        let _ = sender.keep_alive().await;
        std::future::pending::<Result<Timestamp>>().await
    };
    tokio::select! { biased;
        time = steps => time,
        never = alive => never,
    }
}

async fn wait_for(link: &mut Link, expected: &Message, report: Report<'_>) -> Result<()> {
    loop {
        match link.receiver.receive().await? {
            Frame::Message(Message::Progress(progress)) => report(progress),
            Frame::Message(message) if message == *expected => return Ok(()),
            _ => bail!("the node has sent something else than {expected:?}"),
        }
    }
}
