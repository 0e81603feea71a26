//! openraft's network, implemented with [`Peers`].

use std::{
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use futures::{Stream, StreamExt};
use openraft::{
    OptionalSend, RaftNetworkFactory,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential, v2::RaftNetworkV2},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, StreamAppendResult,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::{
    Peers, decode, encode,
    handshake::CallHeader,
    proto::Frame,
    snapshot,
    transport::{Call, ConnectionClass, Frames, Method, Outgoing, StreamMethod, UploadMethod},
};
use crate::{
    failpoints::{Step, pass_between},
    metrics,
    raft_types::{MemberNode, TypeConfig, Vote},
    state::snapshot::{Snapshot, SnapshotFiles},
    types::MemberId,
};

type C = TypeConfig;

/// How long opening a stream may take, including a new connection.
const STREAM_SETUP_MAX: Duration = Duration::from_secs(2);
/// How much longer than the election timeout a request for a vote may take. A voter answers only
/// after a sync, and openraft still counts a late answer.
const VOTE_GRACE: Duration = Duration::from_secs(3);
/// The pause between two snapshots for a member that answers no heartbeat in time. It doubles,
/// because such a member may only be slow.
const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_secs(1);
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(60);
/// The longest pause for a member that answers, but fails to take the snapshot.
const REFUSED_SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(4);
const SILENCE_CHECK_EVERY: Duration = Duration::from_millis(100);

/// The connection to a member for one class of traffic.
pub(crate) struct Connection {
    peers: Peers,
    to: MemberId,
    class: ConnectionClass,
    round_trip: prometheus::Histogram,
    heartbeats: Mutex<Option<HeartbeatStream>>,
    snapshot_pause: Duration,
}

/// The stream for the heartbeats of one leadership: each is sent when the last one is answered.
/// After any error the next heartbeat opens a new stream.
struct HeartbeatStream {
    header: CallHeader,
    questions: mpsc::Sender<Frame>,
    answers: Frames,
}

impl HeartbeatStream {
    async fn call(&mut self, request: Frame) -> Result<Frame, Status> {
        let ended = || Status::unavailable("the stream of heartbeats ended");
        pass_between(Step::PeerCall, self.header.next_hop())
            .map_err(|error| Status::unavailable(error.to_string()))?;
        self.questions.send(request).await.map_err(|_| ended())?;
        self.answers.next().await.unwrap_or_else(|| Err(ended()))
    }
}

impl RaftNetworkFactory<C> for Peers {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &MemberNode) -> Connection {
        self.connection(target, node, ConnectionClass::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &MemberNode) -> Connection {
        self.connection(target, node, ConnectionClass::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &MemberNode) -> Connection {
        self.connection(target, node, ConnectionClass::Snapshot)
    }
}

impl Peers {
    fn connection(&self, target: u64, node: &MemberNode, class: ConnectionClass) -> Connection {
        let to = MemberId(target);
        self.set_configured_address(to, &node.peer_address);
        let round_trip = &metrics::store().peer_round_trip_seconds;
        let round_trip = round_trip.with_label_values(&[&to.to_string()]);
        Connection {
            peers: self.clone(),
            to,
            class,
            round_trip,
            heartbeats: Mutex::default(),
            snapshot_pause: SNAPSHOT_PAUSE_MIN,
        }
    }
}

/// openraft backs off after `Unreachable`, and retries at once after other errors.
fn rpc_error(status: &Status) -> RPCError<C> {
    let unreachable = matches!(
        status.code(),
        Code::Unavailable
            | Code::FailedPrecondition
            | Code::Unknown
            | Code::PermissionDenied
            | Code::ResourceExhausted
    );
    if unreachable {
        RPCError::Unreachable(Unreachable::from_string(status.message()))
    } else {
        RPCError::Network(NetworkError::from_string(status.message()))
    }
}

fn timed_out() -> Status {
    Status::deadline_exceeded("timed out")
}

/// If a stream ends without an error, openraft assumes that its entries will be sent again, and may
/// have purged them by then. So the end is only reported as regular when all entries were sent.
fn ended_early(complete: Arc<AtomicBool>) -> impl Stream<Item = Result<Frame, Status>> + Send {
    let end = async move {
        let early = || Err(Status::unavailable("the stream of entries ended early"));
        (!complete.load(Ordering::Relaxed)).then(early)
    };
    futures::stream::once(end).filter_map(std::future::ready)
}

impl Connection {
    fn address_call(&self) -> Result<Call, Status> {
        self.peers.refuse_excluded(self.to)?;
        self.peers.call(self.to, self.class)
    }

    /// Calls a unary method with a timeout.
    async fn call<Q, A>(
        &self,
        method: Method,
        request: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<C>>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        let request = async {
            self.peers.refuse_excluded(self.to)?;
            let answer = self.peers.unary(self.to, self.class, method, encode(request)).await?;
            decode(&answer)
        };
        let answer = timeout(option.hard_ttl(), request).await.unwrap_or_else(|_| Err(timed_out()));
        answer.map_err(|status| rpc_error(&status))
    }

    async fn send_heartbeat(
        &self,
        request: &AppendEntriesRequest<C>,
        option: &RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        if self.peers.stall_detector().withholds_heartbeats() {
            return Err(rpc_error(&Status::unavailable("the leader has lost its quorum")));
        }
        let call = self.address_call().map_err(|status| {
            self.peers.record_heartbeat(self.to, Some(&status));
            rpc_error(&status)
        })?;
        let header = call.header;
        let before = self.peers.acknowledgements().so_far(self.to, request.vote);
        let exchange = async {
            // The stream is taken out of its slot, so that it is not reused after a timeout.
            let beats = self.heartbeats.lock().take().filter(|beats| beats.header == header);
            let mut beats = match beats {
                Some(beats) => beats,
                None => self.open_heartbeat_stream(call).await?,
            };
            let answer = decode(&beats.call(encode(request)).await?)?;
            Ok((answer, beats))
        };
        let start = Instant::now();
        let exchange =
            timeout(option.hard_ttl(), exchange).await.unwrap_or_else(|_| Err(timed_out()));
        self.peers.record_heartbeat(self.to, exchange.as_ref().err());
        self.peers.report(&header, exchange.as_ref().err());
        let (answer, beats) = exchange.map_err(|status| rpc_error(&status))?;
        self.round_trip.observe(start.elapsed().as_secs_f64());
        // An error is the last response of its stream.
        *self.heartbeats.lock() = StreamAppendResult::<C>::is_ok(&answer).then_some(beats);
        self.peers.check_answer(before, answer).map_err(|status| rpc_error(&status))
    }

    async fn send_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Frame, Status> {
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        tracing::info!(member = %self.to, index, "sending a snapshot");
        let held = self.peers.held_files(self.to).await;
        let frames = Outgoing::new(snapshot::send(vote, snapshot, held, self.peers.pace()));
        let call = self.address_call()?;
        self.peers.transport().upload(call, UploadMethod::InstallSnapshot, frames).await
    }

    async fn open_heartbeat_stream(&self, call: Call) -> Result<HeartbeatStream, Status> {
        let (questions, frames) = mpsc::channel(1);
        let frames = Outgoing::new(ReceiverStream::new(frames));
        let header = call.header;
        let answers = self.peers.transport().stream(call, StreamMethod::Append, frames).await?;
        Ok(HeartbeatStream { header, questions, answers })
    }

    async fn open_append_stream<S>(
        &self,
        mut input: S,
    ) -> Result<BoxStream<'static, Result<AppendResult<C>, RPCError<C>>>, Status>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        // openraft waits here after a failure, so the connection is only opened once there is a
        // request.
        let Some(first) = input.next().await else {
            return Ok(Box::pin(futures::stream::empty()));
        };
        let before = self.peers.acknowledgements().so_far(self.to, first.vote);
        let complete = Arc::new(AtomicBool::new(false));
        let completed = complete.clone();
        let end = futures::stream::poll_fn(move |_| {
            completed.store(true, Ordering::Relaxed);
            Poll::Ready(None)
        });
        let requests = futures::stream::once(std::future::ready(first)).chain(input).chain(end);
        let call = self.address_call()?;
        let hop = call.header.next_hop();
        let requests = requests
            .take_while(move |_| std::future::ready(pass_between(Step::PeerCall, hop).is_ok()));
        let frames = Outgoing::new(requests.map(|request| encode(&request)));
        let route = call.clone();
        let opened = self.peers.transport().stream(call, StreamMethod::Append, frames);
        let opened = timeout(STREAM_SETUP_MAX, opened).await.unwrap_or_else(|_| Err(timed_out()));
        // Only failures are reported, because a relayed stream opens before it reaches the
        // recipient.
        if opened.is_err() {
            self.peers.report(&route.header, opened.as_ref().err());
        }
        let answers = opened.map_err(|status| self.peers.handle_rejection(self.to, status))?;
        let (peers, header) = (self.peers.clone(), route.header);
        let answers =
            route.until_cancelled(answers).chain(ended_early(complete)).map(move |answer| {
                if answer.is_err() {
                    peers.report(&header, answer.as_ref().err());
                }
                answer
                    .and_then(|answer| peers.check_answer(before, decode(&answer)?))
                    .map_err(|status| rpc_error(&status))
            });
        Ok(Box::pin(answers))
    }
}

impl RaftNetworkV2<C> for Connection {
    type SnapshotData = SnapshotFiles;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        self.send_heartbeat(&request, &option).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.class == ConnectionClass::Heartbeat {
                return stream_append_sequential(self, input, option).await;
            }
            let answers =
                self.open_append_stream(input).await.map_err(|status| rpc_error(&status))?;
            let answers: BoxStream<'s, _> = answers;
            Ok(answers)
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let option = RPCOption::new(option.hard_ttl() + VOTE_GRACE);
        self.call(Method::Vote, &request, &option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        // Disabling elections would come too late: openraft's timer fires as soon as a pause ends.
        // The refusal has the lowest vote, from which the candidate learns nothing.
        if self.peers.stall_detector().gives_leader_grace() {
            return Ok(VoteResponse::new(Vote::new(0, 0), None, false));
        }
        self.call(Method::PreVote, &request, &option).await
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        self.call(Method::TransferLeader, &request, &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let unreachable = |status: Status| {
            StreamingError::Unreachable(Unreachable::from_string(status.message()))
        };
        let pause = self.snapshot_pause;
        self.snapshot_pause = (pause * 2).min(SNAPSHOT_PAUSE_MAX);
        let sent = async {
            let was_silent = self.peers.is_silent(self.to);
            let answer = self.send_snapshot(vote, snapshot).await;
            // openraft takes a new snapshot for each attempt, and that flushes the whole state.
            let deadline = Instant::now() + pause;
            if answer.is_err() && !was_silent {
                sleep(pause.min(REFUSED_SNAPSHOT_PAUSE_MAX)).await;
            }
            while answer.is_err() && self.peers.is_silent(self.to) && Instant::now() < deadline {
                sleep(SILENCE_CHECK_EVERY).await;
            }
            answer
        };
        tokio::select! { biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = sent => {
                decode(&answer.map_err(unreachable)?).map_err(unreachable)
            }
        }
    }
}
