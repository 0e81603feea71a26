//! The faults, and how a seed chooses them.

use rand::{RngExt, seq::IndexedRandom};

use super::{
    Bug, SECOND, Ticks,
    kernel::Kernel,
    processes::Role,
    world::{SIDES, Violation, World},
};
use crate::{Record, Request, Side, Standby};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    PowerCut(Side),
    PowerCutOfBoth,
    /// The whole machine stands still, as a paused virtual machine does.
    Pause(Side),
    /// Every access to the disk fails or hangs.
    Disk(Side),
    /// Writes to the image fail, but reads and the metadata work.
    FullDisk(Side),
    AgentKilled(Side),
    AgentPaused(Side),
    HandlerKilled(Side),
    PodEnds(Side),
    /// The copies cannot reach each other.
    Link,
    /// One kernel's connection is reset, and the other does not learn of it at once.
    Reset(Side),
    NoServers(Side),
    Isolation(Side),
    StoreDown,
    /// A new leader starts, and the former one's write is still on its way.
    NewLeader,
    /// A leader asks without a reason.
    Asked(Request),
    /// The standby or an administrator takes a request back.
    Withdrawn,
    /// The leader puts the standby on the third machine.
    NewStandby,
    Restore,
    /// The machine's disk is saved while it runs.
    Snapshot(Side),
    /// The machine boots from that, unless it has the only copy of a write.
    SetBack(Side),
}

fn all() -> Vec<Fault> {
    let of_side = [
        Fault::PowerCut,
        Fault::Pause,
        Fault::Disk,
        Fault::FullDisk,
        Fault::AgentKilled,
        Fault::AgentPaused,
        Fault::HandlerKilled,
        Fault::PodEnds,
        Fault::Reset,
        Fault::NoServers,
        Fault::Isolation,
    ];
    let others = [
        Fault::PowerCutOfBoth,
        Fault::Link,
        Fault::StoreDown,
        Fault::NewLeader,
        Fault::Asked(Request::Handover),
        Fault::Asked(Request::Takeover),
        Fault::Withdrawn,
        Fault::NewStandby,
        Fault::Restore,
    ];
    of_side.into_iter().flat_map(|fault| SIDES.map(fault)).chain(others).collect()
}

impl World {
    /// Chooses a few kinds of faults, since rare coincidences need the same kinds again and again.
    pub(super) fn choose_faults(&mut self) -> Vec<Fault> {
        let count = self.rng.random_range(2..10);
        all().sample(&mut self.rng, count).copied().collect()
    }

    /// Runs for a minute. Faults come in bursts, and prefer the moments after a change.
    pub(super) fn run_with_faults(&mut self, kinds: &[Fault]) -> Result<(), Violation> {
        let rate = self.rng.random_range(0.005..0.05);
        let rate_after_change = self.rng.random_range(0.0..0.4);
        self.lateness = self.rng.random_range(0.0..0.3);
        let mut before = self.state();
        for _ in 0..60 * SECOND {
            let state = self.state();
            let chance = if state == before { rate } else { rate_after_change };
            before = state;
            while self.rng.random_bool(chance) {
                let fault = *kinds.choose(&mut self.rng).unwrap();
                let longest = *[3, SECOND, 3 * SECOND, 15 * SECOND].choose(&mut self.rng).unwrap();
                let lasts = self.rng.random_range(1..=longest);
                self.inject(fault, lasts);
            }
            self.tick()?;
        }
        Ok(())
    }

    pub(super) fn inject(&mut self, fault: Fault, lasts: Ticks) {
        self.trace((fault, lasts));
        let end = self.now.saturating_add(lasts);
        match fault {
            Fault::PowerCut(side) => {
                self.processes.retain(|process| process.role.side() != Some(side));
                self.start(Role::Agent(side));
                let node = self.node(side);
                node.kernel = Kernel::boot(node.kernel.image.clone());
                node.is_open = false;
                node.pod = None;
                node.stopped_until = end;
                node.secondary_since = end;
            }
            Fault::PowerCutOfBoth => {
                self.inject(Fault::PowerCut(Side::First), lasts);
                self.inject(Fault::PowerCut(Side::Second), lasts);
            }
            Fault::Pause(side) => self.node(side).stopped_until = end,
            Fault::Disk(side) => self.node(side).disk_fails_until = end,
            Fault::FullDisk(side) => self.node(side).disk_is_full_until = end,
            Fault::AgentKilled(side) => {
                self.processes.retain(|process| process.role != Role::Agent(side));
                self.start(Role::Agent(side));
                self.node(side).agent_paused_until = end;
            }
            Fault::AgentPaused(side) => self.node(side).agent_paused_until = end,
            Fault::HandlerKilled(side) => {
                self.processes.retain(|process| !process.is_handler(side))
            }
            Fault::PodEnds(side) => {
                self.node(side).pod = None;
                self.node(side).pod_starts_at = end;
            }
            Fault::Link => self.link_cut_until = end,
            Fault::Reset(side) => self.node(side).kernel.lose_connection(),
            Fault::NoServers(side) => self.node(side).no_servers_until = end,
            Fault::Isolation(side) => {
                self.inject(Fault::Link, lasts);
                self.inject(Fault::NoServers(side), lasts);
            }
            Fault::StoreDown => self.store.down_until = end,
            Fault::NewLeader => {
                self.processes.retain(|process| process.role != Role::Leader);
                self.start(Role::Leader);
            }
            Fault::Asked(request) => self.wish = Some(request),
            Fault::Withdrawn => self.store.put(Record { request: None, ..self.store.record }),
            Fault::NewStandby => self.replace_standby(),
            Fault::Restore => self.restore(),
            Fault::Snapshot(side) => {
                let node = self.node(side);
                node.snapshot = node.kernel.image.clone();
            }
            Fault::SetBack(side) => self.set_back(side, lasts),
        }
    }

    fn set_back(&mut self, side: Side, lasts: Ticks) {
        let record = self.store.record;
        let is_spare = record.is_standby(side) || record.standby == Standby::Ready;
        if is_spare && !self.node(side.other()).is_set_back {
            let node = self.node(side);
            node.kernel.image = node.snapshot.clone();
            node.is_set_back = true;
            self.inject(Fault::PowerCut(side), lasts);
        }
    }

    fn restore(&mut self) {
        let backup = *self.store.versions.choose(&mut self.rng).unwrap();
        let is_trusted = self.bug == Some(Bug::TrustsRestoredRecord);
        let record = if is_trusted { backup } else { backup.restored() };
        self.put_with_machines(record);
    }
}
