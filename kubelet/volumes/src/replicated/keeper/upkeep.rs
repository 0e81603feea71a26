//! Carries out the chores of a copy. One that fails does not delay the arbiter's steps.

use std::time::Duration;

use jiff::Timestamp;
use kontiki_base::errors::error_chain;
use kontiki_client::{EventType, Regarding};
use kontiki_kubelet_drbd::{Status, replicated_size};
use kontiki_replication::{Action, Device, StoredRecord};
use tokio::time::Instant;

use super::{
    Keeper,
    actions::{Outcome, on_files},
    blocking,
};
use crate::{
    Error,
    local::space,
    replicated::{
        chores::{Chore, Facts, Sizes},
        observer::Observation,
        record::Snapshot,
    },
};

impl Keeper<'_> {
    /// Returns the chore that is due, if the keeper `is_free` for one.
    pub(super) fn next_chore(
        &mut self,
        seen: &Observation,
        device: &Device,
        is_free: bool,
    ) -> Option<Chore> {
        let (snapshot, _) = self.latest.as_ref()?;
        let Snapshot { volume, stored, side } = snapshot;
        let created = volume.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
        let compared_at = stored.compared_at.or(created).unwrap_or_default();
        let age = Timestamp::now().as_second().saturating_sub(compared_at);
        let sizes = Sizes {
            wanted: snapshot.size().unwrap_or_default(),
            files: seen.activities[0].bytes,
            device: self.minor.map_or(0, replicated_size),
        };
        let facts = Facts {
            stored,
            side: *side,
            device,
            status: &seen.status,
            sizes,
            mark: self.mark,
            accesses: seen.activities[0].completed,
            // A time in the future, from a wrong clock, must not end the comparisons.
            uncompared_for: Duration::from_secs(age.unsigned_abs()),
        };
        self.chores.note(&facts, Instant::now());
        is_free.then(|| self.chores.take(&facts, Instant::now())).flatten()
    }

    pub(super) async fn do_chore(&mut self, chore: Chore, status: &Status, device: &Device) {
        if let Err(error) = self.try_chore(chore, status, device).await {
            self.end_chore(chore, Err(error));
        }
    }

    async fn try_chore(
        &mut self,
        chore: Chore,
        status: &Status,
        device: &Device,
    ) -> Result<(), Error> {
        let Some((snapshot, _)) = self.latest.clone() else { return Ok(()) };
        let resource = self.resource.clone();
        match (chore, self.minor) {
            (Chore::Report(catch_up), _) => {
                self.store_record(&snapshot, StoredRecord { catch_up, ..snapshot.stored.clone() })
                    .await?;
            }
            (Chore::ReportSize(bytes), _) => {
                let stored = StoredRecord { grown_to: Some(bytes), ..snapshot.stored.clone() };
                self.store_record(&snapshot, stored).await?;
            }
            (Chore::Mark(mark), _) => {
                self.start_chore(chore, on_files(self.folder(), move |files| files.set_mark(mark)));
            }
            (Chore::ReportMark, _) => {
                let mut stored = snapshot.stored.clone();
                let side = snapshot.side as usize;
                stored.marks[side] = stored.marks[side].max(self.mark);
                stored.set_back[side] = device.is_set_back;
                self.store_record(&snapshot, stored).await?;
                if device.is_set_back {
                    let node = &self.manager.node.name;
                    self.warn("CopySetBack", &format!("On {node}: {}", Error::SetBack));
                }
            }
            (Chore::ForgetHistory, _) => {
                // The write shows that the record still lets nobody count on this copy.
                self.store_record(&snapshot, snapshot.stored.clone()).await?;
                let node = &self.manager.node.name;
                let message =
                    format!("DRBD refuses to connect the copy on {node}, so it is copied in full");
                self.warn("CopyRefused", &message);
                self.chores.note_forgetting();
                self.forget_history().await?;
            }
            (Chore::EndComparison, _) => {
                self.end_comparison(&snapshot, status.differing_bytes).await?;
            }
            (Chore::Repair, Some(_)) => self.act(Action::Disconnect, &snapshot, device).await?,
            (Chore::Enlarge, Some(_)) => {
                let size = snapshot.size()?;
                let enlarge = move |files: &_| resource.enlarge(files, size, space::check);
                self.start_chore(chore, on_files(self.folder(), enlarge));
            }
            (Chore::Resize, Some(minor)) => {
                self.start_chore(chore, blocking(move || resource.resize(minor)));
            }
            // Several comparisons at once would take the disk from the pods.
            (Chore::Compare, Some(minor)) if !Status::is_any_comparing()? => {
                self.start_chore(chore, blocking(move || resource.compare(minor)));
            }
            _ => {}
        }
        Ok(())
    }

    fn start_chore(
        &mut self,
        chore: Chore,
        work: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) {
        self.running = Some(Box::pin(async move { Outcome::Chore(chore, work.await) }));
    }

    pub(super) fn end_chore(&mut self, chore: Chore, outcome: Result<(), Error>) {
        let problem = match outcome {
            Ok(()) => {
                match chore {
                    Chore::Compare => self.chores.note_comparison(),
                    Chore::Mark(mark) => self.mark = mark,
                    _ => {}
                }
                None
            }
            // The steps report a server that does not answer, and a conflict only delays a report.
            Err(Error::Api(_) | Error::NoAnswer) => return,
            Err(error) => Some(error_chain(&error)),
        };
        if let Some(text) = problem.as_ref().filter(|_| problem != self.chore_problem) {
            self.warn("CopyUpkeepFailed", &format!("On {}: {text}", self.manager.node.name));
        }
        self.chore_problem = problem;
    }

    async fn end_comparison(&mut self, snapshot: &Snapshot, differing: u64) -> Result<(), Error> {
        let compared_at = Some(Timestamp::now().as_second());
        self.store_record(snapshot, StoredRecord { compared_at, ..snapshot.stored.clone() })
            .await?;
        self.chores.note_end_of_comparison();
        if differing > 0 {
            let message = format!(
                "The copies differ in {} KiB, which are now copied from {}. Either disk may be \
                 damaged; check both, and the data",
                differing >> 10,
                self.manager.node.name
            );
            self.warn("CopiesDiffer", &message);
        }
        Ok(())
    }

    /// Logs a warning, and records it as an Event of the volume.
    fn warn(&self, reason: &str, message: &str) {
        tracing::warn!(volume = self.name, "replicated volume: {message}");
        if let Some((snapshot, _)) = &self.latest {
            let volume = Regarding::object(&snapshot.volume);
            self.manager.node.recorder.record(volume, EventType::Warning, reason, message);
        }
    }
}
