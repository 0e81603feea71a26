//! Membership changes that were requested, on the leader.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver, errors::RaftError,
};

use super::{
    Change, Inner, has_caught_up, observe,
    transfer::{LIVE_WITHIN, live_members},
};
use crate::{
    error::Error,
    failpoints::{Step, pass},
    peer::{Attempt, MembershipRequest},
    raft_types::{MemberNode, StoredMembership, TypeConfig, members_of},
    types::{Member, MemberId},
};

/// How long a change is retried.
const CHANGE_MAX: Duration = Duration::from_secs(10);
/// How long a change waits for the previous one to be committed.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);

impl Inner {
    /// The members, from the replicated membership.
    pub(crate) fn members(&self) -> Vec<Member> {
        members_of(self.membership_known().membership())
    }

    /// Whether the replicated membership has this member.
    pub(crate) fn is_member(&self, member: MemberId) -> bool {
        self.membership_known().get_node(&member.0).is_some()
    }

    pub(in crate::store) fn membership_known(&self) -> std::sync::Arc<StoredMembership> {
        self.raft.metrics().borrow_watched().membership_config.clone()
    }

    /// Requests a membership change from the leader.
    pub(in crate::store) async fn request_membership_change(
        &self,
        what: MembershipRequest,
    ) -> Result<(), Error> {
        let what = &what;
        self.call_leader(CHANGE_MAX, |leader| async move {
            if leader == self.identity.member {
                self.change_membership_locally(what).await
            } else {
                self.peers.change_membership(leader, what).await
            }
        })
        .await
    }

    /// Changes the membership on this member, which should be the leader.
    pub(crate) async fn change_membership_locally(&self, what: &MembershipRequest) -> Attempt<()> {
        match what {
            MembershipRequest::Add(member) => self.add(member).await,
            MembershipRequest::Remove(member) => self.remove(*member).await,
            MembershipRequest::Promote(member) => self.promote(*member).await,
            MembershipRequest::Replace { lost, with } => self.replace(*lost, *with).await,
            // If the request is repeated after the transfer, the successor must not transfer it
            // again. With a named successor that cannot happen, and `from` may just be outdated.
            MembershipRequest::TransferLeadership { from, to: None }
                if *from != self.identity.member =>
            {
                Attempt::Done(())
            }
            MembershipRequest::TransferLeadership { to, .. } => self.transfer(*to).await,
        }
    }

    async fn add(&self, member: &Member) -> Attempt<()> {
        if self.state.is_removed(member.id) {
            return Attempt::Refused(format!(
                "member {} was removed, and an id never comes back: start it with an empty folder",
                member.id
            ));
        }
        // Allowing only one witness ensures that every majority has a member that can lead.
        let is_other_witness = |other: &Member| other.is_witness() && other.id != member.id;
        if member.is_witness()
            && let Some(other) = self.members().into_iter().find(is_other_witness)
        {
            return Attempt::Refused(format!(
                "a cluster has one witness at most, and {} is one: remove that member first",
                other.name
            ));
        }
        // A wrong address or a directory of another cluster has to be found before the change.
        let version = if member.id == self.identity.member {
            self.identity.versions.cluster
        } else {
            self.peers.set_announced_address(member.id, &member.peer_address);
            match self.peers.hello(member.id).await {
                Ok(greeting) => greeting.node.version,
                Err(reason) => {
                    let at = &member.peer_address;
                    return Attempt::Refused(format!("member {} at {at}: {reason}", member.id));
                }
            }
        };
        // A member that is known already may announce a new address.
        let present = self.state.applied().cluster_version;
        let is_new = self.membership_known().get_node(&member.id.0).is_none();
        if is_new && member.id != self.identity.member && version < present {
            return Attempt::Refused(format!(
                "member {} understands data up to level {version}, and the cluster is at level \
                 {present}: install the release of the other members on it",
                member.id
            ));
        }
        let node = MemberNode::from_member(member, self.version_limit.cap(version));
        let nodes = BTreeMap::from([(member.id.0, node.clone())]);
        let Member { id, name, peer_address, .. } = member;
        let change = match self.membership_known().get_node(&id.0) {
            Some(known) if *known == node => return Attempt::Done(()),
            Some(_) => {
                tracing::info!(member = %id, name, peer_address, "updating a member");
                ChangeMembers::SetNodes(nodes)
            }
            None => {
                tracing::info!(member = %id, name, peer_address, "adding a member as learner");
                ChangeMembers::AddNodes(nodes)
            }
        };
        self.change(change, true).await
    }

    /// Changes the membership once the previous change is committed.
    pub(super) async fn change(
        &self,
        change: Change,
        keep_removed_as_learners: bool,
    ) -> Attempt<()> {
        let lock = self.membership.lock().await;
        self.change_with_lock(&lock, change, keep_removed_as_learners).await
    }

    /// Like [`Inner::change`], for a caller that holds the lock.
    pub(super) async fn change_with_lock(
        &self,
        _lock: &tokio::sync::MutexGuard<'_, ()>,
        change: Change,
        keep_removed_as_learners: bool,
    ) -> Attempt<()> {
        let settled = |raft: &RaftMetrics<TypeConfig>| {
            // openraft refuses a change, and logs an error, before the leader's first commit.
            let committed_term = raft.cluster_committed.map(|id| id.committed_leader_id().term);
            let is_last_change_committed =
                raft.membership_config.log_id() == raft.committed_membership_config.log_id();
            raft.state != ServerState::Leader
                || (is_last_change_committed && committed_term == Some(raft.current_term))
        };
        let waited = self.raft.wait(Some(SETTLED_WITHIN)).metrics(settled, "membership").await;
        let now = match waited {
            Ok(raft) => observe(&raft),
            Err(error) => {
                return Attempt::Retry(format!("the last change is not committed: {error}"));
            }
        };
        // The previous change may have removed this member, or made the new change unnecessary.
        if !now.leads || !now.voters.contains(&self.identity.member.0) {
            return Attempt::Retry("this member is not the leader any more".to_owned());
        }
        if !now.joint && change == ChangeMembers::AddVoterIds(BTreeSet::new()) {
            return Attempt::Done(());
        }
        if let Err(error) = pass(Step::MembershipChange) {
            return Attempt::Retry(error.to_string());
        }
        let changed = self.raft.change_membership(change, keep_removed_as_learners).await;
        if let Err(error) = pass(Step::MembershipChanged) {
            return Attempt::Retry(error.to_string());
        }
        match changed {
            Ok(_) => Attempt::Done(()),
            Err(RaftError::APIError(error)) => Attempt::Retry(error.to_string()),
            Err(RaftError::Fatal(_)) => Attempt::Stopped,
        }
    }

    async fn promote(&self, member: MemberId) -> Attempt<()> {
        let observed = observe(&self.raft.metrics().borrow_watched());
        if observed.voters.contains(&member.0) {
            return Attempt::Done(());
        }
        match observed.learners.get(&member.0) {
            None => Attempt::Refused(format!("{member} is not a member of this cluster")),
            Some(matched) if !has_caught_up(*matched, observed.last_index) => {
                Attempt::Refused(not_caught_up(member))
            }
            Some(_) => {
                tracing::info!(%member, "promoting a learner");
                let change = ChangeMembers::AddVoterIds(BTreeSet::from([member.0]));
                self.change(change, true).await
            }
        }
    }

    async fn remove(&self, member: MemberId) -> Attempt<()> {
        let known = self.membership_known();
        if known.get_node(&member.0).is_none() {
            return Attempt::Done(());
        }
        let voters: BTreeSet<u64> = known.voter_ids().collect();
        let gone = BTreeSet::from([member.0]);
        if !voters.contains(&member.0) {
            let change = ChangeMembers::RemoveNodes(gone);
            return self.change(change, false).await;
        }
        if let Err(attempt) = self.check_remaining_voters(member, &(&voters - &gone)).await {
            return attempt;
        }
        tracing::info!(%member, "removing a voter");
        let change = ChangeMembers::RemoveVoters(gone);
        self.change(change, false).await
    }

    async fn replace(&self, lost: MemberId, with: MemberId) -> Attempt<()> {
        let observed = observe(&self.raft.metrics().borrow_watched());
        if !self.is_member(lost) {
            return Attempt::Done(());
        }
        if !observed.voters.contains(&lost.0) {
            return Attempt::Refused(format!("{lost} is not a voter: remove it instead"));
        }
        match observed.learners.get(&with.0) {
            None => return Attempt::Refused(format!("{with} is not a learner of this cluster")),
            Some(matched) if !has_caught_up(*matched, observed.last_index) => {
                return Attempt::Refused(not_caught_up(with));
            }
            Some(_) => {}
        }
        let (goes, comes) = (BTreeSet::from([lost.0]), BTreeSet::from([with.0]));
        let after = &(&observed.voters - &goes) | &comes;
        if let Err(attempt) = self.check_remaining_voters(lost, &after).await {
            return attempt;
        }
        tracing::info!(%lost, %with, "replacing a voter");
        let steps = vec![ChangeMembers::AddVoterIds(comes), ChangeMembers::RemoveVoters(goes)];
        self.change(ChangeMembers::Batch(steps), false).await
    }

    /// Checks that `voters` have a live majority without a member. A leader that is to be removed
    /// hands over first.
    async fn check_remaining_voters(
        &self,
        without: MemberId,
        voters: &BTreeSet<u64>,
    ) -> Result<(), Attempt<()>> {
        if voters.is_empty() {
            let reason = format!("{without} is the only voter: there would be no cluster");
            return Err(Attempt::Refused(reason));
        }
        let known = self.membership_known();
        if voters.iter().all(|id| known.get_node(id).is_some_and(MemberNode::is_witness)) {
            let reason = format!("without {without} only a witness would vote, which cannot lead");
            return Err(Attempt::Refused(reason));
        }
        // A member that answers heartbeats but does not catch up cannot commit anything.
        let committed = self.raft.metrics().borrow_watched().last_applied;
        let living = |raft: &RaftMetrics<TypeConfig>| {
            let matched = |id: u64| *raft.replication.as_ref()?.get(&id)?;
            let is_current = |id: &&u64| **id == raft.id || matched(**id) >= committed;
            voters.intersection(&live_members(raft)).filter(is_current).count()
        };
        let majority = |raft: &RaftMetrics<TypeConfig>| living(raft) * 2 > voters.len();
        // A new leader has not heard from the others yet.
        if self.raft.wait(Some(LIVE_WITHIN)).metrics(majority, "live voters").await.is_err() {
            let living = living(&self.raft.metrics().borrow_watched());
            return Err(Attempt::Refused(format!(
                "without {without}, {living} of {} voters would be live, which is no majority",
                voters.len()
            )));
        }
        if without != self.identity.member {
            return Ok(());
        }
        Err(match self.transfer(None).await {
            Attempt::Done(()) => Attempt::Retry(format!("{without} hands leadership over first")),
            other => other,
        })
    }
}

fn not_caught_up(member: MemberId) -> String {
    format!("{member} has not caught up with the log yet")
}
