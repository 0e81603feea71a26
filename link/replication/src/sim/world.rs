//! The state of a run, its clock, and the check that it ends well.

use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::{
    Bug, SECOND, Ticks,
    history::History,
    machines::Machines,
    nodes::Node,
    processes::{Process, Role, Write},
};
use crate::{Disk, Record, Request, Side, Standby};

pub(super) const SIDES: [Side; 2] = [Side::First, Side::Second];

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// A pod has written on top of contents that lack an acknowledged write.
    LostWrite,
    /// The record names a copy as the writer or as ready that lacks an acknowledged write.
    WrongRecord,
    NotHealed,
}

pub(super) struct Store {
    pub(super) record: Record,
    /// Every version of the record. A backup may have any of them.
    pub(super) versions: Vec<Record>,
    pub(super) down_until: Ticks,
}

impl Store {
    pub(super) fn version(&self) -> usize {
        self.versions.len()
    }

    pub(super) fn put(&mut self, record: Record) {
        self.record = record;
        self.versions.push(record);
    }
}

pub(super) struct World {
    pub(super) now: Ticks,
    pub(super) rng: SmallRng,
    pub(super) bug: Option<Bug>,
    /// The share of messages and steps that take seconds.
    pub(super) lateness: f64,
    pub(super) store: Store,
    pub(super) writes: Vec<Write>,
    pub(super) processes: Vec<Process>,
    /// What the leader will ask next, apart from its verdicts.
    pub(super) wish: Option<Request>,
    pub(super) link_cut_until: Ticks,
    pub(super) history: History,
    pub(super) pod_starts: u32,
    /// Whether faults, writes to the record, actions and changes of devices are printed.
    pub(super) is_traced: bool,
    pub(super) nodes: [Node; 2],
    pub(super) machines: Machines,
    last_number: u64,
    /// Whether the last handshake has found a split brain or two primaries.
    pub(super) has_conflict: bool,
    /// Whether the run measures times, and so gives pods the time to start.
    pub(super) is_calm: bool,
}

impl World {
    /// Makes a volume whose equal copies are connected.
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> World {
        let record = Record {
            writer: Side::First,
            standby: Standby::Ready,
            request: None,
            is_restored: false,
            pair: 0,
        };
        let mut world = World {
            now: 0,
            rng: SmallRng::seed_from_u64(seed),
            bug,
            lateness: 0.0,
            store: Store { record, versions: vec![record], down_until: 0 },
            writes: Vec::new(),
            processes: Vec::new(),
            wish: None,
            link_cut_until: 0,
            history: History::new(),
            pod_starts: 0,
            is_traced: false,
            nodes: SIDES.map(|_| Node::new()),
            machines: Machines::new(),
            last_number: 0,
            has_conflict: false,
            is_calm: false,
        };
        world.run_link();
        for role in [Role::Agent(Side::First), Role::Agent(Side::Second), Role::Leader] {
            world.start(role);
        }
        world
    }

    pub(super) fn run_calmly(&mut self, duration: Ticks) -> Result<(), Violation> {
        self.is_calm = true;
        (0..duration).try_for_each(|_| self.tick())
    }

    /// Waits until the faults have ended, and the pod writes to two equal copies. Only a restore
    /// or a writer that was set back may leave a decision to an administrator, and then one copy must have every write.
    pub(super) fn heal(&mut self) -> Result<(), Violation> {
        self.lateness = 0.0;
        let began = self.now;
        for _ in 0..150 * SECOND {
            self.tick()?;
            let [first, second] = self.nodes.each_ref().map(|node| &node.kernel);
            let is_ready = self.store.record.standby == Standby::Ready;
            let is_equal = [first, second].iter().all(|kernel| kernel.disk == Disk::UpToDate)
                && first.image.contents == second.image.contents;
            let is_written = self.history.current_pause(self.now) == 0;
            if self.now > began + 20 * SECOND && is_ready && is_equal && is_written {
                return self.history.check(first.image.contents);
            }
        }
        let record = &self.store.record;
        let [first, second] = self.nodes.each_ref().map(|node| node.kernel.image.contents);
        // The writer's last write may have given the standby up just before the disk was set back.
        if self.nodes[record.writer as usize].is_set_back && record.standby != Standby::Ready {
            return self.history.check(first).or(self.history.check(second));
        }
        let has_other_pair = self.nodes.iter().any(|node| node.pair != record.pair);
        if !record.is_restored || !(self.has_conflict || has_other_pair) {
            return Err(Violation::NotHealed);
        }
        let third = self.machines.spare_image(record).contents;
        self.history.check(first).or(self.history.check(second)).or(self.history.check(third))
    }

    pub(super) fn tick(&mut self) -> Result<(), Violation> {
        self.now += 1;
        let before = SIDES.map(|side| self.is_traced.then(|| self.observe(side)));
        self.deliver_writes();
        self.run_processes();
        self.run_link();
        for side in SIDES {
            // A leader that has just started has no verdicts yet.
            if self.reaches_store(Some(side)) || !self.reaches_store(None) {
                self.node(side).heard_at = self.now;
            }
            if self.is_running(side) {
                self.run_kernel(side)?;
            }
            if before[side as usize].is_some_and(|device| device != self.observe(side)) {
                self.trace((side, self.observe(side)));
            }
        }
        self.check_record()
    }

    /// Fails unless each copy that the record lets a pod use is whole, with every acknowledged write.
    fn check_record(&self) -> Result<(), Violation> {
        let record = &self.store.record;
        let is_usable = |side: &Side| {
            (record.is_writer(*side) || record.standby == Standby::Ready)
                && !self.nodes[*side as usize].is_set_back
        };
        let is_current = |side: Side| {
            let image = &self.nodes[side as usize].kernel.image;
            !image.is_inconsistent && self.history.check(image.contents).is_ok()
        };
        let is_right = SIDES.into_iter().filter(is_usable).all(is_current);
        if is_right { Ok(()) } else { Err(Violation::WrongRecord) }
    }

    pub(super) fn trace(&self, event: impl std::fmt::Debug) {
        if self.is_traced {
            println!("{:4} {event:?}", self.now);
        }
    }

    /// Returns a summary that differs after any change of the record or of a device.
    pub(super) fn state(&self) -> impl PartialEq + use<> {
        let of_node = |Node { kernel, .. }: &Node| {
            (kernel.disk, kernel.peer_disk, kernel.is_primary, kernel.wants_peer, kernel.session)
        };
        (self.store.version(), self.writes.len(), self.nodes.each_ref().map(of_node))
    }

    pub(super) fn node(&mut self, side: Side) -> &mut Node {
        &mut self.nodes[side as usize]
    }

    pub(super) fn is_running(&self, side: Side) -> bool {
        self.now >= self.nodes[side as usize].stopped_until
    }

    /// Returns whether a node reaches the store, or the leader if `side` is `None`.
    pub(super) fn reaches_store(&self, side: Option<Side>) -> bool {
        let is_online = |side: Side| {
            self.is_running(side) && self.now >= self.nodes[side as usize].no_servers_until
        };
        self.now >= self.store.down_until && side.is_none_or(is_online)
    }

    pub(super) fn delay(&mut self) -> Ticks {
        if self.rng.random_bool(self.lateness) { self.rng.random_range(2..6 * SECOND) } else { 1 }
    }

    pub(super) fn fresh_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
