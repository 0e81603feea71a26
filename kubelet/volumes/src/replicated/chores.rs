//! What a copy does while the arbiter has no step for it. No acknowledged write depends on it. Pure.

use std::time::Duration;

use kontiki_kubelet_drbd::Status;
use kontiki_replication::{CatchUp, Device, Disk, Side, Standby, StoredRecord};
use tokio::time::Instant;

/// The least time between two chores. It is also the interval of reports of progress.
const PAUSE: Duration = Duration::from_secs(5);
/// The least time between two marks. A disk that is set back by less may go unnoticed.
const MARK_INTERVAL: Duration = Duration::from_secs(60);
/// The kernels wait for each other without a limit, so both try this often only if they refuse.
const REFUSALS_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chore {
    Report(Option<CatchUp>),
    /// Tells the standby that the writer's copy is larger than the PersistentVolume.
    ReportSize(u64),
    /// Raises the mark on the copy's disk.
    Mark(u64),
    /// Writes the disk's mark to the record, and whether the disk was set back.
    ReportMark,
    /// Gives up the standby's history. DRBD remembers only two former identifiers, so it can take
    /// a copy that has missed more changes of them for another volume's.
    ForgetHistory,
    /// Grows the copy's files, and the devices below DRBD.
    Enlarge,
    /// Lets DRBD use the space that both copies have.
    Resize,
    Compare,
    EndComparison,
    /// Disconnects, so that the next connection copies the blocks that differ from the writer.
    Repair,
}

/// The bytes that the volume should have, and those of this node's files and of DRBD's device.
#[derive(Clone, Copy)]
pub(super) struct Sizes {
    pub wanted: u64,
    pub files: u64,
    pub device: u64,
}

pub(super) struct Facts<'a> {
    pub stored: &'a StoredRecord,
    pub side: Side,
    pub device: &'a Device,
    pub status: &'a Status,
    pub sizes: Sizes,
    /// The mark on the disk.
    pub mark: u64,
    /// The number of accesses that the data has completed.
    pub accesses: u64,
    /// The time since the last comparison, or since the volume was made.
    pub uncompared_for: Duration,
}

pub(super) struct Chores {
    /// When the standby was last ready or came closer, or could not be blamed.
    progressed_at: Instant,
    /// The pair, and the bytes that its standby lacked at the last look.
    last_seen: (u64, u64),
    is_comparing: bool,
    attempts: Attempts,
    /// The number of accesses at the last mark, and the earliest time of the next.
    marked: (u64, Instant),
    paused_until: Instant,
}

/// The attempts to connect since the copy last had a peer.
#[derive(Default)]
struct Attempts {
    /// The serial of the record that the last one has written.
    serial: Option<u64>,
    /// How often the peer has written the record between two of them, as it does before its own.
    refusals: u32,
    has_forgotten: bool,
}

impl Chores {
    pub(super) fn new(now: Instant) -> Chores {
        Chores {
            progressed_at: now,
            last_seen: (0, 0),
            is_comparing: false,
            attempts: Attempts::default(),
            marked: (0, now),
            paused_until: now,
        }
    }

    /// Follows the copy. Call this at each look, also if no chore could be done.
    pub(super) fn note(&mut self, facts: &Facts<'_>, now: Instant) {
        let Facts { stored, device, status, .. } = facts;
        let record = &stored.record;
        let can_send = record.is_writer(facts.side)
            && device.disk == Disk::UpToDate
            && device.is_primary
            && !device.is_stalled;
        let (pair, lacked) = self.last_seen;
        let has_progressed = status.is_sending() && status.differing_bytes < lacked;
        if !can_send || record.standby == Standby::Ready || has_progressed || record.pair != pair {
            self.progressed_at = now;
        }
        self.last_seen = (record.pair, status.differing_bytes);
        self.is_comparing &= status.is_established();
        if status.has_peer() {
            self.attempts = Attempts::default();
        }
    }

    /// Notes an attempt to connect, which has replaced the record with this serial.
    pub(super) fn note_attempt(&mut self, serial: u64) {
        let former = self.attempts.serial.replace(serial.wrapping_add(1));
        if former.is_some_and(|own| own != serial) {
            self.attempts.refusals = self.attempts.refusals.saturating_add(1);
        }
    }

    pub(super) fn note_forgetting(&mut self) {
        self.attempts.has_forgotten = true;
    }

    pub(super) fn note_comparison(&mut self) {
        self.is_comparing = true;
    }

    /// Returns the chore to do now. One that fails is returned again after a pause.
    pub(super) fn take(&mut self, facts: &Facts<'_>, now: Instant) -> Option<Chore> {
        let chore = self.choose(facts, now).filter(|_| now >= self.paused_until)?;
        self.paused_until = now + PAUSE;
        if let Chore::Mark(_) = chore {
            self.marked = (facts.accesses, now + MARK_INTERVAL);
        }
        Some(chore)
    }

    pub(super) fn note_end_of_comparison(&mut self) {
        self.is_comparing = false;
    }

    fn choose(&self, facts: &Facts<'_>, now: Instant) -> Option<Chore> {
        let Facts { stored, device, status, .. } = facts;
        let record = &stored.record;
        let is_writer = record.is_writer(facts.side);
        let catch_up = self.catch_up(facts, now);
        if is_writer && stored.catch_up != catch_up {
            return Some(Chore::Report(catch_up));
        }
        let side = facts.side as usize;
        if facts.mark > stored.marks[side] || stored.set_back[side] != device.is_set_back {
            return Some(Chore::ReportMark);
        }
        let is_usable = !device.is_stalled && !device.is_set_back && device.disk != Disk::Detached;
        if !is_usable || device.hold.is_some() {
            return None;
        }
        let (marked_accesses, next_mark_at) = self.marked;
        let needs_mark = facts.accesses != marked_accesses && now >= next_mark_at;
        let is_calm = is_writer
            && device.is_primary
            && record.standby == Standby::Ready
            && record.request.is_none()
            && status.connection == "Connected";
        // The writer's attempts show that its copy works, so that this one is not all that is left.
        let is_refused = self.attempts.refusals >= REFUSALS_MAX
            && !self.attempts.has_forgotten
            && record.is_standby(facts.side)
            && record.standby == Standby::NotReady
            && record.request.is_none()
            && stored.catch_up == Some(CatchUp::Overdue)
            && !device.is_primary;
        let sizes = facts.sizes;
        let interval = Duration::from_secs(stored.settings.compare_every_seconds.into());
        [
            (needs_mark, Chore::Mark(facts.mark + 1)),
            (is_calm && self.is_comparing, Chore::EndComparison),
            (is_calm && status.differing_bytes > 0, Chore::Repair),
            (sizes.files < sizes.wanted, Chore::Enlarge),
            (is_writer && sizes.files > sizes.wanted, Chore::ReportSize(sizes.files)),
            (is_refused, Chore::ForgetHistory),
            (is_calm && sizes.device < sizes.files, Chore::Resize),
            (is_calm && facts.uncompared_for >= interval, Chore::Compare),
        ]
        .into_iter()
        .find_map(|(is_due, chore)| is_due.then_some(chore))
    }

    fn catch_up(&self, facts: &Facts<'_>, now: Instant) -> Option<CatchUp> {
        let patience = Duration::from_secs(facts.stored.settings.replace_after_seconds.into());
        if facts.stored.record.standby == Standby::Ready {
            None
        } else if now - self.progressed_at >= patience {
            Some(CatchUp::Overdue)
        } else {
            facts.status.is_sending().then_some(CatchUp::Lacks(facts.status.differing_bytes))
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_replication::{Access, Connection};

    use super::*;

    const ALONE: &str = "WFConnection ro:Primary/Unknown ds:UpToDate/Outdated C r-----";
    const SENDING: &str = "SyncSource ro:Primary/Secondary ds:UpToDate/Inconsistent C r-----";
    const IN_SYNC: &str = "Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----";
    const COMPARING: &str = "VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----";

    struct Writer {
        chores: Chores,
        stored: StoredRecord,
        device: Device,
        sizes: [u64; 3],
        uncompared_for: Duration,
        mark: u64,
        accesses: u64,
        now: Instant,
    }

    impl Writer {
        fn new(standby: Standby) -> Writer {
            let now = Instant::now();
            let mut stored = StoredRecord::new(0);
            stored.record.standby = standby;
            let device = Device {
                disk: Disk::UpToDate,
                is_stalled: false,
                connection: Connection::Waiting,
                is_primary: true,
                has_waited: false,
                hold: None,
                access: Access::InUse,
                pair: 0,
                is_set_back: false,
            };
            let chores = Chores::new(now);
            let uncompared_for = Duration::ZERO;
            Writer {
                chores,
                stored,
                device,
                sizes: [8; 3],
                uncompared_for,
                mark: 0,
                accesses: 0,
                now,
            }
        }

        /// Returns the chore at the next look, at which so many KiB differ.
        fn after(&mut self, seconds: u64, line: &str, differing: u64) -> Option<Chore> {
            self.now += Duration::from_secs(seconds);
            let status = Status::parse(&format!("0: cs:{line}\n ns:0 oos:{differing}"), 0).unwrap();
            let [wanted, files, device] = self.sizes;
            let facts = Facts {
                stored: &self.stored,
                side: Side::First,
                device: &self.device,
                status: &status,
                sizes: Sizes { wanted, files, device },
                mark: self.mark,
                accesses: self.accesses,
                uncompared_for: self.uncompared_for,
            };
            self.chores.note(&facts, self.now);
            self.chores.take(&facts, self.now)
        }
    }

    #[test]
    fn standby_is_overdue_only_without_progress_and_beside_a_working_writer() {
        let overdue = Some(Chore::Report(Some(CatchUp::Overdue)));
        let mut writer = Writer::new(Standby::NotReady);
        assert_eq!(writer.after(599, ALONE, 8), None);
        assert_eq!(writer.after(1, ALONE, 8), overdue);
        assert_eq!(writer.after(5, SENDING, 4), Some(Chore::Report(Some(CatchUp::Lacks(4096)))));
        assert_eq!(writer.after(600, SENDING, 4), overdue);

        writer.stored.catch_up = Some(CatchUp::Overdue);
        assert_eq!(writer.after(5, ALONE, 4), None);
        writer.device.is_stalled = true;
        assert_eq!(writer.after(5, ALONE, 4), Some(Chore::Report(None)));

        let mut writer = Writer::new(Standby::NotReady);
        writer.stored.record.pair = 7;
        assert_eq!(writer.after(600, ALONE, 8), None, "a new standby has its own time");
    }

    #[test]
    fn comparison_counts_only_if_it_ends_in_its_connection_and_differences_are_repaired() {
        let mut writer = Writer::new(Standby::Ready);
        assert_eq!(writer.after(5, IN_SYNC, 0), None);
        writer.uncompared_for = Duration::from_secs(7 * 24 * 3600);
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::Compare));
        writer.chores.note_comparison();
        assert_eq!(writer.after(5, ALONE, 0), None);
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::Compare));
        writer.chores.note_comparison();
        assert_eq!(writer.after(5, COMPARING, 4), None);
        assert_eq!(writer.after(5, IN_SYNC, 4), Some(Chore::EndComparison));
        writer.chores.note_end_of_comparison();
        assert_eq!(writer.after(5, IN_SYNC, 4), Some(Chore::Repair));
    }

    #[test]
    fn overdue_standby_forgets_its_history_once_if_it_and_the_writer_try_in_vain() {
        let waiting = "WFConnection ro:Secondary/Unknown ds:Outdated/DUnknown C r-----";
        let receiving = "SyncTarget ro:Secondary/Primary ds:Inconsistent/UpToDate C r-----";
        let overdue = Some(CatchUp::Overdue);
        for (serials, line, catch_up, expected) in [
            (&[0, 2, 4, 6][..], waiting, overdue, Some(Chore::ForgetHistory)),
            (&[0, 2, 4], waiting, overdue, None),
            (&[0, 1, 2, 3, 4, 5], waiting, overdue, None),
            (&[0, 2, 4, 6], waiting, None, None),
            (&[0, 2, 4, 6], receiving, overdue, None),
        ] {
            let mut copy = Writer::new(Standby::NotReady);
            copy.stored.record.writer = Side::Second;
            copy.stored.catch_up = catch_up;
            copy.device.is_primary = false;
            serials.iter().for_each(|serial| copy.chores.note_attempt(*serial));
            assert_eq!(copy.after(5, line, 0), expected, "{serials:?} {line} {catch_up:?}");
            copy.chores.note_forgetting();
            assert_eq!(copy.after(5, line, 0), None);
        }
    }

    #[test]
    fn used_copy_is_marked_once_a_minute_and_first_on_its_disk() {
        let mut writer = Writer { accesses: 1, ..Writer::new(Standby::Ready) };
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::Mark(1)));
        writer.mark = 1;
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::ReportMark));
        writer.stored.marks = [1, 0];
        writer.accesses = 2;
        assert_eq!(writer.after(50, IN_SYNC, 0), None);
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::Mark(2)));
        assert_eq!(writer.after(600, IN_SYNC, 0), None, "an idle copy costs no writes");

        writer.accesses = 3;
        writer.stored.marks = [5, 0];
        writer.device.is_set_back = true;
        assert_eq!(writer.after(5, IN_SYNC, 0), Some(Chore::ReportMark));
        writer.stored.set_back = [true, false];
        assert_eq!(writer.after(600, IN_SYNC, 0), None, "an older disk must not catch up by marks");
    }

    #[test]
    fn device_grows_after_the_files_and_only_with_a_ready_standby() {
        for (standby, line, sizes, expected) in [
            (Standby::NotReady, ALONE, [16, 8, 8], Some(Chore::Enlarge)),
            (Standby::NotReady, ALONE, [16, 16, 8], None),
            (Standby::Ready, IN_SYNC, [16, 16, 8], Some(Chore::Resize)),
            (Standby::Ready, IN_SYNC, [8, 16, 16], Some(Chore::ReportSize(16))),
        ] {
            let mut writer = Writer { sizes, ..Writer::new(standby) };
            assert_eq!(writer.after(5, line, 0), expected, "{line} {sizes:?}");
        }
    }
}
