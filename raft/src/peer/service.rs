//! The service for peers, independent of the transport.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::BoxStream,
};
use kontiki_base::{
    CancellationToken,
    tasks::{TaskKind, Tasks},
    throttle::Throttle,
};
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};
use tonic::Status;

use super::{
    Attempt, ExamineRequest, ExamineResponse, HelloResponse, LeaseQuery, MembershipRequest, Peers,
    appends::Appends,
    attempt::Forwarded,
    backpressure, campaign, decode, encode, forward,
    greeting::HelloRequest,
    handshake::{self, Admission, CallHeader, LocalMember},
    proto::Frame,
    relay::Relay,
    snapshot,
    transport::{Frames, Method, StreamMethod, UploadMethod},
    vote_request,
};
use crate::{
    command::{Proposal, Reply},
    failpoints::{Step, pass_between},
    identity::MemberIdentity,
    log::LogStore,
    memory,
    stall_detector::StallDetector,
    state::{AppliedState, Raft},
    types::{Leadership, LeaseStatus, MemberId},
};

/// How often rejections of one peer are logged.
const REJECTION_LOG_EVERY: Duration = Duration::from_secs(60);
/// How many bytes of unacknowledged entries a process with small buffers accepts.
const SMALL_UNANSWERED_BYTES: usize = 1 << 20;

/// The requests of peers that the store answers.
pub(crate) trait PeerHandler: Send + Sync + 'static {
    /// Whether the replicated membership has this member.
    fn is_member(&self, member: MemberId) -> bool;

    /// Whether the disk has space for what a leader appends.
    fn may_append(&self) -> bool;

    /// What this member says about itself.
    fn hello(&self) -> HelloResponse;

    /// Proposes as the leader. Responses come in the order of the proposals; `None` when the store
    /// has stopped.
    fn propose(
        &self,
        proposals: Vec<Proposal>,
    ) -> BoxFuture<'_, Option<BoxStream<'static, Attempt<Reply>>>>;

    /// Takes a read index as the leader.
    fn read_index(&self) -> BoxFuture<'_, Attempt<u64>>;

    /// Changes the membership as the leader.
    fn administer(&self, change: MembershipRequest) -> BoxFuture<'_, Attempt<()>>;

    /// Answers for a lease as the leader; `None` if it does not exist.
    fn lease(&self, query: LeaseQuery) -> BoxFuture<'_, Attempt<Option<LeaseStatus>>>;

    /// Records that a snapshot which ends with this entry is about to become the state.
    fn record_copy(&self, index: u64) -> BoxFuture<'_, std::io::Result<()>>;

    /// Answers the leader.
    fn examine(&self, request: ExamineRequest) -> BoxFuture<'_, ExamineResponse>;

    /// Handles a request from another member. Returns `None` if the topic has no handler.
    fn ask(
        &self,
        from: MemberId,
        topic: &str,
        question: Bytes,
    ) -> Option<BoxFuture<'static, Bytes>>;
}

/// The parts of this member that peers' requests reach without the store.
#[derive(Clone)]
pub(crate) struct ServiceContext {
    pub(crate) identity: Arc<MemberIdentity>,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) state: Arc<AppliedState>,
    pub(crate) peers: Peers,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) stall_detector: Arc<StallDetector>,
}

pub(crate) struct Service {
    handler: Arc<dyn PeerHandler>,
    appends: Appends,
    member: ServiceContext,
    tasks: Tasks,
    shutdown: CancellationToken,
    lost: campaign::LostConnections,
    rejection_log: RejectionLog,
    snapshots: snapshot::Receiver,
}

/// The caller of a request.
pub(crate) struct Caller {
    pub(crate) header: CallHeader,
    /// The connection, if there is one.
    pub(super) session: Option<PeerSession>,
}

impl Caller {
    /// A caller without a connection.
    #[cfg(test)]
    pub(crate) fn new(header: CallHeader) -> Caller {
        Caller { header, session: None }
    }
}

/// The member at the other end of a connection, known after its first call.
#[derive(Clone, Default)]
pub(super) struct PeerSession(Arc<Mutex<Option<MemberId>>>);

impl PeerSession {
    /// The member, if it is known.
    pub(super) fn member(&self) -> Option<MemberId> {
        *self.0.lock()
    }
}

/// Logs rejected peers, each once a minute: they may retry many times a second.
#[derive(Clone, Default)]
pub(super) struct RejectionLog(Arc<Mutex<HashMap<String, Throttle>>>);

impl RejectionLog {
    pub(super) fn warn(&self, about: &str, reason: &dyn std::fmt::Display) {
        let now = Instant::now();
        let mut logged = self.0.lock();
        logged.retain(|_, throttle| !throttle.is_open(now));
        if logged.entry(about.to_owned()).or_default().pass(now, REJECTION_LOG_EVERY) {
            tracing::warn!(from = about, "rejected a peer: {reason}");
        }
    }
}

impl Service {
    /// Creates the service, and starts the task for early elections.
    pub(crate) fn new(
        handler: Arc<dyn PeerHandler>,
        member: ServiceContext,
        tasks: &Tasks,
    ) -> Service {
        let (lost, campaigns) = campaign::channel();
        tasks.spawn_infallible(
            TaskKind::vital("campaigns"),
            campaign::run(member.clone(), campaigns, tasks.shutdown()),
        );
        Service {
            appends: Appends::new(member.raft.clone(), member.log.durable()),
            tasks: tasks.clone(),
            shutdown: tasks.shutdown(),
            lost,
            rejection_log: RejectionLog::default(),
            snapshots: snapshot::Receiver::new(member.state.snapshot_directory()),
            handler,
            member,
        }
    }

    /// The channel for reports of lost connections.
    pub(crate) fn lost(&self) -> campaign::LostConnections {
        self.lost.clone()
    }

    pub(super) fn rejections(&self) -> RejectionLog {
        self.rejection_log.clone()
    }

    /// Decides whether a call is admitted, and joins the caller's cluster if needed.
    fn admit_call(&self, caller: &Caller, greeting: bool) -> Result<Admission, Status> {
        pass_between(Step::PeerServe, caller.header.last_hop()).map_err(stopped)?;
        let header = &caller.header;
        let own = &self.member.identity;
        if let Some(reason) = own.removal_reason() {
            return Err(Status::failed_precondition(reason));
        }
        let called = LocalMember {
            member: own.member,
            cluster: own.cluster(),
            protocol: own.versions.protocol,
            removed: self.member.state.is_removed(header.from),
            is_hello: greeting,
        };
        let admission = handshake::admit(header, &called).map_err(|error| {
            self.rejection_log.warn(&header.from.to_string(), &error);
            error.status()
        })?;
        if admission == Admission::Join {
            let adopted = own.join(header.cluster).map_err(|e| Status::internal(e.to_string()))?;
            if !adopted {
                return Err(Status::failed_precondition(
                    "this member has just joined another cluster",
                ));
            }
            tracing::info!(cluster = format!("{:016x}", header.cluster.id), "joined a cluster");
        }
        if let Some(session) = &caller.session {
            session.0.lock().get_or_insert(header.last_hop());
        }
        Ok(admission)
    }

    /// Admits a call. Returns a relay if it is for another member.
    fn relay_for(&self, caller: &Caller, greeting: bool) -> Result<Option<Relay>, Status> {
        match self.admit_call(caller, greeting)? {
            Admission::Serve | Admission::Join => Ok(None),
            Admission::Relay => {
                self.check_member(caller.header.from)?;
                self.check_member(caller.header.to)?;
                Ok(Some(Relay::new(&self.member.peers, caller.header, self.shutdown.clone())))
            }
        }
    }

    /// Rejects requests of members that were removed.
    fn check_member(&self, member: MemberId) -> Result<(), Status> {
        if self.handler.is_member(member) {
            return Ok(());
        }
        Err(Status::permission_denied(format!("{member} is not a member of this cluster")))
    }

    /// Handles a unary call.
    pub(crate) async fn unary(
        &self,
        method: Method,
        caller: &Caller,
        request: Frame,
    ) -> Result<Frame, Status> {
        let raft = &self.member.raft;
        if let Some(relay) = self.relay_for(caller, method == Method::Hello)? {
            return relay.unary(method, request).await;
        }
        if matches!(method, Method::Administer | Method::Lease | Method::Ask) {
            self.check_member(caller.header.from)?;
        }
        if matches!(method, Method::Vote | Method::PreVote | Method::TransferLeader) {
            self.member.peers.refuse_excluded(caller.header.from)?;
        }
        match method {
            Method::Hello => {
                let hello: HelloRequest = decode(&request)?;
                if self.handler.is_member(caller.header.from) {
                    self.member
                        .peers
                        .set_announced_address(caller.header.from, &hello.node.peer_address);
                }
                Ok(encode(&self.handler.hello()))
            }
            Method::HeldFiles => Ok(encode(&self.snapshots.held(caller.header.from))),
            Method::Vote => {
                let followed = || raft.metrics().borrow_watched().vote;
                let request = vote_request::read(&request, followed)?;
                let answer = raft.vote(request).await.map_err(stopped)?;
                Ok(encode(&answer))
            }
            Method::PreVote => {
                let mut answer = raft.pre_vote(decode(&request)?).await.map_err(stopped)?;
                // A candidate with a faster disk would give up the vote that it is about to get.
                answer.vote_granted &= !self.member.log.is_election_under_way();
                Ok(encode(&answer))
            }
            Method::TransferLeader => {
                let transfer = decode(&request)?;
                let answer = raft.handle_transfer_leader(transfer).await.map_err(stopped)?;
                Ok(encode(&answer))
            }
            Method::Administer => {
                let change: MembershipRequest = decode(&request)?;
                Ok(encode(&Forwarded::from(self.handler.administer(change).await)))
            }
            Method::Examine => {
                let request = decode(&request)?;
                // A member that was set back may also have forgotten that the leader is a member.
                if !matches!(request, ExamineRequest::Forgotten { .. }) {
                    self.check_member(caller.header.from)?;
                }
                Ok(encode(&self.handler.examine(request).await))
            }
            Method::Ask => {
                let (topic, question): (String, Bytes) = decode(&request)?;
                let answer = self.handler.ask(caller.header.from, &topic, question);
                Ok(encode(&OptionFuture::from(answer).await))
            }
            Method::Lease => {
                let query: LeaseQuery = decode(&request)?;
                Ok(encode(&Forwarded::from(self.handler.lease(query).await)))
            }
        }
    }

    /// Handles a stream. Responses come in the order of the requests.
    pub(crate) fn bidirectional(
        &self,
        what: StreamMethod,
        caller: &Caller,
        frames: Frames,
    ) -> Result<Frames, Status> {
        if let Some(relay) = self.relay_for(caller, false)? {
            return Ok(relay.stream(what, frames));
        }
        let header = caller.header;
        match what {
            StreamMethod::Append => self.append(header, frames),
            StreamMethod::Propose => {
                self.check_member(header.from)?;
                Ok(forward::serve(&self.handler, &self.tasks, header, frames, forward::propose))
            }
            StreamMethod::ReadIndex => {
                self.check_member(header.from)?;
                Ok(forward::serve(&self.handler, &self.tasks, header, frames, forward::read_index))
            }
        }
    }

    fn append(&self, header: CallHeader, frames: Frames) -> Result<Frames, Status> {
        self.refuse_when_full()?;
        let peers = self.member.peers.clone();
        peers.refuse_excluded(header.from)?;
        let (handler, stalls) = (self.handler.clone(), self.member.stall_detector.clone());
        let answered = memory::size(None, Some(0_u64)).map(watch::Sender::new);
        let frames = match &answered {
            Some(count) => backpressure::limit(frames, count.subscribe(), SMALL_UNANSWERED_BYTES),
            None => frames,
        };
        // An invalid message ends the stream, and so does a full disk: the leader opens a new one.
        let requests = tokio_stream::StreamExt::map_while(frames, move |read| {
            pass_between(Step::PeerServe, header.last_hop()).ok()?;
            peers.refuse_excluded(header.from).ok()?;
            stalls.heard_leader();
            if !handler.may_append() {
                return None;
            }
            read.and_then(|frame| decode(&frame)).ok()
        });
        let answers = self
            .appends
            .clone()
            .answer(requests.boxed())
            .inspect(move |_| {
                if let Some(count) = &answered {
                    count.send_modify(|count| *count += 1);
                }
            })
            .map(|answer| answer.map(|answer| encode(&answer)))
            .take_until(self.shutdown.clone().cancelled_owned());
        Ok(answers.boxed())
    }

    /// Rejects entries while the disk is nearly full.
    fn refuse_when_full(&self) -> Result<(), Status> {
        if self.handler.may_append() {
            return Ok(());
        }
        Err(Status::resource_exhausted("the disk of this member is full"))
    }

    /// Receives and installs a snapshot.
    pub(crate) async fn install(&self, caller: &Caller, parts: Frames) -> Result<Frame, Status> {
        if let Some(relay) = self.relay_for(caller, false)? {
            return relay.upload(UploadMethod::InstallSnapshot, parts).await;
        }
        self.refuse_when_full()?;
        self.member.peers.refuse_excluded(caller.header.from)?;
        let (vote, snapshot) = self.snapshots.receive(caller.header.from, parts).await?;
        let index = snapshot.meta.last_log_id.map_or(0, |id| id.index);
        self.handler.record_copy(index).await.map_err(stopped)?;
        let answer =
            self.member.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?;
        Ok(encode(&answer))
    }
}

pub(super) fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
