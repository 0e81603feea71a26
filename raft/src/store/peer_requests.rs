//! The requests of other members that the store answers.

use bytes::Bytes;
use futures::{future::BoxFuture, stream::BoxStream};

use super::Inner;
use crate::{
    command::{Proposal, Reply},
    peer::{
        Attempt, ExamineRequest, ExamineResponse, HelloResponse, LeaseQuery, MembershipRequest,
        PeerHandler,
    },
    types::{LeaseStatus, MemberId},
};

impl PeerHandler for Inner {
    fn is_member(&self, member: MemberId) -> bool {
        Inner::is_member(self, member)
    }

    fn may_append(&self) -> bool {
        self.health.may_append()
    }

    fn hello(&self) -> HelloResponse {
        Inner::greeting(self)
    }

    fn propose(
        &self,
        proposals: Vec<Proposal>,
    ) -> BoxFuture<'_, Option<BoxStream<'static, Attempt<Reply>>>> {
        Box::pin(self.propose_batch_locally(proposals))
    }

    fn read_index(&self) -> BoxFuture<'_, Attempt<u64>> {
        Box::pin(self.read_index_locally())
    }

    fn administer(&self, change: MembershipRequest) -> BoxFuture<'_, Attempt<()>> {
        Box::pin(async move { self.change_membership_locally(&change).await })
    }

    fn lease(&self, query: LeaseQuery) -> BoxFuture<'_, Attempt<Option<LeaseStatus>>> {
        Box::pin(self.query_lease_locally(query))
    }

    fn ask(
        &self,
        from: MemberId,
        topic: &str,
        question: Bytes,
    ) -> Option<BoxFuture<'static, Bytes>> {
        self.topics.answer(from, topic, question)
    }

    fn record_copy(&self, index: u64) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(Inner::record_copy(self, index))
    }

    fn examine(&self, request: ExamineRequest) -> BoxFuture<'_, ExamineResponse> {
        Box::pin(async move {
            match request {
                ExamineRequest::Health(leader) => {
                    self.health.hear_leader(leader);
                    ExamineResponse::Health(self.health.own())
                }
                ExamineRequest::Hash { at } => match self.hash_at(at).await {
                    Ok((compact_revision, hash)) => {
                        ExamineResponse::Hash { compact_revision, hash }
                    }
                    Err(error) => {
                        ExamineResponse::HashFailed(kontiki_base::errors::error_chain(&error))
                    }
                },
                ExamineRequest::Independence { confirmed_before } => {
                    ExamineResponse::Independent(self.is_independent(confirmed_before).await)
                }
                ExamineRequest::Forgotten { finding } => {
                    self.handle_forgotten(finding).await;
                    ExamineResponse::Acknowledged
                }
                ExamineRequest::HashMismatch { finding, is_minority } => {
                    self.handle_hash_mismatch(&finding, is_minority).await;
                    ExamineResponse::Acknowledged
                }
            }
        })
    }
}
