//! Answers a leader's stream of entries or heartbeats.
//!
//! openraft answers a heartbeat without waiting for the disk, so a slow disk does not cost the leader
//! its lease. But a member whose disk hangs must not look healthy, so it withholds those answers.

use std::time::Duration;

use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use openraft::raft::{AppendEntriesRequest, AppendResult, StreamAppendResult};
use tokio::time::sleep;
use tonic::Status;

use super::service::stopped;
use crate::{log::Durable, raft_types::TypeConfig, state::Raft};

/// A member whose disk has completed nothing for this long counts as hanging.
const DISK_SILENCE_MAX: Duration = Duration::from_secs(2);
const DISK_CHECK_EVERY: Duration = Duration::from_millis(20);

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = Result<StreamAppendResult<TypeConfig>, Status>;

#[derive(Clone)]
pub(super) struct Appends {
    raft: Raft,
    durable: Durable,
}

impl Appends {
    pub(super) fn new(raft: Raft, durable: Durable) -> Appends {
        Appends { raft, durable }
    }

    /// Returns the answers in the order of the requests. A refusal is the last one.
    pub(super) fn answer(
        self,
        requests: BoxStream<'static, Request>,
    ) -> impl Stream<Item = Answer> {
        let parts = stream::unfold(Some((self, requests)), |state| async move {
            let (appends, mut requests) = state?;
            let request = requests.next().await?;
            if !request.entries.is_empty() {
                return Some((appends.replicate(request, requests).left_stream(), None));
            }
            let answer = appends.heartbeat(request).await;
            let next = matches!(answer, Ok(Ok(_))).then_some((appends, requests));
            Some((stream::iter([answer]).right_stream(), next))
        });
        parts.flatten()
    }

    /// Hands the rest of a stream to openraft's pipeline.
    fn replicate(
        self,
        first: Request,
        rest: BoxStream<'static, Request>,
    ) -> BoxStream<'static, Answer> {
        let answers = self.raft.stream_append(stream::iter([first]).chain(rest));
        answers.map(|answer| answer.map(without_hint).map_err(stopped)).boxed()
    }

    async fn heartbeat(&self, request: Request) -> Answer {
        let answer = self.raft.append_entries(request).await.map_err(stopped)?;
        while answer.is_ok() && self.durable.silence() >= DISK_SILENCE_MAX {
            sleep(DISK_CHECK_EVERY).await;
        }
        Ok(without_hint(answer))
    }
}

/// Converts an answer to the format that all releases read, which has no hint about a conflict.
fn without_hint(answer: AppendResult<TypeConfig>) -> StreamAppendResult<TypeConfig> {
    answer.map_err(Into::into)
}
