//! Finds members that have forgotten entries which they had acknowledged, as after a disk was set
//! back, and keeps them out of Raft.
//!
//! A member acknowledges only entries that are on its disk, and only a later leader makes it drop
//! them, after which it answers the earlier leader with a higher vote. So a conflict is proof if
//! the member had acknowledged that entry to the same leadership *before the request was sent*.
//! The answer to a snapshot does not count, because that to a repeated one may precede its sync.

use std::collections::{BTreeMap, BTreeSet};

use openraft::raft::{StreamAppendError, StreamAppendResult};
use parking_lot::Mutex;

use crate::{
    raft_types::{TypeConfig, Vote},
    types::MemberId,
};

/// What a member had acknowledged to one leadership at some moment.
#[derive(Clone, Copy)]
pub(super) struct Acknowledged {
    pub(super) member: MemberId,
    vote: Vote,
    index: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Acknowledgements(Mutex<State>);

#[derive(Default)]
struct State {
    latest: BTreeMap<MemberId, Acknowledged>,
    /// The members that are proven to have forgotten entries. This member may be one of them.
    excluded: BTreeSet<MemberId>,
    /// The voters: one set, or two while they change.
    voter_sets: Vec<BTreeSet<u64>>,
}

impl State {
    /// Whether excluding `member` as well would leave no quorum.
    fn is_indispensable(&self, member: MemberId) -> bool {
        let remains = |id: &&u64| **id != member.0 && !self.excluded.contains(&MemberId(**id));
        let mut own_sets = self.voter_sets.iter().filter(|voters| voters.contains(&member.0));
        own_sets.any(|voters| voters.iter().filter(remains).count() * 2 <= voters.len())
    }
}

impl Acknowledgements {
    pub(crate) fn set_voters(&self, sets: &[BTreeSet<u64>]) {
        self.0.lock().voter_sets = sets.to_vec();
    }

    /// Returns `false` if the member was already excluded.
    pub(crate) fn exclude(&self, member: MemberId) -> bool {
        self.0.lock().excluded.insert(member)
    }

    pub(crate) fn is_excluded(&self, member: MemberId) -> bool {
        self.0.lock().excluded.contains(&member)
    }

    /// Returns what `member` has acknowledged so far. Call it before sending a request.
    pub(super) fn so_far(&self, member: MemberId, vote: Vote) -> Acknowledged {
        let latest = self.0.lock().latest.get(&member).copied();
        let index = latest.filter(|latest| latest.vote == vote).and_then(|latest| latest.index);
        Acknowledged { member, vote, index }
    }

    /// Records an answer. Returns the index of a forgotten entry if the answer excludes the member.
    pub(super) fn record(
        &self,
        before: Acknowledged,
        answer: &StreamAppendResult<TypeConfig>,
    ) -> Option<u64> {
        let member = before.member;
        let mut state = self.0.lock();
        match answer {
            Ok(matched) => {
                let index = matched.map(|id| id.index);
                let latest = state.latest.entry(member).or_insert(before);
                if (before.vote, index) > (latest.vote, latest.index) {
                    *latest = Acknowledged { index, ..before };
                }
                None
            }
            Err(StreamAppendError::Conflict(missing)) if Some(missing.index) <= before.index => {
                state.latest.remove(&member);
                if state.is_indispensable(member) {
                    // Without a quorum the member could never be removed, so it catches up from
                    // this leader, which has every entry that was committed up to its term.
                    tracing::warn!(%member, "a needed voter has forgotten entries: resending");
                    return None;
                }
                state.excluded.insert(member).then_some(missing.index)
            }
            Err(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft_types::LogId;

    #[test]
    fn only_a_conflict_with_an_earlier_acknowledgement_is_proof() {
        let member = MemberId(2);
        let vote = Vote::new_committed(1, 1);
        let entry = |index| LogId::new(vote.leader_id, index);
        let conflict = |index| Err(StreamAppendError::Conflict(entry(index)));
        let known = Acknowledgements::default();
        let at_start = known.so_far(member, vote);
        known.record(at_start, &Ok(Some(entry(7))));
        known.record(at_start, &Ok(Some(entry(3))));
        assert_eq!(known.record(at_start, &conflict(5)), None, "a late answer");
        let next_term = known.so_far(member, Vote::new_committed(2, 1));
        assert_eq!(known.record(next_term, &conflict(5)), None, "another leadership");
        let later = known.so_far(member, vote);
        assert_eq!(known.record(later, &conflict(8)), None, "never acknowledged");
        assert!(!known.is_excluded(member));
        assert_eq!(known.record(later, &conflict(7)), Some(7));
        assert!(known.is_excluded(member));
    }

    #[test]
    fn exclusions_leave_a_quorum() {
        let vote = Vote::new_committed(1, 1);
        let entry = LogId::new(vote.leader_id, 7);
        for (voters, expected) in [(2, 0), (3, 1), (4, 1), (5, 2)] {
            let known = Acknowledgements::default();
            known.set_voters(&[(1..=voters).collect()]);
            for member in (2..=voters).map(MemberId) {
                known.record(known.so_far(member, vote), &Ok(Some(entry)));
                known.record(known.so_far(member, vote), &Err(StreamAppendError::Conflict(entry)));
            }
            assert_eq!(known.0.lock().excluded.len(), expected, "{voters} voters");
        }
    }
}
