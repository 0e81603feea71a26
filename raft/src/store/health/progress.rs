//! Counts the members that lack entries of the leader and receive none.

use std::collections::BTreeMap;

use openraft::async_runtime::watch::WatchReceiver;

use super::Inner;

/// The members that lack entries, each with the index of the last entry that it has.
pub(super) type MembersBehind = BTreeMap<u64, Option<u64>>;

impl Inner {
    /// Updates `behind`, and returns how many of its members have not moved. Only a leader knows.
    pub(super) fn count_stalled(&self, behind: &mut MembersBehind) -> i64 {
        let before = std::mem::take(behind);
        let raft = self.raft.metrics();
        let raft = raft.borrow_watched();
        let mut stalled = 0;
        for (member, matched) in raft.replication.iter().flatten() {
            let index = matched.map(|id| id.index);
            // Uncommitted entries count too: nothing commits if the quorum needs this member.
            if index < raft.last_log_index {
                stalled += i64::from(before.get(member) == Some(&index));
                behind.insert(*member, index);
            }
        }
        stalled
    }
}
