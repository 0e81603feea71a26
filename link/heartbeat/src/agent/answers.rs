//! Combines the latest heartbeat responses of all servers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, Instant},
};

use crate::{detector, wire::HeartbeatResponse};

/// How long a silent server's last response stays in effect while other servers respond.
const MEMORY: Duration = Duration::from_secs(15);
/// How long heartbeats replace the Lease while no server answers. Earlier renewals would add writes
/// just when the servers are behind, and later ones could miss a grace period of 20 s.
const LEASE_PATIENCE: Duration = Duration::from_secs(8);
/// The same in the largest clusters, whose heartbeats are 4 s apart. It ends at the third beat.
const LEASE_PATIENCE_MAX: Duration = Duration::from_secs(10);
/// The maximum number of machines to probe. Servers agree on the targets except while nodes join or
/// leave.
const TARGETS_MAX: usize = 3 * detector::TARGETS_MAX;

/// The latest response of each member, with its time of arrival.
#[derive(Default)]
pub(super) struct LatestResponses(BTreeMap<u64, (Instant, HeartbeatResponse)>);

impl LatestResponses {
    pub(super) fn record(&mut self, answer: HeartbeatResponse, now: Instant) {
        self.0.retain(|_, (arrived, _)| now - *arrived < MEMORY);
        self.0.insert(answer.member, (now, answer));
    }

    fn all(&self) -> impl Iterator<Item = &HeartbeatResponse> {
        self.0.values().map(|(_, answer)| answer)
    }

    /// Returns the shortest heartbeat interval that any server requests, clamped to the valid
    /// range.
    pub(super) fn interval(&self) -> Duration {
        let shortest = self.all().map(|answer| answer.interval_ms).min().unwrap_or(0);
        Duration::from_millis(shortest.into())
            .clamp(detector::interval(0), detector::interval(usize::MAX))
    }

    pub(super) fn targets(&self) -> Vec<IpAddr> {
        let all: BTreeSet<&IpAddr> = self.all().flat_map(|answer| &answer.targets).collect();
        all.into_iter().take(TARGETS_MAX).copied().collect()
    }

    pub(super) fn witnesses(&self) -> BTreeSet<String> {
        self.all().flat_map(|answer| &answer.witnesses).cloned().collect()
    }

    pub(super) fn find_rules_stale(&self) -> bool {
        self.all().any(|answer| answer.has_stale_rules)
    }

    /// Returns whether Kontiki's own controller judges nodes. Any server may become the leader, so a
    /// single one without that controller decides.
    pub(super) fn servers_judge_nodes(&self) -> bool {
        let is_stated = |value| self.all().any(|answer| answer.judges_nodes == Some(value));
        is_stated(true) && !is_stated(false)
    }

    /// Returns whether the node need not show by its Lease that it is alive. It has to if only a
    /// minority answers, because the leader then finds it overdue.
    pub(super) fn vouch_for_node(&self, now: Instant) -> bool {
        let is_any_prompt =
            self.0.values().any(|(arrived, _)| now - *arrived < self.interval() * 2);
        let usual = (self.interval() * 4).min(LEASE_PATIENCE_MAX);
        let limit = if is_any_prompt { usual } else { usual.max(LEASE_PATIENCE) };
        self.have_majority(|(arrived, _)| now - *arrived < limit)
    }

    /// Returns whether a majority of voters has said after `since` that it serves requests.
    pub(super) fn majority_serves(&self, since: Instant) -> bool {
        self.have_majority(|(arrived, answer)| *arrived >= since && !answer.is_stalled)
    }

    /// Returns whether the responses that count are from a majority of voters, according to the
    /// voter list of each of them.
    fn have_majority(&self, counts: impl Fn(&(Instant, HeartbeatResponse)) -> bool) -> bool {
        let is_fresh = |member: u64| self.0.get(&member).is_some_and(&counts);
        // A server that is joining knows no voters yet.
        let mut views = self
            .all()
            .filter(|answer| is_fresh(answer.member) && !answer.voters.is_empty())
            .peekable();
        views.peek().is_some()
            && views.all(|HeartbeatResponse { voters, .. }| {
                voters.iter().filter(|voter| is_fresh(**voter)).count() > voters.len() / 2
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        probe::Echo,
        wire::{HEARTBEAT_BYTES_MAX, Heartbeat, WorkStatus},
    };

    #[test]
    fn only_recent_answers_of_different_voters_are_a_majority() {
        let start = Instant::now();
        // Each row lists members, and the seconds at which they responded.
        for (seen, expected) in [
            (vec![], false),
            (vec![(1, 9), (2, 10)], true),
            (vec![(1, 9), (1, 10)], false),
            (vec![(1, 7), (2, 10)], false),
            (vec![(1, 3), (2, 4)], true),
            (vec![(1, 0), (2, 1)], false),
            (vec![(1, 10), (4, 10)], false),
        ] {
            let mut answers = LatestResponses::default();
            for &(member, second) in &seen {
                let answer = HeartbeatResponse {
                    member,
                    voters: vec![1, 2, 3],
                    ..HeartbeatResponse::default()
                };
                answers.record(answer, start + Duration::from_secs(second));
            }
            assert_eq!(
                answers.vouch_for_node(start + Duration::from_secs(10)),
                expected,
                "{seen:?}"
            );
        }
    }

    #[test]
    fn servers_judge_nodes_if_one_says_so_and_none_denies_it() {
        for (statements, expected) in [
            ([None, None], false),
            ([Some(true), None], true),
            ([Some(true), Some(true)], true),
            ([Some(true), Some(false)], false),
            ([None, Some(false)], false),
        ] {
            let mut answers = LatestResponses::default();
            for (member, judges_nodes) in (1..).zip(statements) {
                let answer = HeartbeatResponse { member, judges_nodes, ..Default::default() };
                answers.record(answer, Instant::now());
            }
            assert_eq!(answers.servers_judge_nodes(), expected, "{statements:?}");
        }
    }

    #[test]
    fn wishes_are_combined_until_their_server_is_forgotten() {
        let answer = |member: u8, interval_ms| HeartbeatResponse {
            member: member.into(),
            interval_ms,
            targets: vec![[192, 0, 2, member].into(), [192, 0, 2, 9].into()],
            ..HeartbeatResponse::default()
        };
        let mut answers = LatestResponses::default();
        let now = Instant::now();
        answers.record(answer(1, 1000), now);
        answers.record(answer(2, 2000), now);
        assert_eq!((answers.interval().as_secs(), answers.targets().len()), (1, 3));
        answers.record(answer(2, 2000), now + MEMORY);
        assert_eq!((answers.interval().as_secs(), answers.targets().len()), (2, 2));
    }

    #[test]
    fn the_largest_heartbeat_is_within_the_limit() {
        let address = IpAddr::from([0xfdfd_u16; 8]);
        let echoes = vec![Echo { address, silent_ms: u32::MAX, missed: u32::MAX }; TARGETS_MAX];
        let work = Some(WorkStatus::default());
        let line =
            serde_json::to_vec(&Heartbeat { address, is_server: false, echoes, work }).unwrap();
        assert!(line.len() < HEARTBEAT_BYTES_MAX);
    }
}
