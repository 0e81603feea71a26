//! Remembers that a member's state was copied from a snapshot. Such a state repeats the faults of
//! its source, so its hash is no second opinion until all voters have once agreed with it.

use std::{collections::BTreeSet, io, time::Duration};

use futures::future::join_all;
use tokio::time::timeout;

use super::Inner;
use crate::{
    log::MetaKey,
    peer::{ExamineRequest, ExamineResponse},
    runtime::blocking,
    types::MemberId,
};

/// The last entry of the snapshot that the state comes from, until the copy is confirmed.
const COPIED_AT: MetaKey<Option<u64>> = MetaKey::new("own/copied-at");
/// How long the leader waits for a member.
const RESPONSE_MAX: Duration = Duration::from_secs(10);

impl Inner {
    pub(in crate::store) async fn record_copy(&self, index: u64) -> io::Result<()> {
        let log = self.log.clone();
        let written = blocking(move || log.write_meta_durably(COPIED_AT, &Some(index)));
        written.await.map_err(io::Error::other)?
    }

    /// Confirms a copy that ends before the entry `confirmed_before`, and returns whether this
    /// member's hash counts.
    pub(in crate::store) async fn is_independent(&self, confirmed_before: u64) -> bool {
        let log = self.log.clone();
        let checked = blocking(move || match log.read_meta(COPIED_AT)?.flatten() {
            Some(index) if index < confirmed_before => {
                log.write_meta_durably(COPIED_AT, &None).map(|()| true)
            }
            copied_at => Ok(copied_at.is_none()),
        });
        matches!(checked.await, Ok(Ok(true)))
    }

    /// Calls [`Inner::is_independent`] on all voters, and returns those that say yes.
    pub(super) async fn independent_voters(
        &self,
        voters: &BTreeSet<MemberId>,
        confirmed_before: u64,
    ) -> BTreeSet<MemberId> {
        let requests = voters.iter().map(|&member| async move {
            if member == self.identity.member {
                return self.is_independent(confirmed_before).await.then_some(member);
            }
            let request = ExamineRequest::Independence { confirmed_before };
            let response = timeout(RESPONSE_MAX, self.peers.examine(member, &request)).await;
            matches!(response, Ok(Ok(ExamineResponse::Independent(true)))).then_some(member)
        });
        join_all(requests).await.into_iter().flatten().collect()
    }
}
