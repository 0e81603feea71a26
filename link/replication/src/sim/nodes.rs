//! The two nodes: what their agents see and do, and what their kernels and pods do in each tick.

use rand::RngExt;

use super::{
    Bug, SECOND, Ticks, drbd,
    kernel::{Image, Kernel, PeerDisk, Pending},
    processes::Role,
    world::{SIDES, Violation, World},
};
use crate::{Access, Action, Connection, Device, Disk, Hold, Peer, Side};

/// The time after which DRBD gives a peer up that is silent, or does not answer a write.
const PEER_TIMEOUT: Ticks = 5 * SECOND;
/// The time for which a writer that is not the primary lets the standby follow a request.
const TAKEOVER_WAIT: Ticks = 5 * SECOND;
/// The pause after a failed handshake.
const REFUSAL_PAUSE: Ticks = 5 * SECOND;
/// The time that a pod is assumed to need until its first write, in runs without random faults.
const POD_START: Ticks = 10 * SECOND;

#[derive(Clone, Copy, Debug)]
pub(super) struct Pod {
    /// Whether the kernel's pending write is this pod's, and not that of a killed one.
    is_waiting: bool,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) kernel: Kernel,
    pub(super) pair: u64,
    /// An earlier state of the disk, and whether the disk has been set back to one.
    pub(super) snapshot: Image,
    pub(super) is_set_back: bool,
    pub(super) is_open: bool,
    pub(super) pod: Option<Pod>,
    pub(super) pod_starts_at: Ticks,
    pub(super) stopped_until: Ticks,
    pub(super) agent_paused_until: Ticks,
    pub(super) disk_fails_until: Ticks,
    pub(super) disk_is_full_until: Ticks,
    pub(super) no_servers_until: Ticks,
    /// When the leader last heard from the node.
    pub(super) heard_at: Ticks,
    peer_heard_at: Ticks,
    pub(super) secondary_since: Ticks,
    refused_until: Ticks,
}

impl Node {
    pub(super) fn new() -> Node {
        let mut kernel = Kernel::boot(Image::default());
        kernel.attach();
        kernel.wants_peer = true;
        Node {
            kernel,
            pair: 0,
            snapshot: Image::default(),
            is_set_back: false,
            is_open: false,
            pod: None,
            pod_starts_at: 0,
            stopped_until: 0,
            agent_paused_until: 0,
            disk_fails_until: 0,
            disk_is_full_until: 0,
            no_servers_until: 0,
            heard_at: 0,
            peer_heard_at: 0,
            secondary_since: 0,
            refused_until: 0,
        }
    }
}

impl World {
    pub(super) fn observe(&self, side: Side) -> Device {
        let node = &self.nodes[side as usize];
        let kernel = &node.kernel;
        let peer = Peer {
            is_primary: kernel.is_peer_primary,
            is_up_to_date: kernel.peer_disk == PeerDisk::UpToDate,
        };
        let has_handler =
            kernel.wants_handler || self.processes.iter().any(|process| process.is_handler(side));
        Device {
            disk: kernel.disk,
            is_stalled: kernel.is_stalled,
            connection: match kernel.session {
                Some(_) => Connection::Connected(peer),
                None if kernel.wants_peer => Connection::Waiting,
                None if self.now < node.refused_until => Connection::Refused,
                None => Connection::StandAlone,
            },
            is_primary: kernel.is_primary,
            has_waited: self.now.saturating_sub(node.secondary_since) >= TAKEOVER_WAIT,
            hold: kernel.is_held.then_some(if has_handler { Hold::Asking } else { Hold::Refused }),
            access: match (node.is_open, node.pod) {
                (_, Some(_)) => Access::InUse,
                (true, None) => Access::Open,
                (false, None) => Access::Closed,
            },
            pair: node.pair,
            is_set_back: node.is_set_back && self.bug != Some(Bug::TrustsOlderDisk),
        }
    }

    pub(super) fn act(&mut self, side: Side, action: Action) {
        self.trace((side, action));
        let fresh = self.fresh_number();
        let is_replacement = self.is_calm && self.pod_starts > 0;
        let pod_starts_at = self.now + if is_replacement { POD_START } else { 0 };
        let tests_disk = matches!(action, Action::Attach | Action::Disconnect | Action::Promote);
        let fails_test = tests_disk && !self.can_write(side);
        let node = &mut self.nodes[side as usize];
        let kernel = &mut node.kernel;
        let needs_disk = !matches!(action, Action::Remove | Action::Open | Action::Close);
        if fails_test || (needs_disk && self.now < node.disk_fails_until) {
            kernel.is_stalled = true;
            kernel.blocked.get_or_insert(action);
            return;
        }
        match action {
            Action::Attach => kernel.attach(),
            Action::Connect { discards } => {
                kernel.wants_peer = true;
                kernel.discards = discards;
                kernel.link = node.pair;
            }
            Action::Join { pair } => node.pair = pair,
            Action::Forget => {
                *kernel = Kernel::boot(Image { is_inconsistent: true, ..Image::default() });
                node.is_set_back = false;
            }
            Action::Remove => *kernel = Kernel::boot(kernel.image.clone()),
            Action::Disconnect => kernel.disconnect(),
            Action::Promote => self.promote(side),
            Action::Demote if kernel.is_held => {
                kernel.disconnect();
                kernel.resume(fresh);
                // The second half of the action fails while something still has the device open.
                kernel.is_primary = self.rng.random_bool(self.lateness);
                kernel.wants_handler = false;
            }
            // A device cannot be closed while a write is pending.
            Action::Demote => kernel.is_primary &= kernel.pending.is_some(),
            Action::Open => {
                node.is_open = kernel.is_primary;
                node.pod_starts_at = pod_starts_at;
            }
            Action::Close => {
                node.is_open = false;
                node.pod = None;
            }
        }
        self.node(side).kernel.save();
    }

    fn promote(&mut self, side: Side) {
        let fresh = self.fresh_number();
        let is_link_up = self.is_link_up();
        let [kernel, peer] = self.kernels(side);
        if kernel.session.is_some() {
            // A connected peer has to agree.
            if is_link_up && !peer.is_primary && kernel.disk == Disk::UpToDate {
                kernel.promote(fresh);
                peer.is_peer_primary = true;
            }
        } else if kernel.peer_disk == PeerDisk::Behind && kernel.disk == Disk::UpToDate {
            kernel.promote(fresh);
        } else if matches!(kernel.disk, Disk::Consistent | Disk::UpToDate) {
            let session = kernel.last_session;
            self.start(Role::Handler { side, session, promotes: true });
        }
    }

    /// Passes on a handler's report that the peer is fenced.
    pub(super) fn end_handler(&mut self, side: Side, session: u64, promotes: bool) {
        let fresh = self.fresh_number();
        let kernel = &mut self.node(side).kernel;
        if kernel.session.is_some() || kernel.last_session != session {
            return;
        }
        kernel.go_on_alone(fresh);
        if promotes && kernel.disk == Disk::UpToDate {
            kernel.promote(fresh);
        }
        kernel.save();
    }

    /// Returns the kernel of `side`, and that of its peer.
    fn kernels(&mut self, side: Side) -> [&mut Kernel; 2] {
        let nodes = self.nodes.get_disjoint_mut([side as usize, side.other() as usize]).unwrap();
        nodes.map(|node| &mut node.kernel)
    }

    fn is_reachable(&self) -> bool {
        self.now >= self.link_cut_until && SIDES.iter().all(|side| self.is_running(*side))
    }

    fn is_link_up(&self) -> bool {
        let [first, second] = self.nodes.each_ref().map(|node| node.kernel.session);
        self.is_reachable() && first.is_some() && first == second
    }

    pub(super) fn run_link(&mut self) {
        // A kernel ends a lost connection only after its disk has taken the peer's writes.
        let is_waiting = |Node { kernel, .. }: &Node| {
            kernel.wants_peer && kernel.session.is_none() && !kernel.is_stalled
        };
        let is_locked =
            SIDES.iter().any(|side| self.processes.iter().any(|process| process.promotes(*side)));
        if self.is_link_up() {
            self.exchange();
        } else if self.nodes.iter().all(is_waiting)
            && self.nodes[0].kernel.link == self.nodes[1].kernel.link
            && self.is_reachable()
            && !is_locked
            && !self.rng.random_bool(self.lateness)
        {
            self.meet();
        }
    }

    /// Lets two waiting kernels find each other.
    fn meet(&mut self) {
        let fresh = self.fresh_number();
        self.has_conflict = drbd::shake_hands(self.kernels(Side::First), fresh, fresh);
        let now = self.now;
        self.nodes.iter_mut().for_each(|node| node.peer_heard_at = now);
    }

    /// Runs a working connection for one tick.
    fn exchange(&mut self) {
        for side in SIDES {
            let is_state_late = self.rng.random_bool(self.lateness * 2.0);
            let [sender, receiver] = self.kernels(side);
            if !is_state_late {
                drbd::tell_state(sender, receiver);
            }
            drbd::replicate(sender, receiver);
            if !(sender.pending.is_some() && receiver.is_stalled) {
                self.node(side).peer_heard_at = self.now;
            }
        }
        // A resynchronisation waits for the writes to the same place.
        let can_copy = SIDES.iter().all(|side| self.can_write(*side))
            && self.nodes.iter().all(|node| node.kernel.queued.is_none());
        let ends_resync = can_copy && self.rng.random_ratio(1, 5);
        for side in SIDES {
            let [source, target] = self.kernels(side);
            if ends_resync && source.disk == Disk::UpToDate && target.disk == Disk::Behind {
                drbd::finish_resync(source, target);
            }
        }
    }

    fn can_write(&self, side: Side) -> bool {
        let node = &self.nodes[side as usize];
        self.now >= node.disk_fails_until.max(node.disk_is_full_until)
    }

    pub(super) fn run_kernel(&mut self, side: Side) -> Result<(), Violation> {
        let now = self.now;
        // A peer that has closed the connection resets it, if its packets arrive.
        let is_reset = self.is_reachable() && !self.is_link_up() && self.rng.random_bool(0.5);
        self.run_disk(side);
        let node = self.node(side);
        let kernel = &mut node.kernel;
        if std::mem::take(&mut kernel.was_refused) {
            node.refused_until = now + REFUSAL_PAUSE;
        }
        if kernel.is_primary {
            node.secondary_since = now;
        }
        if is_reset || now - node.peer_heard_at >= PEER_TIMEOUT {
            kernel.lose_connection();
        }
        kernel.save();
        let session = kernel.last_session;
        if std::mem::take(&mut kernel.wants_handler) && kernel.session.is_none() {
            self.start(Role::Handler { side, session, promotes: false });
        }
        self.run_pod(side)
    }

    /// Passes the queued write to the image, or holds it while the disk fails.
    fn run_disk(&mut self, side: Side) {
        let can_write = self.can_write(side);
        let passes_errors = self.bug == Some(Bug::PassesDiskErrors);
        let kernel = &mut self.node(side).kernel;
        if can_write {
            kernel.image.contents = kernel.queued.take().unwrap_or(kernel.image.contents);
            kernel.is_stalled = false;
            if let Some(action) = kernel.blocked.take() {
                self.act(side, action);
            }
        } else if passes_errors {
            kernel.queued = None;
        } else {
            kernel.is_stalled |= kernel.queued.is_some();
        }
    }

    /// Completes the pending write, or begins the next.
    fn run_pod(&mut self, side: Side) -> Result<(), Violation> {
        let Node { kernel, pod, is_open, pod_starts_at, .. } = &mut self.nodes[side as usize];
        if *is_open && pod.is_none() && self.now >= *pod_starts_at {
            *pod = Some(Pod { is_waiting: false });
            self.pod_starts += 1;
        }
        if kernel.queued.is_some() {
            return Ok(());
        }
        if let Some(done) = kernel.pending.take_if(|pending| pending.is_answered) {
            let is_awaited = pod.as_mut().is_some_and(|pod| std::mem::take(&mut pod.is_waiting));
            return if is_awaited {
                self.history.acknowledge(done.write, self.now)
            } else {
                Ok(())
            };
        }
        let Some(pod) = pod else { return Ok(()) };
        if kernel.is_primary && !kernel.is_held && kernel.pending.is_none() {
            let write = self.history.write(kernel.image.contents);
            pod.is_waiting = true;
            kernel.queued = Some(write);
            kernel.pending =
                Some(Pending { write, is_sent: false, is_answered: kernel.session.is_none() });
        }
        Ok(())
    }
}
