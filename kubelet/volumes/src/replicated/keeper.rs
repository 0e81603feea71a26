//! The loop of one copy: it reads the record, looks at the kernel, and takes the arbiter's step.
//!
//! An action runs beside the loop, because a promotion waits for the handler, which the loop
//! answers, and because any command may wait for a stalled disk.

mod actions;
mod membership;
mod repairs;
mod upkeep;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::{BoxFuture, OptionFuture};
use k8s_openapi::api::core::v1::PersistentVolume;
use kontiki_base::{backoff::Backoff, errors::error_chain};
use kontiki_client::{ObjectKey, Store};
use kontiki_kubelet_drbd::{
    Files, Front, Layers, Link, Resource, Status, device_path, handler::Calls,
};
use kontiki_replication::{
    Action, Answer, Connection, Device, Move, Record, Request, Side, Step, StoredRecord,
    answer_handler, next_step,
};
use tokio::time::{Instant, sleep};

use self::{actions::Outcome, repairs::Repairs};
use super::{
    chores::Chores,
    link,
    observer::{Observation, Observer},
    record::Snapshot,
};
use crate::{
    Error, VolumeManager,
    gate::Gate,
    in_background,
    local::{mounted::Mounted, plan},
};

/// How often the kernel is looked at. It has no event for a disk that completes nothing.
const TICK: Duration = Duration::from_millis(500);
/// How often a record that seems unchanged is read, because a restore changes what it means.
const READ_INTERVAL: Duration = Duration::from_secs(30);
/// So many refused demotions take about half a minute, and are not reported.
const QUIET_DEMOTIONS: u32 = 10;

struct Keeper<'a> {
    manager: &'a VolumeManager,
    store: &'a Store<PersistentVolume>,
    name: String,
    files: Files,
    resource: Resource,
    /// The number of the device, unless it has to be made first.
    minor: Option<u32>,
    /// The link that this keeper has last given to the kernel.
    link: Option<Link>,
    gate: Arc<Gate>,
    calls: Calls,
    observer: Observer,
    repairs: Repairs,
    chores: Chores,
    /// Why the last chore has failed.
    chore_problem: Option<String>,
    /// The pair that the copy has last joined.
    pair: u64,
    /// The mark that the copy's disk has at least.
    mark: u64,
    /// The record as it was last read or written, and the time of the read.
    latest: Option<(Snapshot, Instant)>,
    running: Option<BoxFuture<'static, Outcome>>,
    /// The pods that were killed, and whose workers have yet to learn why.
    unevicted: BTreeSet<String>,
    backoff: Backoff,
    paused_until: Instant,
}

/// Keeps a copy until its volume is gone, and then returns the volume's name.
pub(super) async fn run(
    manager: &VolumeManager,
    store: &Store<PersistentVolume>,
    name: String,
) -> String {
    let mut keeper = Keeper {
        manager,
        store,
        files: Files::new(manager.options.paths.copies().join(&name)),
        resource: Resource::new(&name),
        minor: None,
        link: None,
        gate: manager.copies.gate(&name),
        calls: Calls::default(),
        observer: Observer::new(Instant::now()),
        repairs: Repairs::new(),
        chores: Chores::new(Instant::now()),
        chore_problem: None,
        pair: 0,
        mark: 0,
        latest: None,
        running: None,
        unevicted: BTreeSet::new(),
        backoff: Backoff::new(TICK, Duration::from_secs(5)),
        paused_until: Instant::now(),
        name,
    };
    while let Err(error) = keeper.adopt().await {
        keeper.fail(&error);
        sleep(keeper.backoff.next_delay()).await;
    }
    loop {
        let cached = store.get(&ObjectKey::new("", keeper.name.as_str()));
        let is_idle =
            keeper.running.is_none() && !manager.storage.uses_persistent_volume(&keeper.name);
        let has_copy =
            |volume: &PersistentVolume| Side::on_node(volume, &manager.node.name).is_some();
        let outcome = match cached.as_deref() {
            Some(volume) if has_copy(volume) && !(is_idle && plan::is_released(volume)) => {
                Box::pin(keeper.advance(volume)).await
            }
            _ if !is_idle => keeper.give_up_if_held().await,
            _ if keeper.is_paused() => Ok(()),
            Some(volume) if !plan::is_released(volume) => keeper.leave(volume).await,
            released => match keeper.retire(released).await {
                Ok(()) => return keeper.name,
                failed => failed,
            },
        };
        if let Err(error) = outcome {
            keeper.fail(&error);
        }
        tokio::select! { biased;
            Some(outcome) = OptionFuture::from(keeper.running.as_mut()) => keeper.finish(outcome),
            () = sleep(TICK) => {}
        }
    }
}

impl Keeper<'_> {
    /// Takes over the device and the pods of an earlier kubelet.
    async fn adopt(&mut self) -> Result<(), Error> {
        let resource = self.resource.clone();
        resource.end_promotion();
        let files = self.files.clone();
        (self.pair, self.mark) = blocking(move || Ok((files.pair(), files.mark()?))).await?;
        self.minor = blocking(move || resource.minor()).await?;
        let Some(minor) = self.minor else { return Ok(()) };
        let data = self.files.data();
        let thaw = move || Mounted::find_copy(&data)?.map_or(Ok(()), |(_, root)| root.thaw());
        // This fails unless a snapshot was interrupted, and may wait for held writes.
        drop(tokio::task::spawn_blocking(thaw));
        // The kernel reconnects by itself, so the rules have to be kept from now on.
        if let Err(error) = (self.manager.options.reserve_copy_ports)().await {
            self.fail(&Error::PortsNotReserved(error));
        }
        let records = self.manager.storage.list().into_iter().map(|used| used.record);
        let users: BTreeSet<String> = records
            .filter(|record| {
                record.ready.is_some() && record.boot_id == self.manager.options.boot_id
            })
            .filter(|record| record.volume.spec_name() == self.name)
            .map(|record| record.volume.pod_uid)
            .collect();
        // Without the device, these are records of pods that have ended.
        if Status::read(minor)?.is_primary && !users.is_empty() && Front::is_made(minor) {
            self.gate.open(device_path(minor), users);
        }
        Ok(())
    }

    async fn advance(&mut self, cached: &PersistentVolume) -> Result<(), Error> {
        self.evict_killed_pods();
        // Only a write that begins after a call may answer it.
        self.calls.accept(&self.resource.name)?;
        let (device, seen) = self.observe().await?;
        let is_old = self.latest.as_ref().is_none_or(|(_, at)| at.elapsed() >= READ_INTERVAL);
        let has_work = self.latest.as_ref().is_none_or(|(known, _)| {
            revision(cached) > revision(&known.volume)
                || self.step(known, &device).is_some()
                || known.stored.ports[known.side as usize].is_none()
        });
        // A held pod and a stalled copy do not wait for the pause after a failure.
        let is_urgent = !self.calls.is_empty() || (has_work && device.is_stalled);
        let can_wait = !is_urgent && (self.is_paused() || !(has_work || is_old));
        if let Some(chore) = self.next_chore(&seen, &device, can_wait && self.running.is_none()) {
            self.do_chore(chore, &seen.status, &device).await;
        }
        if can_wait {
            return Ok(());
        }

        let snapshot = Snapshot::read(self.manager, &self.name).await?;
        self.latest = Some((snapshot.clone(), Instant::now()));
        if snapshot.stored.ports[snapshot.side as usize].is_none() {
            return self.register(&snapshot).await;
        }
        let (device, _) = self.observe().await?;
        if !self.calls.is_empty() {
            match answer_handler(&snapshot.stored.record, snapshot.side, &device) {
                Answer::GoOnAfter(record) => {
                    self.write(&snapshot, record).await?;
                    self.calls.allow();
                    return Ok(());
                }
                Answer::Refuse => self.calls.refuse(),
                Answer::AskAgain => {}
            }
        }
        match self.step(&snapshot, &device) {
            Some(step) => self.take(step, &snapshot, &device).await,
            None if snapshot.stored.record.is_restored
                && self.pair != snapshot.stored.record.pair =>
            {
                Err(Error::FormerPair)
            }
            None if device.is_set_back && self.running.is_none() => Err(Error::SetBack),
            None if is_old => self.follow_peer(&snapshot, &device).await,
            None => Ok(()),
        }
    }

    async fn observe(&mut self) -> Result<(Device, Observation), Error> {
        let minor = self.minor;
        let layers = self.resource.layers.clone();
        let (status, activities) = blocking(move || {
            let [data, metadata] = layers.each_ref().map(Layers::activity);
            Ok((minor.map_or(Ok(Status::unconfigured()), Status::read)?, [data?, metadata?]))
        })
        .await?;
        let has_calls = !self.calls.is_empty();
        let access = self.gate.access();
        let known = self.latest.as_ref().map(|(known, _)| known.stored.marks[known.side as usize]);
        let is_set_back = known.is_some_and(|mark| self.mark < mark);
        let seen =
            Observation { status, activities, has_calls, access, pair: self.pair, is_set_back };
        let device = self.observer.device(&seen, Instant::now());
        self.repairs.run(&self.resource, &seen, &device, self.running.is_some()).await?;
        Ok((device, seen))
    }

    /// Returns the arbiter's step, or else the request of a pod that waits on the standby.
    fn step(&self, snapshot: &Snapshot, device: &Device) -> Option<Step> {
        if self.running.is_some() && !device.is_stalled {
            return None;
        }
        let record = snapshot.stored.record;
        let has_peer_port = snapshot.stored.ports[snapshot.side.other() as usize].is_some();
        let can_take =
            |step: &Step| has_peer_port || !matches!(step.action, Some(Action::Connect { .. }));
        next_step(&record, snapshot.side, device).filter(can_take).or_else(|| {
            // A request that outlasts its pod would move the volume whenever the writer's pod ends.
            if record.request == Some(Request::Handover)
                && record.is_standby(snapshot.side)
                && !self.gate.has_waiters()
                && !Move::awaits_handover(&snapshot.volume)
            {
                return Some(Step {
                    write: Some(Record { request: None, ..record }),
                    action: None,
                });
            }
            let wants_volume = self.gate.has_waiters()
                && record.is_standby(snapshot.side)
                && record.request.is_none()
                && !device.is_stalled;
            let request = record.with_request(Request::Handover).filter(|_| wants_volume)?;
            Some(Step { write: Some(request), action: None })
        })
    }

    async fn take(
        &mut self,
        step: Step,
        snapshot: &Snapshot,
        device: &Device,
    ) -> Result<(), Error> {
        if let Some(Action::Connect { .. }) = step.action {
            self.link = link::resolve(self.manager, snapshot).await?;
        }
        if let Some(record) = step.write {
            self.write(snapshot, record).await?;
        }
        match step.action {
            Some(action) => self.act(action, snapshot, device).await,
            None => Ok(()),
        }
    }

    async fn write(&mut self, snapshot: &Snapshot, record: Record) -> Result<(), Error> {
        let written = snapshot.write_record(self.manager, record).await?;
        if record != snapshot.stored.record {
            tracing::info!(volume = self.name, copy = snapshot.side.label(), "wrote {record:?}");
        }
        self.latest = Some((written, Instant::now()));
        self.gate.set_problem(None);
        Ok(())
    }

    /// Writes a change that is not the arbiter's.
    async fn store_record(
        &mut self,
        snapshot: &Snapshot,
        stored: StoredRecord,
    ) -> Result<(), Error> {
        let read_at = self.latest.as_ref().map_or_else(Instant::now, |(_, at)| *at);
        self.latest = Some((snapshot.write(self.manager, stored).await?, read_at));
        Ok(())
    }

    /// Ends the wait for a peer whose address or key may have changed, so that the next step
    /// connects anew.
    async fn follow_peer(&mut self, snapshot: &Snapshot, device: &Device) -> Result<(), Error> {
        let is_waiting = device.connection == Connection::Waiting && !device.is_stalled;
        if is_waiting
            && self.running.is_none()
            && link::resolve(self.manager, snapshot).await? != self.link
        {
            self.act(Action::Disconnect, snapshot, device).await?;
        }
        Ok(())
    }

    fn is_paused(&self) -> bool {
        Instant::now() < self.paused_until
    }

    fn fail(&mut self, error: &Error) {
        let problem = error_chain(error);
        match error {
            // The other node or the leader was quicker.
            Error::Api(error) if error.is_conflict() => return,
            // The mounts of pods that have ended go away in a moment.
            Error::Drbd(kontiki_kubelet_drbd::Error::HeldOpen)
                if self.backoff.failures() < QUIET_DEMOTIONS => {}
            _ if self.gate.set_problem(Some(problem.clone())) => {
                tracing::warn!(volume = self.name, "replicated volume: {problem}");
            }
            _ => {}
        }
        self.paused_until = Instant::now() + self.backoff.next_delay();
    }
}

fn revision(volume: &PersistentVolume) -> Option<u64> {
    volume.metadata.resource_version.as_ref()?.parse().ok()
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, kontiki_kubelet_drbd::Error> + Send + 'static,
) -> Result<T, Error> {
    Ok(in_background(move || Ok(work())).await??)
}
