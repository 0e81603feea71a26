//! Transfers leadership.

use std::collections::BTreeSet;

use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver};

use super::Inner;
use crate::{
    mutations::Mutation,
    peer::Attempt,
    raft_types::TypeConfig,
    store::HANDOVER_MAX,
    types::{Member, MemberId},
};

/// A member that has acknowledged nothing for this long does not count as live.
pub(super) const LIVE_WITHIN: std::time::Duration = std::time::Duration::from_secs(1);

/// The successor, or why there is none. Pure.
fn successor(raft: &RaftMetrics<TypeConfig>, to: Option<MemberId>) -> Result<u64, String> {
    let voters: BTreeSet<u64> = raft.membership_config.voter_ids().collect();
    let live = live_members(raft);
    let is_witness =
        |id: &u64| raft.membership_config.get_node(id).is_some_and(|node| node.is_witness());
    if let Some(to) = to {
        if is_witness(&to.0) && !Mutation::WitnessLeads.is_on() {
            return Err(format!("{to} is a witness and cannot lead"));
        }
        if !voters.contains(&to.0) {
            return Err(format!("{to} is not a voter and cannot lead"));
        }
        if !live.contains(&to.0) {
            return Err(format!("{to} does not respond and cannot lead"));
        }
        return Ok(to.0);
    }
    let progress = raft.replication.iter().flatten();
    progress
        .filter(|(id, _)| **id != raft.id && voters.contains(id) && live.contains(id))
        .filter(|(id, _)| !is_witness(id))
        .max_by_key(|(_, matched)| matched.as_ref().map(|log_id| log_id.index))
        .map(|(id, _)| *id)
        .ok_or_else(|| "there is no other live voter that can lead".to_owned())
}

impl Inner {
    /// Transfers leadership to a voter, or to the one with the most complete log.
    pub(in crate::store) async fn transfer(&self, to: Option<MemberId>) -> Attempt<()> {
        let own = self.identity.member;
        // A new leader has not heard from the others yet.
        let known = |raft: &RaftMetrics<TypeConfig>| {
            raft.state != ServerState::Leader || successor(raft, to).is_ok()
        };
        let _ = self.raft.wait(Some(LIVE_WITHIN)).metrics(known, "a live voter").await;
        let successor = {
            let raft = self.raft.metrics();
            let raft = raft.borrow_watched();
            if raft.state != ServerState::Leader {
                return Attempt::Retry(format!("{own} is not the leader any more"));
            }
            successor(&raft, to)
        };
        let successor = match successor {
            Ok(successor) if successor == own.0 => return Attempt::Done(()),
            Ok(successor) => successor,
            Err(reason) => return Attempt::Refused(reason),
        };
        let mut leadership = self.leadership.subscribe();
        self.handover.begin(tokio::time::Instant::now() + HANDOVER_MAX);
        if self.raft.trigger().transfer_leader(successor).await.is_err() {
            return Attempt::Stopped;
        }
        let moved = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != own));
        match tokio::time::timeout(HANDOVER_MAX, moved).await {
            Ok(Ok(now)) if to.is_none() || now.leader == to => Attempt::Done(()),
            Ok(Ok(_)) => {
                Attempt::Retry(format!("another member than {} was elected", MemberId(successor)))
            }
            Ok(Err(_)) => Attempt::Stopped,
            Err(_) => Attempt::Retry(format!("{} has not taken over", MemberId(successor))),
        }
    }

    /// Transfers leadership before this member stops.
    pub(in crate::store) async fn hand_over(&self) {
        let own = self.identity.member;
        let leads = self.leadership.borrow().leader == Some(own);
        let can_lead = |member: &Member| member.voter && member.id != own && !member.is_witness();
        if leads && self.members().iter().any(can_lead) {
            match self.transfer(None).await {
                Attempt::Done(()) => tracing::info!("handed leadership over"),
                outcome => tracing::info!(?outcome, "could not hand leadership over"),
            }
        }
    }
}

/// Members that have acknowledged something recently, including the leader itself.
pub(super) fn live_members(raft: &RaftMetrics<TypeConfig>) -> BTreeSet<u64> {
    let acknowledged = raft
        .heartbeat
        .iter()
        .flatten()
        .filter(|(_, at)| at.as_ref().is_some_and(|at| at.elapsed() < LIVE_WITHIN));
    acknowledged.map(|(id, _)| *id).chain([raft.id]).collect()
}
