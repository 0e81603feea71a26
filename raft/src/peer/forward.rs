//! Forwards requests of this member's callers to the leader, on one long-lived stream per kind.
//!
//! ```text
//! callers ─▶ queue ─▶ frames of requests ─▶ leader: submitted in order, many frames in flight
//!    ▲                                         │
//!    └──── responses in the same order ◀───────┘
//! ```
//!
//! Requests that wait while the connection is busy are sent as one frame, and responses that are
//! ready together are returned as one: under load a write needs no call of its own. When a stream
//! ends, callers repeat their pending requests: proposals have an identity for that.

use std::{
    collections::{HashMap, VecDeque},
    sync::Arc,
};

use futures::{Stream, StreamExt, stream::BoxStream};
use kontiki_base::tasks::{TaskKind, Tasks};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{
    PeerHandler, Peers,
    attempt::{Attempt, Forwarded},
    decode, encode,
    handshake::CallHeader,
    proto::Frame,
    transport::{ConnectionClass, Frames, Outgoing, StreamMethod},
};
use crate::{
    command::{Proposal, Reply},
    failpoints::{Step, pass_between},
    reply::await_reply,
    types::MemberId,
};

/// Requests that may wait for a stream: all that a member may have in progress.
const QUEUE_MAX: usize = 4_096;
/// The maximum number of requests in one frame. A frame is also full at `FRAME_BYTES_MAX`.
const FRAME_REQUESTS_MAX: usize = 1_024;
const FRAME_BYTES_MAX: usize = 1 << 20;
/// Frames of one peer whose responses are not ready yet.
const FRAMES_MAX: usize = 64;

/// A request that has its own stream.
pub(super) trait ForwardRequest: Serialize + DeserializeOwned + Send + 'static {
    type Response: Serialize + DeserializeOwned + Send + 'static;

    /// Its approximate size in a frame.
    fn bytes(&self) -> usize;

    const METHOD: StreamMethod;
}

impl ForwardRequest for Proposal {
    type Response = Reply;

    const METHOD: StreamMethod = StreamMethod::Propose;

    fn bytes(&self) -> usize {
        self.0.len()
    }
}

/// Requests the log index that a read which begins now must wait for.
#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct ReadIndex;

impl ForwardRequest for ReadIndex {
    type Response = u64;

    const METHOD: StreamMethod = StreamMethod::ReadIndex;

    fn bytes(&self) -> usize {
        1
    }
}

struct PendingRequest<Q: ForwardRequest> {
    request: Q,
    response: oneshot::Sender<Attempt<Q::Response>>,
}

impl<Q: ForwardRequest> PendingRequest<Q> {
    fn is_awaited(&self) -> bool {
        !self.response.is_closed()
    }
}

/// The streams to all members that were called.
pub(super) struct ForwardStreams<Q: ForwardRequest>(
    Mutex<HashMap<MemberId, mpsc::Sender<PendingRequest<Q>>>>,
);

impl<Q: ForwardRequest> Default for ForwardStreams<Q> {
    fn default() -> ForwardStreams<Q> {
        ForwardStreams(Mutex::default())
    }
}

/// The runtime of the streams: Raft's, whichever task makes a request.
pub(super) struct StreamRuntime {
    pub(super) tasks: Tasks,
    pub(super) runtime: Handle,
}

impl<Q: ForwardRequest> ForwardStreams<Q> {
    /// Sends a request to a member, on a new stream if there is none.
    pub(super) async fn send(
        &self,
        peers: &Peers,
        stream_runtime: &StreamRuntime,
        to: MemberId,
        request: Q,
    ) -> Attempt<Q::Response> {
        let (response, receiver) = oneshot::channel();
        let sender = self.stream_to(peers, stream_runtime, to);
        if sender.send(PendingRequest { request, response }).await.is_err() {
            return ended();
        }
        await_reply(&sender, receiver).await.unwrap_or_else(ended)
    }

    fn stream_to(
        &self,
        peers: &Peers,
        stream_runtime: &StreamRuntime,
        to: MemberId,
    ) -> mpsc::Sender<PendingRequest<Q>> {
        let mut senders = self.0.lock();
        if let Some(sender) = senders.get(&to)
            && !sender.is_closed()
        {
            return sender.clone();
        }
        let (sender, queue) = mpsc::channel(QUEUE_MAX);
        senders.insert(to, sender.clone());
        let (peers, shutdown) = (peers.clone(), stream_runtime.tasks.shutdown());
        let _runtime = stream_runtime.runtime.enter();
        stream_runtime.tasks.spawn_infallible(TaskKind::logged("forwarding"), async move {
            tokio::select! { biased;
                () = shutdown.cancelled() => {}
                () = run(&peers, to, queue) => {}
            }
        });
        sender
    }
}

fn ended<A>() -> Attempt<A> {
    Attempt::Retry("the stream to the leader ended".to_owned())
}

/// The callers of requests without a response, in order.
type PendingResponses<A> = Arc<Mutex<VecDeque<oneshot::Sender<Attempt<A>>>>>;

/// Runs one stream until it ends.
async fn run<Q: ForwardRequest>(
    peers: &Peers,
    to: MemberId,
    queue: mpsc::Receiver<PendingRequest<Q>>,
) {
    let pending = PendingResponses::<Q::Response>::default();
    let call = match peers.call(to, ConnectionClass::Forward) {
        Ok(call) => call,
        Err(status) => return fail_pending::<Q::Response>(&pending, &status),
    };
    let route = call.clone();
    let frames = Outgoing::new(outgoing(queue, route.header.next_hop(), pending.clone()));
    let mut responses = match peers.transport().stream(call, Q::METHOD, frames).await {
        Ok(responses) => route.until_cancelled(responses),
        Err(status) => {
            peers.report(&route.header, Some(&status));
            return fail_pending::<Q::Response>(&pending, &peers.handle_rejection(to, status));
        }
    };
    let mut reached = false;
    loop {
        let response = match responses.next().await {
            Some(Ok(frame)) => decode::<Vec<Forwarded<Q::Response>>>(&frame),
            Some(Err(status)) => Err(status),
            None => Err(Status::unavailable("the leader ended the stream")),
        };
        match response {
            Ok(response) => {
                let mut pending = pending.lock();
                for response in response {
                    if let Some(caller) = pending.pop_front() {
                        // The caller may be gone.
                        let _ = caller.send(response.into());
                    }
                }
            }
            Err(status) => {
                peers.report(&route.header, Some(&status));
                return fail_pending::<Q::Response>(&pending, &peers.handle_rejection(to, status));
            }
        }
        if !std::mem::replace(&mut reached, true) {
            peers.report(&route.header, None);
        }
    }
}

fn fail_pending<A>(pending: &PendingResponses<A>, status: &Status) {
    for caller in pending.lock().drain(..) {
        let _ = caller.send(Attempt::Retry(status.message().to_owned()));
    }
}

/// Packs requests into frames: those that have queued up go together. A request whose caller has
/// gone is dropped, because the leader could not tell.
fn outgoing<Q: ForwardRequest>(
    queue: mpsc::Receiver<PendingRequest<Q>>,
    hop: MemberId,
    pending: PendingResponses<Q::Response>,
) -> impl Stream<Item = Frame> + Send {
    futures::stream::unfold((queue, pending), move |(mut queue, pending)| async move {
        let mut first = queue.recv().await?;
        while !first.is_awaited() {
            first = queue.recv().await?;
        }
        pass_between(Step::PeerCall, hop).ok()?;
        let mut requests = Vec::new();
        {
            let mut pending = pending.lock();
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(PendingRequest { request, response }) = next {
                bytes += request.bytes();
                requests.push(request);
                pending.push_back(response);
                let full = requests.len() == FRAME_REQUESTS_MAX || bytes >= FRAME_BYTES_MAX;
                let mut queued = std::iter::from_fn(|| queue.try_recv().ok());
                next = if full { None } else { queued.find(PendingRequest::is_awaited) };
            }
        }
        Some((encode(&requests), (queue, pending)))
    })
}

/// The responses to one frame, as they become ready.
type Responses<A> = BoxStream<'static, Attempt<A>>;

/// Serves a stream. `submit` starts processing a frame and returns the stream of its responses.
pub(super) fn serve<Q, S>(
    handler: &Arc<dyn PeerHandler>,
    tasks: &Tasks,
    header: CallHeader,
    frames: Frames,
    submit: impl Fn(Arc<dyn PeerHandler>, Vec<Q>) -> S + Send + 'static,
) -> Frames
where
    Q: ForwardRequest,
    S: Future<Output = Responses<Q::Response>> + Send,
{
    let (submitted, responses) = mpsc::channel(FRAMES_MAX);
    let handler = handler.clone();
    let (shutdown, stopping) = (tasks.shutdown(), tasks.shutdown());
    let reading = async move {
        let mut frames = frames;
        while let Some(Ok(frame)) = frames.next().await {
            // A member that was removed meanwhile has no callers; otherwise it opens a new stream.
            let Ok(requests) = decode::<Vec<Q>>(&frame) else { return };
            let arrives = pass_between(Step::PeerServe, header.last_hop()).is_ok();
            if !handler.is_member(header.from) || !arrives {
                return;
            }
            let responses = submit(handler.clone(), requests).await;
            if submitted.send(responses).await.is_err() {
                return;
            }
        }
    };
    tasks.spawn_infallible(TaskKind::logged("forwarded requests"), async move {
        tokio::select! { biased;
            () = stopping.cancelled() => {}
            () = reading => {}
        }
    });
    let responses = ReceiverStream::new(responses)
        .flatten()
        .map(Forwarded::from)
        .ready_chunks(FRAME_REQUESTS_MAX)
        .map(|responses| Ok(encode(&responses)))
        .take_until(shutdown.cancelled_owned());
    responses.boxed()
}

/// Submits forwarded proposals as one batch.
pub(super) async fn propose(
    handler: Arc<dyn PeerHandler>,
    proposals: Vec<Proposal>,
) -> Responses<Reply> {
    let count = proposals.len();
    handler.propose(proposals).await.unwrap_or_else(|| {
        let stopped = std::iter::repeat_with(|| Attempt::Stopped).take(count);
        futures::stream::iter(stopped).boxed()
    })
}

/// Answers all requests of a frame with a single read index.
pub(super) async fn read_index(
    handler: Arc<dyn PeerHandler>,
    requests: Vec<ReadIndex>,
) -> Responses<u64> {
    let round = async move { handler.read_index().await };
    let responses = futures::stream::once(round).flat_map(move |response| {
        let responses: Vec<Attempt<u64>> = match response {
            Attempt::Done(index) => requests.iter().map(|_| Attempt::Done(index)).collect(),
            Attempt::Retry(reason) | Attempt::Refused(reason) => {
                requests.iter().map(|_| Attempt::Retry(reason.clone())).collect()
            }
            Attempt::Stopped => requests.iter().map(|_| Attempt::Stopped).collect(),
        };
        futures::stream::iter(responses)
    });
    responses.boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_whose_callers_have_gone_are_not_sent() {
        let (sender, queue) = mpsc::channel(8);
        let mut callers = Vec::new();
        for is_awaited in [false, true, false, true, false] {
            let (response, caller) = oneshot::channel();
            assert!(sender.try_send(PendingRequest { request: ReadIndex, response }).is_ok());
            callers.extend(is_awaited.then_some(caller));
        }
        drop(sender);
        let pending = PendingResponses::default();
        let frames: Vec<Frame> = outgoing(queue, MemberId(1), pending.clone()).collect().await;
        let count = |frame| decode::<Vec<ReadIndex>>(frame).unwrap().len();
        assert_eq!(Vec::from_iter(frames.iter().map(count)), [callers.len()]);
        assert_eq!(pending.lock().len(), 2);
    }
}
