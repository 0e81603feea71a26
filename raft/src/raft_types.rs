//! The types that openraft is configured with.

use serde::{Deserialize, Serialize};

use crate::{
    command::{Proposal, Reply},
    runtime::RaftRuntime,
    types::{Member, MemberId, WITNESS_PREFIX},
};

/// What the replicated membership has of a member besides its id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberNode {
    pub(crate) name: String,
    /// Where peers reach it.
    pub(crate) peer_address: String,
    /// Where its API server listens.
    pub(crate) api_address: String,
    /// Where it serves etcd's API.
    pub(crate) client_address: String,
    /// The newest cluster version that the member supports; 0 if unknown.
    pub(crate) version: u32,
}

openraft::declare_raft_types!(
    /// The configuration of openraft.
    pub(crate) TypeConfig: D = Proposal, R = Reply, Node = MemberNode, AsyncRuntime = RaftRuntime,
);

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, MemberNode>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// The leadership under which an entry was appended.
pub(crate) fn fence_of(log_id: &LogId) -> kontiki_base::Fence {
    let leader = log_id.committed_leader_id();
    kontiki_base::Fence { term: leader.term, member: leader.node_id }
}

impl MemberNode {
    /// The replicated part of a member besides its id.
    pub(crate) fn from_member(member: &Member, version: u32) -> MemberNode {
        MemberNode {
            version,
            name: member.name.clone(),
            peer_address: member.peer_address.clone(),
            api_address: member.api_address.clone(),
            client_address: member.client_address.clone(),
        }
    }

    /// See [`Member::is_witness`].
    pub(crate) fn is_witness(&self) -> bool {
        self.client_address.starts_with(WITNESS_PREFIX)
    }

    /// Converts to the public type.
    pub(crate) fn to_member(&self, id: MemberId, voter: bool) -> Member {
        Member {
            id,
            name: self.name.clone(),
            peer_address: self.peer_address.clone(),
            api_address: self.api_address.clone(),
            client_address: self.client_address.clone(),
            voter,
        }
    }
}

/// Lists the members. While the voters change, only those of both the old and the new set are listed
/// as voters, because the cluster cannot rely on the others.
pub(crate) fn members_of(membership: &Membership) -> Vec<Member> {
    let is_voter = |id| membership.get_joint_config().iter().all(|voters| voters.contains(id));
    let nodes = membership.nodes();
    nodes.map(|(id, node)| node.to_member(MemberId(*id), is_voter(id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learner_is_no_voter_until_its_promotion_is_complete() {
        let joint = Membership::new_with_defaults(vec![[1].into(), [1, 2, 3].into()], []);
        let votes: Vec<bool> = members_of(&joint).iter().map(|member| member.voter).collect();
        assert_eq!(votes, [true, false, false]);
    }
}
