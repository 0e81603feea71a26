//! Group commit at the leader: proposals that arrive while a batch is in progress form the next
//! one.
//!
//! ```text
//! callers here ────────────┐
//!                          ├─▶ queue ──▶ batch ─▶ log, followers, state ─▶ answers
//! callers of other members ┘      (the next batch fills meanwhile)
//! ```
//!
//! A batch costs every member a flush, messages and a dozen wake-ups, however many proposals it
//! holds: far more than a single proposal does. So one batch is in progress at a time. The next one
//! would have to wait for its flush anyway. A single proposal never waits.
//!
//! Callers that got their replies propose again, but not at once: replies and new proposals pass
//! through other members and processes. If a batch were sent as soon as the previous one is done,
//! callers would split into many small batches. So with several concurrent callers, a batch waits
//! for a moment until most of the recent callers are back, like PostgreSQL with `commit_delay` and
//! `commit_siblings`.
//!
//! Callers that need much CPU between their proposals, as the API server does, come back more slowly
//! than that. While they keep all their threads busy, replies would only queue up behind them, and
//! every batch takes CPU from them. So a small batch waits on as long as they are busy and more
//! proposals arrive. A large one does not: with all callers in it, the CPU would idle during its flush.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream::BoxStream};
use kontiki_base::CancellationToken;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep, timeout_at},
};

use super::{Inner, propose::not_written};
use crate::{
    command::{Proposal, Reply},
    peer::Attempt,
    runtime::CallerRuntime,
};

/// Messages of callers that may wait for the next batch.
const QUEUE_MAX: usize = 4_096;
/// A batch is full with this many proposals or bytes. A message is never split.
const BATCH_PROPOSALS_MAX: usize = 1_024;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// With fewer concurrent callers a batch does not wait.
const WAIT_CALLERS_MIN: usize = 8;
/// How long a batch waits for callers: the shortest time of a timer.
const WAIT_MAX: Duration = Duration::from_millis(1);
/// A batch waits for busy callers only if there are at least this many. With fewer callers, the
/// threads are busy with other work.
const BUSY_CALLERS_MIN: usize = 4;
/// A batch with this many proposals does not wait for busy callers, because its cost per proposal
/// is already low.
const BUSY_PROPOSALS_MAX: usize = 32;
/// How long a batch waits for callers whose threads are all busy.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(8);
/// How often a waiting batch checks whether callers are still busy. In effect, every timer tick.
const BUSY_LOOK_EVERY: Duration = Duration::from_micros(100);

/// A proposal and the channel for its reply.
pub(super) struct PendingProposal {
    proposal: Proposal,
    answer: oneshot::Sender<Attempt<Reply>>,
}

/// The reply; an error if the store stops before.
pub(super) type ReplyReceiver = oneshot::Receiver<Attempt<Reply>>;

impl PendingProposal {
    pub(super) fn new(proposal: Proposal) -> (PendingProposal, ReplyReceiver) {
        let (answer, answered) = oneshot::channel();
        (PendingProposal { proposal, answer }, answered)
    }
}

/// Accepts proposals. The proposals of one message stay together.
pub(super) type ProposalSender = mpsc::Sender<Vec<PendingProposal>>;
pub(super) type ProposalQueue = mpsc::Receiver<Vec<PendingProposal>>;

pub(super) fn queue() -> (ProposalSender, ProposalQueue) {
    mpsc::channel(QUEUE_MAX)
}

/// Proposes queued proposals until `shutdown`.
pub(super) async fn run(
    inner: Arc<Inner>,
    queue: ProposalQueue,
    callers: CallerRuntime,
    shutdown: CancellationToken,
) {
    let write = |proposals: Vec<Proposal>| {
        let inner = inner.clone();
        async move {
            let written = inner
                .raft
                .client_write_many(proposals, openraft::raft::WriteOption::default())
                .await
                .ok()?;
            let answers = written.map(|written| match written {
                Ok(Ok(written)) => Attempt::Done(written.response),
                Ok(Err(error)) => not_written(&error),
                Err(_) => Attempt::Stopped,
            });
            Some(answers.boxed())
        }
    };
    tokio::select! { biased;
        () = shutdown.cancelled() => {}
        () = batch(queue, write, || callers.is_saturated()) => {}
    }
}

/// Writes queued proposals in batches; ends when all senders are dropped.
async fn batch<W>(
    mut queue: ProposalQueue,
    write: impl Fn(Vec<Proposal>) -> W,
    is_saturated: impl Fn() -> bool,
) where
    W: Future<Output = Option<BoxStream<'static, Attempt<Reply>>>>,
{
    let mut window = GroupCommitWindow::default();
    let mut answered = 0;
    loop {
        let mut batch = Batch::default();
        batch.gather(&mut queue);
        window.observe(answered + batch.pending.len());
        if batch.pending.is_empty() {
            let Some(first) = queue.recv().await else { return };
            batch.add(first);
            batch.gather(&mut queue);
        }
        window.wait_while_busy(&mut batch, &mut queue, &is_saturated).await;
        window.wait_for_more(&mut batch, &mut queue).await;
        answered = batch.pending.len();
        propose(batch.pending, &write).await;
    }
}

/// Proposals that are written together.
#[derive(Default)]
struct Batch {
    pending: Vec<PendingProposal>,
    bytes: usize,
}

impl Batch {
    fn add(&mut self, message: Vec<PendingProposal>) {
        self.bytes += message.iter().map(|one| one.proposal.0.len()).sum::<usize>();
        self.pending.extend(message);
    }

    fn is_full(&self) -> bool {
        self.pending.len() >= BATCH_PROPOSALS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// Takes waiting messages until the batch is full.
    fn gather(&mut self, queue: &mut ProposalQueue) {
        while !self.is_full()
            && let Ok(message) = queue.try_recv()
        {
            self.add(message);
        }
    }
}

/// Estimates how many callers will propose again when they get their replies.
#[derive(Default)]
struct GroupCommitWindow {
    /// The recent number of concurrent callers.
    callers: usize,
}

impl GroupCommitWindow {
    /// Records the number of callers that were in a batch, or were queued when it completed.
    fn observe(&mut self, callers: usize) {
        self.callers = callers.max(self.callers - self.callers.div_ceil(8));
    }

    /// The number of proposals that a batch waits for. A higher one would leave fewer callers for
    /// the next batch.
    fn target(&self) -> usize {
        if self.callers < WAIT_CALLERS_MIN { 1 } else { self.callers * 3 / 5 }
    }

    /// Lets a small batch grow while its callers keep all their threads busy.
    async fn wait_while_busy(
        &self,
        batch: &mut Batch,
        queue: &mut ProposalQueue,
        is_saturated: impl Fn() -> bool,
    ) {
        if self.callers < BUSY_CALLERS_MIN {
            return;
        }
        let deadline = Instant::now() + BUSY_WAIT_MAX;
        let is_small = |batch: &Batch| !batch.is_full() && batch.pending.len() < BUSY_PROPOSALS_MAX;
        while is_small(batch) && Instant::now() < deadline && is_saturated() {
            let before = batch.pending.len();
            // Waiting for the queue instead would wake this thread for every proposal.
            sleep(BUSY_LOOK_EVERY).await;
            batch.gather(queue);
            if batch.pending.len() == before {
                return;
            }
        }
    }

    /// Lets a batch wait for more callers if they are likely to come.
    async fn wait_for_more(&mut self, batch: &mut Batch, queue: &mut ProposalQueue) {
        let deadline = Instant::now() + WAIT_MAX;
        while !batch.is_full() && batch.pending.len() < self.target() {
            match timeout_at(deadline, queue.recv()).await {
                Ok(Some(message)) => {
                    batch.add(message);
                    batch.gather(queue);
                }
                Ok(None) => break,
                // Callers that did not come are not expected any more.
                Err(_) => self.callers = batch.pending.len(),
            }
        }
    }
}

/// Writes one batch and forwards the replies until all entries are applied.
async fn propose<W>(pending: Vec<PendingProposal>, write: impl Fn(Vec<Proposal>) -> W)
where
    W: Future<Output = Option<BoxStream<'static, Attempt<Reply>>>>,
{
    // Callers that are gone retry elsewhere or have given up.
    let waiting = pending.into_iter().filter(|one| !one.answer.is_closed());
    let (proposals, callers): (Vec<Proposal>, Vec<_>) =
        waiting.map(|one| (one.proposal, one.answer)).unzip();
    if proposals.is_empty() {
        return;
    }
    // Without a reply, the callers' channels are closed.
    let Some(answers) = write(proposals).await else { return };
    let mut answers = answers.zip(futures::stream::iter(callers));
    while let Some((answer, caller)) = answers.next().await {
        let _ = caller.send(answer);
    }
}

#[cfg(test)]
mod tests;
