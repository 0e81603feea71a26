//! What a node does next for its copy.
//!
//! Both functions need a record that is at least as new as the start of the read, and a device that
//! was observed after it. One loop on each node takes the steps of [`next_step`], one at a time.
//! It does not wait for an action while the disk is stalled, because the steps of a stalled copy
//! need no disk.

use crate::{Access, Connection, Device, Disk, Hold, Record, Request, Side, Standby};

/// An operation on the node. `Attach`, `Disconnect` and `Promote` begin with a test write, so that
/// a copy with a failing disk stalls before it claims the volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Makes the device and attaches the image, without a connection.
    Attach,
    /// Waits for the peer. If the histories have parted, the copy that `discards` gives its own up.
    Connect { discards: bool },
    /// Disconnects by force. Otherwise the peer would mark the standby as outdated.
    Disconnect,
    /// Makes the copy the primary. Without a connection, the kernel may ask the handler first.
    Promote,
    /// Makes the copy a secondary. If it holds writes, it disconnects and lets them go, and they
    /// look successful.
    Demote,
    /// Lets the stalled accesses fail, and removes the device. Killed processes that wait for the
    /// disk can then end. Only a loser does this, whom no peer accepts as long as it is a primary.
    Remove,
    /// Notes on the disk that the copy belongs to this pair.
    Join { pair: u64 },
    /// Gives up the history of a disk that was set back, so that all blocks are copied to it. DRBD
    /// would copy only those that were written since the copies parted.
    Forget,
    /// Lets pods use the device.
    Open,
    /// Lets no further pod use the device, and sends SIGKILL to every process that does.
    Close,
}

/// A write to the record, an action, or both. The action follows only a successful write, which
/// also voids all writes that are still on their way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub write: Option<Record>,
    pub action: Option<Action>,
}

impl Step {
    pub(crate) fn write(record: Record) -> Step {
        Step { write: Some(record), action: None }
    }

    pub(crate) fn act(action: Action) -> Step {
        Step { write: None, action: Some(action) }
    }

    fn then(self, action: Action) -> Step {
        Step { action: Some(action), ..self }
    }
}

/// What the handler does that the kernel calls when a primary has no peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// Lets the kernel go on alone once this record is written.
    GoOnAfter(Record),
    AskAgain,
    Refuse,
}

/// Decides whether the copy `side` may go on without its peer.
pub fn answer_handler(record: &Record, side: Side, device: &Device) -> Answer {
    if !record.is_writer(side) || device.is_set_back {
        return Answer::Refuse;
    }
    // A stalled writer could complete nothing, and would only keep the standby from taking over.
    if device.is_stalled && record.standby == Standby::Ready {
        return if device.is_primary { Answer::AskAgain } else { Answer::Refuse };
    }
    Answer::GoOnAfter(record.with_standby(Standby::NotReady))
}

/// Returns the next step of the node that has the copy `side`, if there is anything to do.
pub fn next_step(record: &Record, side: Side, device: &Device) -> Option<Step> {
    // DRBD never makes the writer's copy inconsistent, so somebody has replaced its files.
    let is_replaced = device.disk == Disk::Behind;
    let has_lost_data = record.is_writer(side) && (is_replaced || device.is_set_back);
    if device.is_stalled || has_lost_data {
        return step_without_disk(record, side, device);
    }
    if device.is_primary && (record.is_standby(side) || device.hold == Some(Hold::Refused)) {
        return Some(close_before(Action::Demote, device));
    }
    if device.hold.is_some() {
        return None;
    }
    if device.is_set_back {
        return forget(record, side);
    }
    if device.disk == Disk::Detached {
        return Some(Step::act(Action::Attach));
    }
    if record.is_writer(side) && !device.is_primary {
        return step_of_secondary_writer(record, device);
    }
    let step = if record.is_writer(side) {
        step_of_primary_writer(record, device)
    } else {
        follow_takeover(record, side, device)
    };
    if device.pair != record.pair {
        return step.or_else(|| join(record, device));
    }
    step.or_else(|| confirm(record, side, device)).or_else(|| connect(record, side, device))
}

/// A standby that is set back keeps its history until the writer has gone on without it. Before
/// that, an administrator may have to choose it.
fn forget(record: &Record, side: Side) -> Option<Step> {
    let is_given_up = record.is_standby(side) && record.standby != Standby::Ready;
    is_given_up.then_some(Step::write(record.with_standby(Standby::NotReady)).then(Action::Forget))
}

/// A copy leaves its former peer before it meets a new one. After a restore it joins no other pair,
/// because two former copies could agree on old data while a third node has newer.
fn join(record: &Record, device: &Device) -> Option<Step> {
    let pair = record.pair;
    let action = if device.stands_alone() { Action::Join { pair } } else { Action::Disconnect };
    (!record.is_restored).then_some(Step::act(action))
}

fn close_before(action: Action, device: &Device) -> Step {
    Step::act(if device.access == Access::Closed { action } else { Action::Close })
}

/// A copy that cannot use its disk gives the volume away if it can, and otherwise waits.
fn step_without_disk(record: &Record, side: Side, device: &Device) -> Option<Step> {
    if record.is_writer(side) || (record.is_restored && device.is_primary) {
        let offer = record.with_request(Request::Takeover).map(Step::write);
        return offer.or_else(|| confirm(record, side, device));
    }
    (device.is_primary && record.is_standby(side)).then(|| close_before(Action::Remove, device))
}

/// The writer does not connect before it is the primary, which DRBD never overwrites.
fn step_of_secondary_writer(record: &Record, device: &Device) -> Option<Step> {
    match record.request {
        Some(Request::Handover) => record.with_request(Request::Takeover).map(Step::write),
        Some(Request::Takeover) if !device.has_waited => None,
        Some(Request::Takeover) | None => Some(Step::act(Action::Promote)),
    }
}

fn step_of_primary_writer(record: &Record, device: &Device) -> Option<Step> {
    let is_in_sync = device.peer_in_sync().is_some();
    if record.request == Some(Request::Handover) && is_in_sync && device.access != Access::InUse {
        return Some(close_before(Action::Demote, device));
    }
    // A primary can be alone without its handler's write, as after an interrupted demotion.
    let standby = if is_in_sync { record.standby } else { Standby::NotReady };
    let open = Step::write(record.with_standby(standby)).then(Action::Open);
    (device.access == Access::Closed).then_some(open)
}

fn follow_takeover(record: &Record, side: Side, device: &Device) -> Option<Step> {
    if record.request != Some(Request::Takeover) || device.disk == Disk::Behind {
        return None;
    }
    // Until this copy is the primary, the loser could overwrite it.
    if !device.stands_alone() {
        return Some(Step::act(Action::Disconnect));
    }
    Some(Step::write(Record { writer: side, ..record.with_standby(Standby::NotReady) }))
}

/// Makes the standby ready, and finds the writer after a restore. Both copies must see the
/// connection, because a kernel believes in it for seconds after its peer has left.
fn confirm(record: &Record, side: Side, device: &Device) -> Option<Step> {
    let is_due =
        record.standby != Standby::Ready && device.pair == record.pair && !device.is_set_back;
    let peer = device.peer_in_sync().filter(|_| is_due)?;
    let is_writer = if record.is_restored {
        device.is_primary || (record.writer == side && !peer.is_primary)
    } else {
        record.writer == side
    };
    if is_writer {
        let ready =
            Record { writer: side, is_restored: false, ..record.with_standby(Standby::Ready) };
        return (record.standby == Standby::ConfirmedBy(side.other()))
            .then_some(Step::write(ready));
    }
    let confirmed = record.with_standby(Standby::ConfirmedBy(side));
    (confirmed != *record).then_some(Step::write(confirmed))
}

/// A held primary that meets a rebooted peer goes on alone without its handler. So a standby keeps
/// away while it is ready, and otherwise takes its confirmation back first.
fn connect(record: &Record, side: Side, device: &Device) -> Option<Step> {
    let discards = record.is_standby(side);
    let keeps_away = discards && record.standby == Standby::Ready;
    let step =
        Step::write(record.with_standby(Standby::NotReady)).then(Action::Connect { discards });
    (device.connection == Connection::StandAlone && !keeps_away).then_some(step)
}
