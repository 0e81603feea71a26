//! The agents, handlers and leaders. Each reads, decides, writes and acts in separate moments.

use super::{Bug, SECOND, Ticks, world::World};
use crate::{
    Action, Answer, Connection, Device, Disk, Record, Request, Side, Standby, Step, answer_handler,
    next_step,
};

/// The time after which the leader judges a silent node lost.
const VERDICT: Ticks = 7 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Agent(Side),
    /// The handler that the kernel has started after the connection `session`.
    Handler {
        side: Side,
        session: u64,
        promotes: bool,
    },
    Leader,
}

impl Role {
    pub(super) fn side(self) -> Option<Side> {
        match self {
            Role::Agent(side) | Role::Handler { side, .. } => Some(side),
            Role::Leader => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Read { observed: Option<Device> },
    Decide { version: usize, record: Record, observed: Option<Device> },
    Await { write: u64, action: Option<Action> },
    Act(Option<Action>),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) role: Role,
    phase: Phase,
    due: Ticks,
}

impl Process {
    pub(super) fn is_handler(&self, side: Side) -> bool {
        matches!(self.role, Role::Handler { side: own, .. } if own == side)
    }

    pub(super) fn promotes(&self, side: Side) -> bool {
        self.is_handler(side) && matches!(self.role, Role::Handler { promotes: true, .. })
    }
}

/// A conditional write on its way to the store. It arrives even if its sender has died.
#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    id: u64,
    version: usize,
    record: Record,
    due: Ticks,
}

impl World {
    pub(super) fn start(&mut self, role: Role) {
        let due = self.now + self.delay();
        self.processes.push(Process { role, phase: Phase::Read { observed: None }, due });
    }

    pub(super) fn run_processes(&mut self) {
        let mut index = 0;
        while let Some(process) = self.processes.get(index).copied() {
            if process.due > self.now || !self.can_run(process.role) {
                index += 1;
            } else if let Some(phase) = self.advance(process) {
                self.processes[index] = Process { phase, due: self.now + self.delay(), ..process };
                index += 1;
            } else {
                self.processes.remove(index);
            }
        }
    }

    pub(super) fn deliver_writes(&mut self) {
        while let Some(index) = self.writes.iter().position(|write| write.due <= self.now) {
            let write = self.writes.remove(index);
            let is_on_time =
                write.version == self.store.version() || self.bug == Some(Bug::WritesAnyVersion);
            if !is_on_time || self.now < self.store.down_until {
                continue;
            }
            self.trace(write.record);
            self.store.put(write.record);
            for process in &mut self.processes {
                if let Phase::Await { write: awaited, action } = process.phase
                    && awaited == write.id
                {
                    process.phase = Phase::Act(action);
                }
            }
        }
    }

    fn can_run(&mut self, role: Role) -> bool {
        let now = self.now;
        match role {
            Role::Agent(side) => {
                // A promotion locks the device until its handler has ended.
                let is_locked = self.processes.iter().any(|process| process.promotes(side));
                self.is_running(side) && now >= self.node(side).agent_paused_until && !is_locked
            }
            Role::Handler { side, .. } => self.is_running(side),
            Role::Leader => true,
        }
    }

    /// Takes a process to its next phase. Returns `None` when it has ended.
    fn advance(&mut self, process: Process) -> Option<Phase> {
        let role = process.role;
        let again = Phase::Read { observed: None };
        Some(match process.phase {
            Phase::Read { observed: None }
                if self.bug == Some(Bug::ObservesBeforeRead) && role != Role::Leader =>
            {
                Phase::Read { observed: role.side().map(|side| self.observe(side)) }
            }
            Phase::Read { observed } if self.reaches_store(role.side()) => {
                Phase::Decide { version: self.store.version(), record: self.store.record, observed }
            }
            Phase::Read { .. } => again,
            Phase::Decide { version, record, observed } => {
                let device = observed.or_else(|| role.side().map(|side| self.observe(side)));
                let step = match (role, device) {
                    (Role::Handler { side, .. }, Some(device)) => {
                        match answer_handler(&record, side, &device) {
                            Answer::GoOnAfter(record) => Some(Step::write(record)),
                            Answer::AskAgain => None,
                            Answer::Refuse => return None,
                        }
                    }
                    (Role::Agent(side), Some(device)) => self.step_of_agent(record, side, device),
                    _ => self.step_of_leader(&record),
                };
                let Some(step) = step else { return Some(again) };
                let Some(record) = step.write else { return Some(Phase::Act(step.action)) };
                let id = self.fresh_number();
                if self.reaches_store(role.side()) {
                    let due = self.now + self.delay();
                    self.writes.push(Write { id, version, record, due });
                }
                Phase::Await { write: id, action: step.action }
            }
            // A write that is not answered in time counts as failed, although it may yet arrive.
            Phase::Await { .. } if self.now.is_multiple_of(SECOND) => again,
            Phase::Await { write, .. } if !self.writes.iter().any(|sent| sent.id == write) => again,
            waiting @ Phase::Await { .. } => waiting,
            Phase::Act(action) => {
                if let Role::Handler { side, session, promotes } = role {
                    self.end_handler(side, session, promotes);
                    return None;
                }
                role.side()
                    .zip(action)
                    .into_iter()
                    .for_each(|(side, action)| self.act(side, action));
                again
            }
        })
    }

    fn step_of_leader(&mut self, record: &Record) -> Option<Step> {
        let is_lost = self.now - self.node(record.writer).heard_at >= VERDICT;
        let request = if is_lost { Request::Takeover } else { self.wish.take()? };
        record.with_request(request).map(Step::write)
    }

    fn step_of_agent(&self, record: Record, side: Side, device: Device) -> Option<Step> {
        let (record, device) = mislead(self.bug, record, side, device);
        falsify(self.bug, &device, next_step(&record, side, &device))
    }
}

/// Falsifies what a node knows, so that it decides as if a rule were missing.
fn mislead(
    bug: Option<Bug>,
    mut record: Record,
    side: Side,
    mut device: Device,
) -> (Record, Device) {
    let is_standby = record.is_standby(side);
    match bug {
        Some(Bug::ConfirmsOnOneSide)
            if device.is_primary && record.standby == Standby::NotReady =>
        {
            record.standby = Standby::ConfirmedBy(side.other());
        }
        Some(Bug::JoinsAfterRestore) if device.pair != record.pair && !device.is_primary => {
            record = Record { is_restored: false, writer: side.other(), ..record };
        }
        Some(Bug::TakesOverWhileConnected) if is_standby && record.request.is_some() => {
            device.connection = Connection::Refused;
        }
        _ => {}
    }
    (record, device)
}

/// Changes a decision as if a rule were missing.
fn falsify(bug: Option<Bug>, device: &Device, step: Option<Step>) -> Option<Step> {
    let has_booted = device.disk == Disk::Consistent && device.connection == Connection::StandAlone;
    match (bug, step.map(|step| step.action)) {
        (Some(Bug::ConnectsAfterBoot), None) if has_booted => {
            Some(Step::act(Action::Connect { discards: false }))
        }
        (Some(Bug::ConnectsAfterRead), Some(Some(action @ Action::Connect { .. }))) => {
            Some(Step::act(action))
        }
        (Some(Bug::OpensAfterRead), Some(Some(Action::Open))) => Some(Step::act(Action::Open)),
        (Some(Bug::ThawsLivingPod), Some(Some(Action::Close))) if device.hold.is_some() => {
            Some(Step::act(Action::Demote))
        }
        _ => step,
    }
}
