//! Turns what the kernel reports, and for how long it has, into the arbiter's view of a copy. Pure.

use std::time::Duration;

use kontiki_kubelet_drbd::{Activity, Status};
use kontiki_replication::{Access, Connection, Device, Disk, Hold, Peer};
use tokio::time::Instant;

/// How long a disk may fail before its copy is stalled. A shorter fault costs only a pause.
const FAILURE_MAX: Duration = Duration::from_secs(5);
/// How long a busy disk that reports no error may complete nothing.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long a device may hold writes without a handler. The kernel holds them before it starts one.
const HANDLER_START_MAX: Duration = Duration::from_secs(10);
/// The least time between two attempts to connect.
const CONNECT_PAUSE: Duration = Duration::from_secs(5);
/// The time for which a writer that is not the primary lets the standby follow a request.
const TAKEOVER_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Observation {
    pub status: Status,
    /// The accesses to the data and to the metadata.
    pub activities: [Activity; 2],
    pub has_calls: bool,
    pub access: Access,
    pub pair: u64,
    pub is_set_back: bool,
}

pub(super) struct Observer {
    /// For each file, its completed accesses, and when it was last idle or had completed one.
    progress: [(u64, Instant); 2],
    /// When the device last held nothing, or had a reason to hold.
    explained_at: Instant,
    primary_at: Instant,
    connected_at: Option<Instant>,
    failed_test_at: Option<Instant>,
}

impl Observer {
    pub(super) fn new(now: Instant) -> Observer {
        Observer {
            progress: [(0, now); 2],
            explained_at: now,
            primary_at: now,
            connected_at: None,
            failed_test_at: None,
        }
    }

    pub(super) fn note_connect(&mut self, now: Instant) {
        self.connected_at = Some(now);
    }

    /// Counts the copy as stalled for a while, because its files could not be used.
    pub(super) fn note_failed_test(&mut self, now: Instant) {
        self.failed_test_at = Some(now);
    }

    pub(super) fn device(&mut self, seen: &Observation, now: Instant) -> Device {
        let status = &seen.status;
        let is_recent = |time: Option<Instant>, limit| time.is_some_and(|time| now - time < limit);
        let is_stalled =
            self.is_stuck(&seen.activities, now) || is_recent(self.failed_test_at, FAILURE_MAX);
        if !status.is_suspended || seen.has_calls || is_stalled || status.has_peer() {
            self.explained_at = now;
        }
        if status.is_primary {
            self.primary_at = now;
        }
        let hold = match status {
            Status { is_primary: false, .. } => None,
            // Only a demotion that is not finished leaves a primary without its disk.
            _ if !status.has_disk() => Some(Hold::Refused),
            Status { is_suspended: false, .. } => None,
            _ if now - self.explained_at < HANDLER_START_MAX => Some(Hold::Asking),
            _ => Some(Hold::Refused),
        };
        let connection = match status.connection.as_str() {
            "StandAlone" if is_recent(self.connected_at, CONNECT_PAUSE) => Connection::Refused,
            "StandAlone" => Connection::StandAlone,
            _ if !status.has_peer() => Connection::Waiting,
            // Both disks can still be up to date while a resynchronisation is being agreed.
            _ => Connection::Connected(Peer {
                is_primary: status.is_peer_primary,
                is_up_to_date: status.peer_disk == "UpToDate" && status.is_established(),
            }),
        };
        let disk = match status.disk.as_str() {
            _ if !status.has_disk() => Disk::Detached,
            "UpToDate" => Disk::UpToDate,
            "Consistent" => Disk::Consistent,
            _ => Disk::Behind,
        };
        Device {
            disk,
            is_stalled,
            connection,
            is_primary: status.is_primary,
            has_waited: now - self.primary_at >= TAKEOVER_WAIT,
            hold,
            access: seen.access,
            pair: seen.pair,
            is_set_back: seen.is_set_back,
        }
    }

    fn is_stuck(&mut self, activities: &[Activity; 2], now: Instant) -> bool {
        let mut is_stuck = false;
        for (activity, (completed, since)) in activities.iter().zip(&mut self.progress) {
            if !activity.is_busy || activity.completed != *completed {
                *completed = activity.completed;
                *since = now;
            }
            is_stuck |= now - *since >= if activity.has_failed { FAILURE_MAX } else { SILENCE_MAX };
        }
        is_stuck
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELD: &str = "WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----";

    /// Returns the device after it has shown the same for some seconds.
    fn after(seconds: u64, line: &str, activity: Activity, has_calls: bool) -> Device {
        let status = Status::parse(&format!("0: cs:{line}"), 0).unwrap();
        let activities = [Activity::default(), activity];
        let access = Access::InUse;
        let seen =
            Observation { status, activities, has_calls, access, pair: 0, is_set_back: false };
        let start = Instant::now();
        let mut observer = Observer::new(start);
        observer.device(&seen, start);
        observer.device(&seen, start + Duration::from_secs(seconds))
    }

    #[test]
    fn held_device_is_given_up_only_without_a_handler_or_a_disk() {
        let diskless = "StandAlone ro:Primary/Unknown ds:Diskless/DUnknown   r-----";
        let alone = "WFConnection ro:Primary/Unknown ds:UpToDate/Outdated C r-----";
        for (seconds, line, has_calls, expected) in [
            (9, HELD, false, Some(Hold::Asking)),
            (10, HELD, false, Some(Hold::Refused)),
            (600, HELD, true, Some(Hold::Asking)),
            (0, diskless, false, Some(Hold::Refused)),
            (600, alone, false, None),
        ] {
            let device = after(seconds, line, Activity::default(), has_calls);
            assert_eq!(device.hold, expected, "{seconds} s of {line}");
        }
    }

    #[test]
    fn failing_disk_stalls_sooner_than_a_slow_one() {
        for (seconds, is_busy, has_failed, expected) in [
            (4, true, true, false),
            (5, true, true, true),
            (29, true, false, false),
            (30, true, false, true),
            (600, false, false, false),
        ] {
            let activity = Activity { completed: 7, is_busy, has_failed, bytes: 0 };
            assert_eq!(after(seconds, HELD, activity, true).is_stalled, expected, "{activity:?}");
        }
    }

    #[test]
    fn peer_is_up_to_date_only_in_an_established_connection() {
        for (state, is_up_to_date) in [("Connected", true), ("VerifyT", true), ("WFBitMapT", false)]
        {
            let line = format!("{state} ro:Secondary/Primary ds:UpToDate/UpToDate C r-----");
            let peer = Peer { is_primary: true, is_up_to_date };
            let device = after(0, &line, Activity::default(), false);
            assert_eq!(device.connection, Connection::Connected(peer));
        }
    }
}
