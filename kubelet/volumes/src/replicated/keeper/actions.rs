//! Carries out the arbiter's actions.

use std::{collections::BTreeSet, path::PathBuf, time::Duration};

use kontiki_kubelet_drbd::{Files, History, Resource};
use kontiki_replication::{Action, Device};
use tokio::time::Instant;

use super::{Keeper, blocking};
use crate::{
    Error, file_access, in_background,
    local::space,
    replicated::{chores::Chore, processes, record::Snapshot},
};

/// How long an operation on the files may take before the copy counts as stalled.
const FILES_MAX: Duration = Duration::from_secs(30);

/// How an action has ended that ran beside the loop.
pub(super) enum Outcome {
    Done,
    Attached {
        minor: u32,
    },
    Joined {
        pair: u64,
    },
    Chore(Chore, Result<(), Error>),
    Failed(Error),
    /// The files of the copy cannot be used.
    Stalled(Error),
}

impl Keeper<'_> {
    pub(super) async fn act(
        &mut self,
        action: Action,
        snapshot: &Snapshot,
        device: &Device,
    ) -> Result<(), Error> {
        // The loop repeats a demotion until the mounts of killed pods are gone.
        if self.backoff.failures() == 0 {
            tracing::info!(volume = self.name, "{action:?}");
        }
        if action == Action::Forget {
            return self.start_over(snapshot).await;
        }
        let resource = self.resource.clone();
        let Some(minor) = self.minor.filter(|_| action != Action::Attach) else {
            self.start_attaching(snapshot.size()?);
            return Ok(());
        };
        match action {
            Action::Attach | Action::Forget => {}
            Action::Join { pair } => {
                let joining = on_files(self.folder(), move |files| files.set_pair(pair));
                self.running = Some(Box::pin(async move {
                    joining.await.map_or_else(Outcome::Stalled, |()| Outcome::Joined { pair })
                }));
            }
            Action::Open => {
                let device = blocking(move || resource.front.open(minor)).await?;
                self.gate.open(device, BTreeSet::new());
            }
            Action::Close => self.close().await?,
            Action::Connect { discards } => {
                let Some(link) = self.link.clone() else { return Ok(()) };
                self.observer.note_connect(Instant::now());
                self.chores.note_attempt(snapshot.stored.serial);
                self.start(false, move || resource.connect(&link, discards));
            }
            Action::Disconnect => self.start(true, move || resource.disconnect()),
            Action::Promote => self.start(true, move || resource.promote(minor)),
            Action::Demote
                if device.hold.is_none() && snapshot.stored.record.is_writer(snapshot.side) =>
            {
                self.start(false, move || resource.demote(minor));
            }
            Action::Demote => self.start(false, move || resource.abandon(minor)),
            Action::Remove => {
                // This also ends a command that waits for the disk.
                self.repairs.pass_errors(&self.resource).await?;
                if self.running.is_none() {
                    self.start(false, move || resource.abandon(minor));
                }
            }
        }
        Ok(())
    }

    /// Acts for a copy that no record names any more. Nothing can let it go on alone, so it gives up
    /// as a loser does once it holds writes. Otherwise its pod could never end.
    pub(super) async fn give_up_if_held(&mut self) -> Result<(), Error> {
        self.evict_killed_pods();
        self.calls.accept(&self.resource.name)?;
        self.calls.refuse();
        let is_held = self.observe().await?.0.hold.is_some();
        let is_due = is_held && self.running.is_none() && !self.is_paused();
        if let Some(minor) = self.minor.filter(|_| is_due) {
            self.close().await?;
            let resource = self.resource.clone();
            self.start(false, move || resource.abandon(minor));
        }
        Ok(())
    }

    pub(super) fn finish(&mut self, outcome: Outcome) {
        self.running = None;
        match outcome {
            Outcome::Done => self.backoff.reset(),
            Outcome::Attached { minor } => {
                self.minor = Some(minor);
                self.backoff.reset();
            }
            Outcome::Joined { pair } => self.pair = pair,
            Outcome::Chore(chore, outcome) => self.end_chore(chore, outcome),
            Outcome::Failed(error) => self.fail(&error),
            Outcome::Stalled(error) => {
                self.observer.note_failed_test(Instant::now());
                self.fail(&error);
            }
        }
    }

    fn start(
        &mut self,
        tests_disk: bool,
        command: impl FnOnce() -> Result<(), kontiki_kubelet_drbd::Error> + Send + 'static,
    ) {
        let folder = self.folder();
        self.running = Some(Box::pin(async move {
            if tests_disk && let Err(error) = on_files(folder, Files::test_disk).await {
                return Outcome::Stalled(error);
            }
            blocking(command).await.map_or_else(Outcome::Failed, |()| Outcome::Done)
        }));
    }

    /// Makes the device anew, so that nothing of an earlier attempt or of a dropped disk is left.
    fn start_attaching(&mut self, size: u64) {
        self.minor = None;
        let resource: Resource = self.resource.clone();
        let handler = self.manager.options.paths.drbd_handler();
        let attaching = on_files(self.folder(), move |files| {
            resource.remove()?;
            files.ensure(size, History::Unknown, space::check)?;
            files.test_disk()?;
            let minor = resource.create(&handler)?;
            resource.attach(minor, files).map(|()| minor)
        });
        self.running = Some(Box::pin(async move {
            attaching.await.map_or_else(Outcome::Stalled, |minor| Outcome::Attached { minor })
        }));
    }

    pub(super) fn folder(&self) -> PathBuf {
        self.manager.options.paths.copies().join(&self.name)
    }

    pub(super) async fn close(&mut self) -> Result<(), Error> {
        let users = self.gate.close();
        if !users.is_empty() {
            tracing::warn!(volume = self.name, pods = ?users, "killing pods that have lost a volume");
            self.unevicted.extend(users.clone());
            // The eviction comes first, so that no worker restarts what is killed here.
            self.evict_killed_pods();
            in_background(move || processes::kill_pods(&users)).await?;
        }
        self.gate.expel();
        Ok(())
    }

    /// A kubelet that has just started has no workers yet, so this is repeated.
    pub(super) fn evict_killed_pods(&mut self) {
        let manager = self.manager;
        let message = format!("This node has lost the replicated volume {}.", self.name);
        self.unevicted.retain(|uid| {
            !manager.node.workers.evict(uid, &message) && !manager.storage.for_pod(uid).is_empty()
        });
    }
}

/// Works on a copy's files with one thread at most, even if their disk hangs.
pub(super) async fn on_files<T: Send + 'static>(
    folder: PathBuf,
    work: impl FnOnce(&Files) -> Result<T, kontiki_kubelet_drbd::Error> + Send + 'static,
) -> Result<T, Error> {
    let files = Files::new(folder.clone());
    Ok(file_access::run(&folder, FILES_MAX, move || Ok(work(&files))).await??)
}
