//! Asking the other voters for their health.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use tokio::time::timeout;

use super::{Inner, decisions::VoterHealth};
use crate::{
    peer::{ExamineRequest, ExamineResponse, LeaderStatus},
    types::MemberId,
};

/// How long the leader waits for a voter.
const RESPONSE_MAX: Duration = Duration::from_millis(500);

impl Inner {
    pub(super) async fn query_voters(&self, voters: &mut BTreeMap<MemberId, VoterHealth>) {
        let others = self.other_voters();
        voters.retain(|member, _| others.contains(member));
        let accepts_puts = !self.health.refuses_puts();
        let timeout_factor = self.stall_detector.timeout_factor();
        let status = LeaderStatus { accepts_puts, timeout_factor };
        let requests = others.into_iter().map(|member| async move {
            let request = ExamineRequest::Health(status);
            let response = timeout(RESPONSE_MAX, self.peers.examine(member, &request)).await;
            (member, response)
        });
        for (member, response) in join_all(requests).await {
            let voter = voters.entry(member).or_default();
            voter.responds = false;
            if let Ok(Ok(ExamineResponse::Health(health))) = response {
                *voter = VoterHealth { health, responds: true };
            }
        }
    }

    fn other_voters(&self) -> Vec<MemberId> {
        let own = self.identity.member;
        let members = self.members().into_iter();
        members.filter(|member| member.voter && member.id != own).map(|member| member.id).collect()
    }
}
