//! Answers a leader's stream of entries or heartbeats.
//!
//! openraft answers a heartbeat only after the entries that are being written have reached the disk,
//! and its leader waits for one interval. With a slow disk, every write would thus cost the leader its
//! lease and its reads. So a heartbeat that asks for nothing new is answered without the disk.

use std::{future::pending, sync::Arc, time::Duration};

use futures::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tonic::Status;

use super::service::stopped;
use crate::{
    raft_types::{LogId, TypeConfig, Vote},
    state::Raft,
};

/// How long openraft's own answer is awaited, which costs less.
const PATIENCE: Duration = Duration::from_millis(5);
/// A member whose disk has completed nothing for this long must not look healthy.
const DISK_SILENCE_MAX: Duration = Duration::from_secs(2);

type Request = AppendEntriesRequest<TypeConfig>;
type Answer = Result<StreamAppendResult<TypeConfig>, Status>;

/// What openraft has acknowledged since the process started, and what is therefore on the disk.
#[derive(Clone, Copy)]
struct Durable {
    vote: Vote,
    matching: Option<LogId>,
    at: Instant,
}

impl Durable {
    fn covers(&self, vote: Vote, previous: Option<LogId>) -> bool {
        self.vote == vote && previous <= self.matching && self.at.elapsed() < DISK_SILENCE_MAX
    }
}

#[derive(Clone)]
pub(super) struct Appends {
    raft: Raft,
    durable: Arc<Mutex<Option<Durable>>>,
}

impl Appends {
    pub(super) fn new(raft: Raft) -> Appends {
        Appends { raft, durable: Arc::default() }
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

    /// Hands the rest of a stream to openraft's pipeline. All requests of a stream have one vote.
    fn replicate(
        self,
        first: Request,
        rest: BoxStream<'static, Request>,
    ) -> BoxStream<'static, Answer> {
        let vote = first.vote;
        let answers = self.raft.stream_append(stream::iter([first]).chain(rest));
        answers.map(move |answer| Ok(self.record(vote, answer.map_err(stopped)?))).boxed()
    }

    async fn heartbeat(&self, request: Request) -> Answer {
        let vote = request.vote;
        let previous = request.prev_log_id;
        // openraft gets the heartbeat first, so it has renewed the leader's lease before it is asked.
        tokio::select! { biased;
            response = self.raft.append_entries(request) => {
                let answer = response.map_err(stopped)?.into_stream_result(previous, previous);
                Ok(self.record(vote, answer))
            }
            () = self.until_confirmed(vote, previous) => Ok(Ok(previous)),
        }
    }

    /// Returns only if an earlier answer covers the heartbeat, and no other vote was given since.
    async fn until_confirmed(&self, vote: Vote, previous: Option<LogId>) {
        sleep(PATIENCE).await;
        if self.durable.lock().is_some_and(|durable| durable.covers(vote, previous)) {
            let (sender, current_vote) = oneshot::channel();
            let asking = self.raft.external_request(|state| {
                let _ = sender.send(*state.vote_ref());
            });
            if asking.await.is_ok() && current_vote.await == Ok(vote) {
                return;
            }
        }
        pending().await
    }

    fn record(
        &self,
        vote: Vote,
        answer: StreamAppendResult<TypeConfig>,
    ) -> StreamAppendResult<TypeConfig> {
        let matching = answer?;
        let mut durable = self.durable.lock();
        let earlier = durable.filter(|earlier| earlier.vote == vote);
        let highest = earlier.map_or(matching, |earlier| earlier.matching.max(matching));
        *durable = Some(Durable { vote, matching: highest, at: Instant::now() });
        Ok(matching)
    }
}
