//! The membership API for operators.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{sleep, timeout};

use super::{HANDOVER_MAX, Inner, Store};
use crate::{
    error::Error,
    peer::{HelloError, HelloResponse, MemberProgress, MembershipRequest},
    types::{Member, MemberId, Revision},
};

/// How long a member that is behind may stand still before it counts as stalled.
const STALLED_AFTER: Duration = Duration::from_secs(3);
/// How often such a member is asked meanwhile.
const ASK_EVERY: Duration = Duration::from_millis(50);

/// A member and its own report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub member: Member,
    /// Whether the queried member considers it the leader.
    pub leads: bool,
    /// Whether it responds, but is behind and does not catch up.
    pub is_stalled: bool,
    /// Its report, or why there is none.
    pub report: Result<MemberReport, String>,
}

/// What a member reports about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    pub release: String,
    /// The newest cluster version that the member supports.
    pub version: u32,
    pub term: u64,
    /// The index of the last entry on its disk.
    pub last_index: u64,
    /// The index of the last entry that it has applied.
    pub applied_index: u64,
    /// Entries that the most advanced member has and this one has not applied.
    pub lag: u64,
    /// The revision that it has applied.
    pub revision: Revision,
    /// Bytes of its tables.
    pub disk_bytes: u64,
    /// The leader that it follows.
    pub leader: Option<MemberId>,
}

impl Store {
    /// All members, as far as this one knows.
    pub fn members(&self) -> Vec<Member> {
        self.0.members()
    }

    /// The index of the last membership entry in this member's log, and the ids of its voters: one
    /// set, or two while the voters change.
    pub fn voter_sets(&self) -> (u64, Vec<BTreeSet<u64>>) {
        let known = self.0.membership_known();
        let index = known.log_id().as_ref().map_or(0, |id| id.index);
        (index, known.membership().get_joint_config().clone())
    }

    /// The newest version that all members support: it limits what may be written to the store.
    pub fn cluster_version(&self) -> u32 {
        self.0.state.applied().cluster_version
    }

    /// Waits until the cluster version is at least `version`.
    pub async fn wait_cluster_version(&self, version: u32) {
        let mut applied = self.0.state.watch_applied();
        // It fails only when the store has ended.
        let _ = applied.wait_for(|applied| applied.cluster_version >= version).await;
    }

    /// Why this member was removed, if it was.
    pub fn removal_reason(&self) -> Option<String> {
        self.0.identity.removal_reason()
    }

    /// Queries the status of all members.
    pub async fn member_statuses(&self) -> Vec<MemberStatus> {
        let members = self.members();
        let leader = self.leadership().borrow().leader;
        let greetings =
            join_all(members.iter().map(|member| self.0.request_member_state(member.id)));
        let greetings = greetings.await;
        let last = greetings.iter().flatten().map(|greeting| greeting.progress.last_index).max();
        let front = Front::new(
            greetings.iter().flatten().map(|greeting| (greeting.member, &greeting.progress)),
        );
        let statuses = members.into_iter().zip(greetings).map(|(member, greeting)| async move {
            let is_stalled = match &greeting {
                Ok(greeting) => self.0.is_stalled(member.id, &greeting.progress, front).await,
                Err(_) => false,
            };
            MemberStatus {
                is_stalled,
                leads: leader == Some(member.id),
                report: greeting
                    .map(|greeting| report(greeting, last.unwrap_or(0)))
                    .map_err(|error| error.to_string()),
                member,
            }
        });
        join_all(statuses).await
    }

    /// The member at a peer address, which must have no cluster or be of this one.
    pub async fn member_at(&self, peer_address: &str) -> Result<Member, Error> {
        let at = |reason: String| Error::Declined { reason: format!("{peer_address}: {reason}") };
        let greeting =
            self.0.peers.hello_at(peer_address).await.map_err(|error| at(error.to_string()))?;
        if greeting.cluster.is_some() && greeting.cluster != self.0.identity.cluster() {
            return Err(at("the member there belongs to another cluster".to_owned()));
        }
        let member = greeting.node.to_member(greeting.member, false);
        Ok(Member { peer_address: peer_address.to_owned(), ..member })
    }

    /// Adds a member as learner, or updates the addresses of one. It is promoted to a voter once it
    /// has caught up and the number of voters stays odd: a second server stays a learner until
    /// there is a third.
    pub async fn add_member(&self, member: Member) -> Result<(), Error> {
        self.0.request_membership_change(MembershipRequest::Add(member)).await
    }

    /// Promotes a learner to a voter even if that makes the number of voters even. Refused until it
    /// has caught up.
    pub async fn promote_member(&self, member: MemberId) -> Result<(), Error> {
        self.0.request_membership_change(MembershipRequest::Promote(member)).await
    }

    /// Removes a member; refused if the remaining voters have no live majority.
    pub async fn remove_member(&self, member: MemberId) -> Result<(), Error> {
        self.0.request_membership_change(MembershipRequest::Remove(member)).await
    }

    /// Replaces a lost voter by a learner that has caught up, in one step.
    pub async fn replace_member(&self, lost: MemberId, with: MemberId) -> Result<(), Error> {
        self.0.request_membership_change(MembershipRequest::Replace { lost, with }).await
    }

    /// Transfers leadership to another voter.
    pub async fn transfer_leadership(&self) -> Result<(), Error> {
        self.move_leadership(None).await
    }

    /// Transfers leadership to a voter: to the given one, or to the one with the most complete log.
    pub async fn move_leadership(&self, to: Option<MemberId>) -> Result<(), Error> {
        let mut leadership = self.leadership();
        let known = leadership.wait_for(|now| now.leader.is_some());
        let known = timeout(HANDOVER_MAX, known).await.map_err(|_| Error::Timeout {
            waited: HANDOVER_MAX,
            last: "no leader is known".to_owned(),
        })?;
        let from = known.map_err(|_| Error::ShutDown)?.leader.unwrap_or_default();
        let request = MembershipRequest::TransferLeadership { from, to };
        self.0.request_membership_change(request).await?;
        let Some(to) = to else { return Ok(()) };
        // A leader of release 0.3.0 reports success whoever leads afterwards.
        let moved = leadership.wait_for(|now| now.leader == Some(to));
        let moved = timeout(HANDOVER_MAX, moved).await.map_err(|_| Error::Timeout {
            waited: HANDOVER_MAX,
            last: format!("{to} has not become the leader; try again"),
        })?;
        moved.map(drop).map_err(|_| Error::ShutDown)
    }
}

fn report(greeting: HelloResponse, last: u64) -> MemberReport {
    let HelloResponse { node, progress: report, .. } = greeting;
    let applied_index = report.next_index.saturating_sub(1);
    MemberReport {
        release: report.release,
        version: node.version,
        term: report.term,
        last_index: report.last_index,
        applied_index,
        lag: last.saturating_sub(applied_index),
        revision: report.revision,
        disk_bytes: report.disk_bytes,
        leader: report.leader,
    }
}

/// How far the most advanced members have come.
#[derive(Clone, Copy, Default)]
struct Front {
    /// The first entry that no member has applied.
    next_index: u64,
    /// The term and the last entry of the newest leader. Other members may have longer logs, whose
    /// entries nobody has to take.
    leader_log: (u64, u64),
}

impl Front {
    fn new<'a>(reports: impl Iterator<Item = (MemberId, &'a MemberProgress)>) -> Front {
        let mut front = Front::default();
        for (member, progress) in reports {
            front.next_index = front.next_index.max(progress.next_index);
            if progress.leader == Some(member) {
                front.leader_log = front.leader_log.max((progress.term, progress.last_index));
            }
        }
        front
    }

    /// Whether a member was behind at its report `before`, and has come no closer by `now`.
    fn stays_ahead(self, before: &MemberProgress, now: &MemberProgress) -> bool {
        let (term, last_index) = self.leader_log;
        let is_behind = now.next_index < self.next_index;
        // If the quorum needs this member, nobody applies anything, and only the logs differ.
        let appends_nothing =
            now.term <= term && now.last_index < last_index && now.last_index == before.last_index;
        now.next_index <= before.next_index && (is_behind || appends_nothing)
    }
}

impl Inner {
    /// Whether the member is behind, and comes no closer within [`STALLED_AFTER`].
    async fn is_stalled(&self, member: MemberId, before: &MemberProgress, front: Front) -> bool {
        if !front.stays_ahead(before, before) {
            return false;
        }
        let has_moved = |greeting: HelloResponse| !front.stays_ahead(before, &greeting.progress);
        let moved = async {
            while !self.request_member_state(member).await.is_ok_and(has_moved) {
                sleep(ASK_EVERY).await;
            }
        };
        timeout(STALLED_AFTER, moved).await.is_err()
    }

    async fn request_member_state(&self, member: MemberId) -> Result<HelloResponse, HelloError> {
        if member == self.identity.member {
            return Ok(self.greeting());
        }
        self.peers.hello(member).await
    }

    /// This member's response to `Hello`.
    pub(crate) fn greeting(&self) -> HelloResponse {
        let applied = self.state.applied();
        let (term, last_index) = {
            let raft = self.raft.metrics();
            let raft = raft.borrow_watched();
            (raft.current_term, raft.last_log_index.unwrap_or(0))
        };
        HelloResponse {
            member: self.identity.member,
            cluster: self.identity.cluster(),
            node: self.peers.own().clone(),
            progress: MemberProgress {
                release: env!("CARGO_PKG_VERSION").to_owned(),
                term,
                // Raft also counts entries that a hanging disk has not written.
                last_index: last_index.min(self.log.durable().last_index()),
                next_index: applied.next_index,
                revision: applied.revision,
                disk_bytes: self.state.db().disk_bytes(),
                leader: self.leadership.borrow().leader,
            },
            addresses: self.peers.addresses(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress([term, last_index, next_index]: [u64; 3]) -> MemberProgress {
        MemberProgress {
            release: String::new(),
            term,
            last_index,
            next_index,
            revision: Revision(1),
            disk_bytes: 0,
            leader: Some(MemberId(1)),
        }
    }

    #[test]
    fn member_is_stalled_also_if_nothing_commits_without_it() {
        let leader = progress([2, 9, 6]);
        let deposed = progress([2, 20, 6]);
        let front = Front::new([(MemberId(1), &leader), (MemberId(2), &deposed)].into_iter());
        for (case, before, now, expected) in [
            ("has all entries", [2, 9, 6], [2, 9, 6], false),
            ("appends nothing", [2, 5, 6], [2, 5, 6], true),
            ("appends", [2, 5, 6], [2, 6, 6], false),
            ("is in a later term", [3, 5, 6], [3, 5, 6], false),
            ("applies nothing", [2, 5, 3], [2, 9, 3], true),
            ("applies", [2, 5, 3], [2, 5, 4], false),
        ] {
            assert_eq!(front.stays_ahead(&progress(before), &progress(now)), expected, "{case}");
        }
    }
}
