//! The model of DRBD on one node, with `fencing resource-and-stonith`, over an image whose writes
//! are synchronous and whose errors are held.

use super::history::Contents;
use crate::{Action, Disk};

/// DRBD's identifier of a history of writes. A copy takes a new one before it writes alone.
pub(super) type Uuid = u64;

/// The image and DRBD's metadata, which outlast a power cut.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    pub(super) contents: Contents,
    pub(super) uuid: Uuid,
    /// The identifier that the copy had before it went on alone.
    pub(super) bitmap_uuid: Option<Uuid>,
    pub(super) older_uuids: Vec<Uuid>,
    pub(super) is_inconsistent: bool,
    /// Whether the peer was last known to be behind, which makes this copy up to date at once.
    pub(super) is_peer_behind: bool,
    pub(super) is_in_use: bool,
    /// Whether the copy was in use when it was last detached, so that some writes are in doubt.
    pub(super) has_crashed: bool,
}

/// What a kernel believes about the peer's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerDisk {
    Unknown,
    /// Inconsistent or outdated. The loss of such a peer holds nothing, and calls no handler.
    Behind,
    Consistent,
    UpToDate,
}

/// A write that the primary has not completed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pending {
    pub(super) write: Contents,
    pub(super) is_sent: bool,
    /// Whether the peer has answered, or nothing waits for it any more.
    pub(super) is_answered: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Kernel {
    pub(super) image: Image,
    pub(super) disk: Disk,
    /// A write that the disk has not taken yet.
    pub(super) queued: Option<Contents>,
    /// Whether an access has met a failing disk. DRBD then waits, whatever it was doing.
    pub(super) is_stalled: bool,
    /// An action that waits for the disk.
    pub(super) blocked: Option<Action>,
    pub(super) is_primary: bool,
    pub(super) is_held: bool,
    /// Whether the kernel has a connection or tries to get one.
    pub(super) wants_peer: bool,
    pub(super) discards: bool,
    /// The pair for whose addresses it waits.
    pub(super) link: u64,
    /// Whether a handshake has failed since the node last looked.
    pub(super) was_refused: bool,
    /// The connection that this side believes in.
    pub(super) session: Option<u64>,
    /// The last connection. The answer of a handler that began before it is ignored.
    pub(super) last_session: u64,
    pub(super) peer_disk: PeerDisk,
    pub(super) is_peer_primary: bool,
    pub(super) pending: Option<Pending>,
    /// Whether the kernel has yet to start the handler for a lost peer.
    pub(super) wants_handler: bool,
}

impl Kernel {
    pub(super) fn boot(image: Image) -> Kernel {
        Kernel {
            image,
            disk: Disk::Detached,
            queued: None,
            is_stalled: false,
            blocked: None,
            is_primary: false,
            is_held: false,
            wants_peer: false,
            discards: false,
            link: 0,
            was_refused: false,
            session: None,
            last_session: 0,
            peer_disk: PeerDisk::Unknown,
            is_peer_primary: false,
            pending: None,
            wants_handler: false,
        }
    }

    pub(super) fn attach(&mut self) {
        let image = &mut self.image;
        image.has_crashed |= image.is_in_use;
        self.peer_disk = if image.is_peer_behind { PeerDisk::Behind } else { PeerDisk::Unknown };
        self.disk = match (image.is_inconsistent, image.is_peer_behind) {
            (true, _) => Disk::Behind,
            (false, true) => Disk::UpToDate,
            (false, false) => Disk::Consistent,
        };
    }

    /// Writes the flags of the metadata, as each change of state does.
    pub(super) fn save(&mut self) {
        if self.disk != Disk::Detached && !self.is_stalled {
            self.image.is_inconsistent = self.disk == Disk::Behind;
            self.image.is_peer_behind = self.peer_disk == PeerDisk::Behind;
            self.image.is_in_use = self.is_primary;
        }
    }

    /// Begins a new history, unless the bitmap already tracks what the peer lacks.
    pub(super) fn part_from_peer(&mut self, fresh: Uuid) {
        if self.disk == Disk::UpToDate && self.image.bitmap_uuid.is_none() {
            self.image.bitmap_uuid = Some(self.image.uuid);
            self.image.uuid = fresh;
        }
    }

    pub(super) fn lose_connection(&mut self) {
        if self.session.take().is_none() {
            return;
        }
        self.is_peer_primary = false;
        if self.peer_disk == PeerDisk::Behind {
            self.stop_waiting_for_peer();
            return;
        }
        self.peer_disk = PeerDisk::Unknown;
        self.is_held = self.is_primary;
        self.wants_handler = self.is_primary;
    }

    pub(super) fn disconnect(&mut self) {
        self.lose_connection();
        self.wants_peer = false;
        self.discards = false;
    }

    pub(super) fn refuse(&mut self) {
        self.disconnect();
        self.was_refused = true;
    }

    /// Lets a held write succeed as soon as this copy's disk has it.
    pub(super) fn stop_waiting_for_peer(&mut self) {
        if let Some(pending) = &mut self.pending {
            pending.is_answered = true;
        }
    }

    /// Follows a handler that has reported the peer as fenced.
    pub(super) fn go_on_alone(&mut self, fresh: Uuid) {
        self.peer_disk = PeerDisk::Behind;
        if self.disk == Disk::Consistent {
            self.disk = Disk::UpToDate;
        }
        if self.is_held {
            self.resume(fresh);
        }
    }

    pub(super) fn resume(&mut self, fresh: Uuid) {
        self.part_from_peer(fresh);
        self.is_held = false;
        self.stop_waiting_for_peer();
    }

    pub(super) fn promote(&mut self, fresh: Uuid) {
        self.is_primary = true;
        self.discards = false;
        if self.session.is_none() {
            self.part_from_peer(fresh);
        }
    }
}
