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
    /// The voters without which there is no quorum.
    indispensable: BTreeSet<u64>,
}

impl Acknowledgements {
    pub(crate) fn set_voters(&self, sets: &[BTreeSet<u64>]) {
        let small_sets = sets.iter().filter(|voters| voters.len() <= 2);
        self.0.lock().indispensable = small_sets.flatten().copied().collect();
    }

    pub(crate) fn exclude(&self, member: MemberId) {
        self.0.lock().excluded.insert(member);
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
                if state.indispensable.contains(&member.0) {
                    // One of two voters cannot be removed. It may safely catch up, because every
                    // commit and election has also needed this leader, which remembers them.
                    tracing::warn!(%member, "one of two voters has forgotten entries: resending");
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
}
