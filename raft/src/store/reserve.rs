//! Decides which proposals a leader accepts on a disk that is full, or nearly so.
//!
//! A deletion needs room before it frees any: its entry goes to the log, and its value to the
//! history. So it is charged to a budget, which is a part of the free space. When that is spent, it
//! waits until the [reclaimer](super::reclaimer) has made room. Of the puts, only those with a
//! [`ReserveUse`] are accepted on a full disk, and only if they replace a value.

mod cost;

use std::time::Duration;

use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

use self::cost::Cost;
use super::Inner;
use crate::{
    command::Proposal,
    disk::{SpaceLevel, space::DiskSpace},
    runtime::blocking,
    state::StateDb,
    types::ReserveUse,
};

/// How long a proposal waits for room.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(6);
/// Left for the small files that RocksDB writes at any time.
const FLOOR_BYTES: u64 = 1 << 20;
/// With less than this many reserves free, deletions could fill the disk between two checks.
const TIGHT_RESERVES: u64 = 4;
/// The budget while another voter has next to no room. Voters report only their level.
const CRITICAL_BUDGET_BYTES: u64 = 4 << 20;
/// By how much the values of a transaction may grow: enough for the last status of a pod.
const GROWTH_MAX: u64 = 16 << 10;
/// The same for an update once half of the reserve is gone: enough for times and counters.
const SMALL_GROWTH_MAX: u64 = 1 << 10;

/// The free space of this member, and what it has promised of that.
#[derive(Default)]
pub(super) struct Reserve {
    ledger: watch::Sender<Ledger>,
    /// Notified when there may be work for the reclaimer.
    pub(super) needs_room: Notify,
}

#[derive(Clone, Copy, Debug, Default)]
struct Ledger {
    /// The bytes that may be written.
    room: u64,
    reserve: u64,
    /// The bytes that were charged since the reclaimer last began.
    spent: u64,
    /// The worst level of the other voters while puts are refused.
    others: SpaceLevel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Accept,
    Wait,
    Refuse,
}

impl Ledger {
    fn is_tight(&self) -> bool {
        self.room < self.reserve.saturating_mul(TIGHT_RESERVES)
    }

    fn budget(&self) -> u64 {
        let of_others = match self.others {
            SpaceLevel::Enough => u64::MAX,
            SpaceLevel::Full => self.reserve / 16,
            SpaceLevel::Critical => CRITICAL_BUDGET_BYTES,
        };
        of_others.min(self.room / 4)
    }

    /// Updates get half of the budget and leave the last room, so that they cannot keep deletions
    /// from ending the shortage.
    fn judge(&self, purpose: ReserveUse, cost: Cost) -> Verdict {
        let is_update = purpose == ReserveUse::Update;
        let is_low = self.room < self.reserve / 2;
        let growth_max = if is_update && is_low { SMALL_GROWTH_MAX } else { GROWTH_MAX };
        let floor = if is_update { 4 * FLOOR_BYTES } else { FLOOR_BYTES };
        let budget = if is_update { self.budget() / 2 } else { self.budget() };
        let fits = cost.bytes + floor <= self.room;
        if cost.adds_key || cost.growth > growth_max || (is_update && !fits) {
            Verdict::Refuse
        } else if fits && (self.spent == 0 || self.spent + cost.bytes <= budget) {
            Verdict::Accept
        } else {
            Verdict::Wait
        }
    }
}

impl Reserve {
    pub(super) fn room(&self) -> u64 {
        self.ledger.borrow().room
    }

    pub(super) fn spent(&self) -> u64 {
        self.ledger.borrow().spent
    }

    /// Returns whether a proposal waits for room.
    pub(super) fn is_awaited(&self) -> bool {
        !self.ledger.is_closed()
    }

    pub(super) fn note_space(&self, space: DiskSpace, reserve: Option<u64>, db: &StateDb) {
        let room = db.room(space.available);
        self.ledger.send_modify(|ledger| {
            ledger.room = room;
            ledger.reserve = space.reserve(reserve);
        });
    }

    pub(super) fn note_others(&self, level: SpaceLevel) {
        self.ledger.send_modify(|ledger| ledger.others = level);
    }

    /// Forgets charges whose bytes the free space now shows.
    pub(super) fn settle(&self, bytes: u64) {
        self.ledger.send_modify(|ledger| ledger.spent -= bytes);
    }

    async fn charge(&self, purpose: ReserveUse, cost: Cost, deadline: Instant) -> bool {
        let mut waiting = None;
        loop {
            let mut verdict = Verdict::Refuse;
            self.ledger.send_if_modified(|ledger| {
                verdict = ledger.judge(purpose, cost);
                if verdict == Verdict::Accept {
                    ledger.spent += cost.bytes;
                }
                false
            });
            if verdict != Verdict::Wait {
                return verdict == Verdict::Accept;
            }
            let Some(changes) = &mut waiting else {
                // The next verdict covers a change before this subscription.
                waiting = Some(self.ledger.subscribe());
                self.needs_room.notify_one();
                continue;
            };
            if timeout_at(deadline, changes.changed()).await.is_err() {
                return false;
            }
        }
    }
}

impl Inner {
    /// Returns whether this leader has the disk space for a proposal, at the latest by `deadline`.
    pub(super) async fn has_space_for(&self, proposal: &Proposal, deadline: Instant) -> bool {
        let refuses_puts = self.health.refuses_puts();
        if !refuses_puts && !self.reserve.ledger.borrow().is_tight() {
            return true;
        }
        let Ok(envelope) = proposal.open() else { return false };
        let purpose = match cost::purpose(&envelope.command) {
            cost::Purpose::Upkeep => return true,
            cost::Purpose::Store => return !refuses_puts,
            cost::Purpose::Reserve(purpose) => purpose,
        };
        let db = self.state.db();
        let entry_bytes = proposal.0.len() as u64;
        let room = self.reserve.room();
        let cost = blocking(move || cost::of(&db.read(), &envelope.command, entry_bytes, room));
        match cost.await {
            Ok(Ok(cost)) => self.reserve.charge(purpose, cost, deadline).await,
            // The state has reported the damage, and this member stops.
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn deletions_wait_for_room_and_updates_leave_them_some() {
        use ReserveUse::{Deletion, Update};
        use SpaceLevel::{Critical, Enough};
        use Verdict::{Accept, Refuse, Wait};
        for (room, spent, others, purpose, bytes, growth, expected) in [
            (80, 19, Enough, Deletion, 1, 0, Accept),
            (80, 20, Enough, Deletion, 1, 0, Wait),
            (80, 10, Enough, Update, 1, 0, Wait),
            (80, 4, Critical, Deletion, 1, 0, Wait),
            (80, 0, Critical, Deletion, 60, 0, Accept),
            (80, 0, Enough, Deletion, 80, 0, Wait),
            (4, 0, Enough, Deletion, 1, 0, Accept),
            (4, 0, Enough, Update, 1, 0, Refuse),
            (80, 0, Enough, Update, 1, 5_000, Accept),
            (40, 0, Enough, Update, 1, 5_000, Refuse),
            (40, 0, Enough, Deletion, 1, 5_000, Accept),
            (80, 0, Enough, Deletion, 1, 50_000, Refuse),
        ] {
            let ledger =
                Ledger { room: room * MIB, reserve: 100 * MIB, spent: spent * MIB, others };
            let cost = Cost { bytes: bytes * MIB, growth, adds_key: false };
            assert_eq!(ledger.judge(purpose, cost), expected, "{ledger:?} {purpose:?} {cost:?}");
        }
    }
}
