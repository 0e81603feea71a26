//! Sends proposals and other requests to the leader, whichever member that is.

use std::{
    future::Future,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use futures::{StreamExt, stream::BoxStream};
use kontiki_base::backoff::Backoff;
use openraft::errors::ClientWriteError;
use tokio::time::{Instant, timeout};

use super::{Inner, batching::PendingProposal, reserve};
use crate::{
    codec,
    command::{Command, Envelope, Proposal, Reply},
    error::{CommandError, Error},
    metrics,
    peer::Attempt,
    raft_types::TypeConfig,
    reply::await_reply,
    types::{Leadership, MemberId},
};

/// How long a proposal is retried. etcd gives up after its request timeout and two elections.
/// Elections are short here, and callers can use a shorter timeout.
const PROPOSAL_MAX: Duration = Duration::from_secs(10);

impl Inner {
    /// Proposes until there is a reply. The proposal's identity makes retries safe.
    pub(crate) async fn propose(&self, command: Command) -> Result<Reply, Error> {
        self.may_serve()?;
        let start = Instant::now();
        let ticket = self.sequencer.begin(codec::size(&command)).await?;
        let proposal = Proposal::new(&Envelope { identity: ticket.identity(), command });
        let proposal = &proposal;
        let attempts = AtomicU32::new(0);
        let attempts = &attempts;
        let pending = self.call_leader(PROPOSAL_MAX, |leader| async move {
            attempts.fetch_add(1, Ordering::Relaxed);
            if leader == self.identity.member {
                self.propose_locally(proposal.clone()).await
            } else {
                self.peers.propose(leader, proposal).await
            }
        });
        match pending.await {
            // An earlier attempt may have been applied, so the result is unknown.
            Ok(Reply::Refused(CommandError::NoSpace)) if attempts.load(Ordering::Relaxed) > 1 => {
                let last = CommandError::NoSpace.to_string();
                Err(Error::Timeout { waited: start.elapsed(), last })
            }
            Ok(Reply::Refused(refusal)) => Err(refusal.into()),
            Ok(reply) => Ok(reply),
            Err(error) => {
                metrics::store().proposals_failed.inc();
                Err(error)
            }
        }
    }

    /// Calls the current leader until it responds or time is up.
    pub(super) async fn call_leader<T, F>(
        &self,
        most: Duration,
        ask: impl Fn(MemberId) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Attempt<T>>,
    {
        let deadline = Instant::now() + most;
        let mut backoff = Backoff::new(Duration::from_millis(2), Duration::from_millis(20));
        let mut leadership = self.leadership.subscribe();
        let mut last = "no leader is known".to_owned();
        loop {
            if let Some(reason) = self.identity.removal_reason() {
                return Err(Error::Removed { reason });
            }
            let leader = leadership.borrow_and_update().leader;
            if let Some(leader) = leader {
                // A replaced leader may never respond: call its successor instead.
                let moved = leadership.wait_for(|now| has_moved(now, leader));
                tokio::select! { biased;
                    attempt = timeout(deadline - Instant::now(), ask(leader)) => match attempt {
                        Ok(Attempt::Done(answer)) => return Ok(answer),
                        Ok(Attempt::Retry(reason)) => last = reason,
                        Ok(Attempt::Refused(reason)) => return Err(Error::Declined { reason }),
                        Ok(Attempt::Stopped) => return Err(Error::ShutDown),
                        Err(_) => last = format!("the leader {leader} does not respond"),
                    },
                    _ = moved => {
                        last = format!("{leader} is not the leader any more");
                        backoff.reset();
                        continue;
                    }
                }
            }
            let now = Instant::now();
            if now >= deadline {
                return Err(Error::Timeout { waited: most, last });
            }
            // No jitter: the simulation has to repeat exactly.
            let pause = backoff.next_exact_delay().min(deadline - now);
            if timeout(pause, leadership.changed()).await.is_ok() {
                backoff.reset();
            }
        }
    }

    /// Proposes on this member, which should be the leader.
    async fn propose_locally(&self, proposal: Proposal) -> Attempt<Reply> {
        if !self.has_space_for(&proposal, Instant::now() + reserve::WAIT_MAX).await {
            return no_space();
        }
        let (pending, answer) = PendingProposal::new(proposal);
        if self.batching.send(vec![pending]).await.is_err() {
            return Attempt::Stopped;
        }
        await_reply(&self.batching, answer).await.unwrap_or(Attempt::Stopped)
    }

    /// Proposes a batch on this member, which should be the leader. Replies come in the same order;
    /// `None` when the store has stopped.
    pub(crate) async fn propose_batch_locally(
        &self,
        proposals: Vec<Proposal>,
    ) -> Option<BoxStream<'static, Attempt<Reply>>> {
        // Replies of a corrupt member must not be used.
        if self.corruption.reason().is_some() {
            return None;
        }
        let mut pending = Vec::with_capacity(proposals.len());
        let mut answers = Vec::with_capacity(proposals.len());
        let deadline = Instant::now() + reserve::WAIT_MAX;
        for proposal in proposals {
            let answer = self.has_space_for(&proposal, deadline).await.then(|| {
                let (one, answer) = PendingProposal::new(proposal);
                pending.push(one);
                answer
            });
            answers.push(answer);
        }
        if !pending.is_empty() {
            self.batching.send(pending).await.ok()?;
        }
        let queue = self.batching.clone();
        let answers = futures::stream::iter(answers).then(move |answer| {
            let queue = queue.clone();
            async move {
                match answer {
                    Some(answer) => await_reply(&queue, answer).await.unwrap_or(Attempt::Stopped),
                    None => no_space(),
                }
            }
        });
        Some(answers.boxed())
    }
}

fn no_space() -> Attempt<Reply> {
    Attempt::Done(Reply::Refused(CommandError::NoSpace))
}

pub(super) fn not_written(error: &ClientWriteError<TypeConfig>) -> Attempt<Reply> {
    Attempt::Retry(match error {
        ClientWriteError::ForwardToLeader(forward)
        | ClientWriteError::LogEntryDiscarded(forward) => forward.to_string(),
        other => other.to_string(),
    })
}

fn has_moved(now: &Leadership, from: MemberId) -> bool {
    now.leader.is_some_and(|leader| leader != from)
}
