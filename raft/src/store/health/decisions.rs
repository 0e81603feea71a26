//! The leader's decisions about health: pure functions of its own health and the other voters'.

use std::{collections::BTreeMap, fmt, time::Duration};

use crate::{disk::SpaceLevel, peer::MemberHealth, types::MemberId};

/// How long a member waits between two handovers: the successor may be no better.
const HANDOVER_PAUSE: Duration = Duration::from_secs(60);
/// With fsyncs that are longer than this, a cluster hardly works, and any successor is worth a try.
/// Percentiles are rounded up to powers of two, so this is one.
const FSYNC_BEARABLE_MAX: Duration = Duration::from_millis(1_024);

/// What a leader knows of another voter.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct VoterHealth {
    /// As last reported.
    pub(super) health: MemberHealth,
    /// Whether it responded to the last request.
    pub(super) responds: bool,
}

/// Why leadership is handed over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HandoverReason {
    Corrupt,
    Full,
    Slow,
}

impl fmt::Display for HandoverReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HandoverReason::Corrupt => "its state differs from the others'",
            HandoverReason::Full => "its disk is full",
            HandoverReason::Slow => "its disk is slow",
        })
    }
}

/// Returns the quorum size of a cluster that consists of `others` and the leader.
fn majority(others: &BTreeMap<MemberId, VoterHealth>) -> usize {
    others.len().div_ceil(2) + 1
}

/// The members that a leader should hand leadership over to, if it should.
pub(super) fn handover(
    own: &MemberHealth,
    others: &BTreeMap<MemberId, VoterHealth>,
    since_last: Option<Duration>,
) -> Option<(BTreeMap<MemberId, MemberHealth>, HandoverReason)> {
    let healthy: BTreeMap<MemberId, MemberHealth> = others
        .iter()
        .filter(|(_, voter)| voter.responds && voter.health.is_healthy())
        .map(|(member, voter)| (*member, voter.health))
        .collect();
    let pause_is_over = since_last.is_none_or(|since| since >= HANDOVER_PAUSE);
    let reason = if own.corrupt {
        HandoverReason::Corrupt
    } else if !pause_is_over {
        return None;
    } else if own.space != SpaceLevel::Enough && healthy.len() >= majority(others) {
        // Without a majority that has free space, every leader would refuse puts.
        HandoverReason::Full
    } else if own.slow {
        HandoverReason::Slow
    } else {
        return None;
    };
    let candidates = healthy.into_iter().filter(|(_, theirs)| {
        // Where all members share one disk, a handover would not help. The percentiles are powers
        // of two, so a factor of two may be chance.
        reason != HandoverReason::Slow || theirs.fsync_p99 * 4 <= own.fsync_p99
    });
    let candidates: BTreeMap<MemberId, MemberHealth> = candidates.collect();
    (!candidates.is_empty()).then_some((candidates, reason))
}

/// Whether a leader stays although its disk is slow, because its predecessor was slow a short time
/// ago. Then the cause is probably the work of leading, and leadership would go round.
pub(super) fn bears_slowness(own: &MemberHealth, since_slow_leader: Option<Duration>) -> bool {
    own.fsync_p99 <= FSYNC_BEARABLE_MAX
        && since_slow_leader.is_some_and(|since| since < HANDOVER_PAUSE)
}

/// Whether puts are accepted: as long as no voter is known to be full, or a majority has space.
pub(super) fn accepts_puts(own: &MemberHealth, others: &BTreeMap<MemberId, VoterHealth>) -> bool {
    let health = || others.values().map(|voter| voter.health).chain([*own]);
    let none_is_full = health().all(|health| health.space == SpaceLevel::Enough);
    let with_space = others
        .values()
        .filter(|voter| voter.responds)
        .map(|voter| voter.health)
        .chain([*own])
        .filter(|health| health.space == SpaceLevel::Enough)
        .count();
    none_is_full || with_space >= majority(others)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEALTHY: MemberHealth = MemberHealth {
        fsync_p99: Duration::from_millis(2),
        slow: false,
        space: SpaceLevel::Enough,
        corrupt: false,
    };
    const SLOW: MemberHealth =
        MemberHealth { fsync_p99: Duration::from_millis(400), slow: true, ..HEALTHY };
    const FULL: MemberHealth = MemberHealth { space: SpaceLevel::Full, ..HEALTHY };
    const CORRUPT: MemberHealth = MemberHealth { corrupt: true, ..HEALTHY };

    /// Builds the other voters. `None` stands for a voter that was healthy but no longer responds.
    fn others(health: &[Option<MemberHealth>]) -> BTreeMap<MemberId, VoterHealth> {
        let voters = health.iter().zip(2..).map(|(health, id)| {
            let voter =
                VoterHealth { health: health.unwrap_or(HEALTHY), responds: health.is_some() };
            (MemberId(id), voter)
        });
        voters.collect()
    }

    fn decide(own: MemberHealth, theirs: &[Option<MemberHealth>], since: Option<u64>) -> String {
        let since = since.map(Duration::from_secs);
        match handover(&own, &others(theirs), since) {
            None => "stays".to_owned(),
            Some((to, reason)) => {
                let to: Vec<String> = to.keys().map(|member| member.0.to_string()).collect();
                format!("{reason:?} to {}", to.join(","))
            }
        }
    }

    #[test]
    fn unhealthy_leader_hands_over_to_a_healthier_voter_once_a_minute() {
        assert_eq!(decide(HEALTHY, &[Some(SLOW), Some(FULL)], None), "stays");
        assert_eq!(decide(SLOW, &[Some(HEALTHY), Some(HEALTHY)], None), "Slow to 2,3");
        assert_eq!(decide(SLOW, &[Some(SLOW), Some(HEALTHY)], None), "Slow to 3");
        assert_eq!(decide(SLOW, &[Some(SLOW), Some(SLOW)], None), "stays");
        assert_eq!(decide(SLOW, &[None, None], None), "stays");
        let hardly_better = MemberHealth { fsync_p99: Duration::from_millis(200), ..HEALTHY };
        assert_eq!(decide(SLOW, &[Some(hardly_better), None], None), "stays");
        assert_eq!(decide(SLOW, &[Some(HEALTHY), None], Some(30)), "stays");
        assert_eq!(decide(SLOW, &[Some(HEALTHY), None], Some(61)), "Slow to 2");
        assert_eq!(decide(FULL, &[Some(HEALTHY), Some(HEALTHY)], None), "Full to 2,3");
        assert_eq!(decide(FULL, &[Some(HEALTHY), Some(FULL)], None), "stays");
        assert_eq!(decide(CORRUPT, &[Some(HEALTHY), Some(SLOW)], Some(1)), "Corrupt to 2");
        assert_eq!(decide(SLOW, &[], None), "stays");
    }

    #[test]
    fn the_successor_of_a_slow_leader_stays_for_a_minute_unless_its_disk_hangs() {
        let hung = MemberHealth { fsync_p99: Duration::from_secs(2), ..SLOW };
        let cases = [(SLOW, None), (SLOW, Some(59)), (SLOW, Some(60)), (hung, Some(1))];
        let stays = cases.map(|(own, since)| bears_slowness(&own, since.map(Duration::from_secs)));
        assert_eq!(stays, [false, true, false, false]);
    }

    #[test]
    fn puts_are_accepted_while_a_majority_has_disk_space() {
        let accepts = |own, theirs: &[Option<MemberHealth>]| accepts_puts(&own, &others(theirs));
        assert!(accepts(HEALTHY, &[]));
        assert!(!accepts(FULL, &[]));
        assert!(accepts(HEALTHY, &[Some(HEALTHY), Some(FULL)]));
        assert!(!accepts(HEALTHY, &[Some(FULL), Some(FULL)]));
        assert!(!accepts(FULL, &[Some(HEALTHY), Some(FULL)]));
        assert!(accepts(FULL, &[Some(HEALTHY), Some(HEALTHY)]));
        assert!(accepts(HEALTHY, &[None, None]), "a silent voter is not known to be full");
        assert!(!accepts(HEALTHY, &[None, Some(FULL)]), "the full voter would be needed");
        assert!(!accepts(FULL, &[Some(HEALTHY)]), "two voters are both needed");
    }
}
