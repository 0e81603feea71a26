//! The model of what passes between two kernels: handshakes, states, writes and resynchronisation.

use super::kernel::{Image, Kernel, PeerDisk, Uuid};
use crate::Disk;

/// What a handshake decides, seen from the first of two kernels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Equal,
    Sends,
    Receives,
    SplitBrain,
}

/// Connects two waiting kernels, or leaves both standing alone. Returns whether it has found a
/// split brain or two primaries.
pub(super) fn shake_hands(pair: [&mut Kernel; 2], session: u64, fresh: Uuid) -> bool {
    let [mut one, mut other] = pair;
    if other.is_primary {
        std::mem::swap(&mut one, &mut other);
    }
    let direction = compare(one, other);
    let would_overwrite_primary = one.is_primary && direction == Direction::Receives;
    if other.is_primary || would_overwrite_primary || direction == Direction::SplitBrain {
        one.refuse();
        other.refuse();
        return true;
    }
    one.last_session = session;
    other.last_session = session;
    // A held primary that meets a rebooted peer completes its writes alone, and ends the handshake.
    if one.is_held && direction == Direction::Equal && other.disk == Disk::Consistent {
        one.stop_waiting_for_peer();
        one.part_from_peer(fresh);
        one.wants_handler = true;
        return false;
    }
    for kernel in [&mut *one, &mut *other] {
        if let Some(pending) = &mut kernel.pending {
            pending.is_sent = false;
        }
        kernel.session = Some(session);
        kernel.discards = false;
        kernel.is_held = false;
        if direction == Direction::Equal && kernel.disk == Disk::Consistent {
            kernel.disk = Disk::UpToDate;
        }
    }
    match direction {
        Direction::Sends => start_resync(one, other, fresh),
        Direction::Receives => start_resync(other, one, fresh),
        Direction::Equal | Direction::SplitBrain => {}
    }
    tell_state(one, other);
    tell_state(other, one);
    false
}

fn compare(one: &Kernel, other: &Kernel) -> Direction {
    let sends_if = |is_source| if is_source { Direction::Sends } else { Direction::Receives };
    let is_inconsistent = |kernel: &Kernel| kernel.disk == Disk::Behind;
    if is_inconsistent(one) != is_inconsistent(other) {
        return sends_if(is_inconsistent(other));
    }
    let own = &one.image;
    let peers = &other.image;
    if own.uuid == peers.uuid {
        // Only one of them has seen the last resynchronisation end.
        if own.bitmap_uuid.is_some() != peers.bitmap_uuid.is_some() {
            return sends_if(own.bitmap_uuid.is_some());
        }
        if own.has_crashed || peers.has_crashed {
            return sends_if(one.is_primary || own.has_crashed);
        }
        return Direction::Equal;
    }
    let follows = |newer: &Image, older: &Image| {
        newer.bitmap_uuid == Some(older.uuid) || newer.older_uuids.contains(&older.uuid)
    };
    if follows(own, peers) || follows(peers, own) {
        return sends_if(follows(own, peers));
    }
    if one.discards == other.discards { Direction::SplitBrain } else { sends_if(other.discards) }
}

fn start_resync(source: &mut Kernel, target: &mut Kernel, fresh: Uuid) {
    source.disk = Disk::UpToDate;
    source.image.older_uuids.extend(source.image.bitmap_uuid.replace(fresh));
    target.disk = Disk::Behind;
    target.image.uuid = fresh;
    target.image.bitmap_uuid = None;
}

/// Passes a pending write to the peer, or its answer back.
pub(super) fn replicate(sender: &mut Kernel, receiver: &mut Kernel) {
    if let Some(pending) = sender.pending.as_mut().filter(|pending| !pending.is_answered) {
        // The answer takes another tick, in which the connection can break.
        if pending.is_sent {
            pending.is_answered = receiver.queued.is_none();
        } else {
            pending.is_sent = true;
            receiver.queued = Some(pending.write);
        }
    }
}

/// Ends a resynchronisation on the target. The source learns of it with the next state.
pub(super) fn finish_resync(source: &Kernel, target: &mut Kernel) {
    target.image = Image { bitmap_uuid: None, has_crashed: false, ..source.image.clone() };
    target.image.older_uuids.extend(source.image.bitmap_uuid);
    target.disk = Disk::UpToDate;
    target.save();
}

/// Delivers the state of `sender`. Writes and their answers can overtake it.
pub(super) fn tell_state(sender: &Kernel, receiver: &mut Kernel) {
    let peer_disk = match sender.disk {
        Disk::Detached => PeerDisk::Unknown,
        Disk::Behind => PeerDisk::Behind,
        Disk::Consistent => PeerDisk::Consistent,
        Disk::UpToDate => PeerDisk::UpToDate,
    };
    let has_resync_ended = receiver.peer_disk == PeerDisk::Behind
        && peer_disk == PeerDisk::UpToDate
        && receiver.disk == Disk::UpToDate;
    if has_resync_ended {
        let image = &mut receiver.image;
        image.older_uuids.extend(image.bitmap_uuid.take());
        image.has_crashed = false;
    }
    receiver.peer_disk = peer_disk;
    receiver.is_peer_primary = sender.is_primary;
    receiver.save();
}
