//! Calls to the other members.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use kontiki_base::tasks::{TaskKind, Tasks};
use openraft::raft::{AppendResult, StreamAppendResult};
use parking_lot::Mutex;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, Status};

use super::{
    ExamineRequest, ExamineResponse, LeaseQuery, MembershipRequest,
    acknowledged::{Acknowledged, Acknowledgements},
    addresses::AddressBook,
    attempt::{Attempt, Forwarded},
    decode, encode,
    forward::{ForwardStreams, ReadIndex, StreamRuntime},
    greeting::{HelloRequest, HelloResponse},
    handshake::{ANY_MEMBER, CallHeader, Hop, Rejection},
    proto::Frame,
    route::{Routes, SelectedRoute},
    snapshot::{HeldFiles, RateLimiter},
    transport::{Call, ConnectionClass, Method, Transport},
};
use crate::{
    command::{Proposal, Reply},
    failpoints::{Step, pass_between},
    identity::MemberIdentity,
    metrics,
    raft_types::{MemberNode, TypeConfig},
    stall_detector::StallDetector,
    types::{LeaseStatus, MemberId},
};

/// Timeout of `Hello`.
const HELLO_MAX: Duration = Duration::from_secs(2);
/// How long members of a newer generation of the cluster are not called.
const NEWER_GENERATION_PAUSE: Duration = Duration::from_secs(60);
/// Missed heartbeats in a row after which a member counts as unreachable: about a second.
const MISSED_MAX: u32 = 10;
/// How often a member is told that it has forgotten entries.
const TELL_EVERY: Duration = Duration::from_secs(1);

/// Calls the other members. Clones share connections.
#[derive(Clone)]
pub(crate) struct Peers(Arc<Inner>);

struct Inner {
    identified: Arc<MemberIdentity>,
    transport: Arc<dyn Transport>,
    /// This member's name and addresses.
    own: MemberNode,
    pace: RateLimiter,
    addresses: AddressBook,
    routes: Routes,
    acknowledgements: Acknowledgements,
    stall_detector: Arc<StallDetector>,
    /// Members of a newer generation of the cluster, each with the time until which it is not
    /// called and the reason.
    newer_generations: Mutex<HashMap<MemberId, (Instant, String)>>,
    /// Missed heartbeats in a row, by member.
    missed_heartbeats: Mutex<HashMap<MemberId, u32>>,
    streams: StreamRuntime,
    proposals: ForwardStreams<Proposal>,
    read_indexes: ForwardStreams<ReadIndex>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum HelloError {
    #[error("{}", .0.message())]
    Call(Status),
    #[error("no response within {HELLO_MAX:?}")]
    TimedOut,
}

impl Peers {
    /// Streams run on the runtime in which this is called.
    pub(crate) fn new(
        identified: Arc<MemberIdentity>,
        own: MemberNode,
        snapshot_rate: u64,
        transport: Arc<dyn Transport>,
        stall_detector: Arc<StallDetector>,
        tasks: &Tasks,
    ) -> Peers {
        Peers(Arc::new(Inner {
            identified,
            transport,
            own,
            pace: RateLimiter::new(snapshot_rate),
            addresses: AddressBook::default(),
            routes: Routes::default(),
            acknowledgements: Acknowledgements::default(),
            stall_detector,
            newer_generations: Mutex::default(),
            missed_heartbeats: Mutex::default(),
            streams: StreamRuntime { tasks: tasks.clone(), runtime: Handle::current() },
            proposals: ForwardStreams::default(),
            read_indexes: ForwardStreams::default(),
        }))
    }

    pub(super) fn stall_detector(&self) -> &StallDetector {
        &self.0.stall_detector
    }

    /// Sets a member's address from the membership. Connections to the old address are dropped when
    /// they are used next.
    pub(crate) fn set_configured_address(&self, member: MemberId, address: &str) {
        self.0.addresses.set_configured(member, address);
    }

    /// Sets the other members: they can relay calls.
    pub(crate) fn set_members(&self, others: &[MemberId]) {
        self.0.routes.set_members(others.to_vec());
    }

    pub(crate) fn set_announced_address(&self, member: MemberId, address: &str) {
        if self.0.addresses.set_announced(member, address) {
            tracing::info!(%member, address, "the member has a new address");
        }
    }

    /// All known addresses of other members.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.0.addresses.all()
    }

    /// This member's name and addresses.
    pub(crate) fn own(&self) -> &MemberNode {
        &self.0.own
    }

    /// Counts missed heartbeats, and logs once when a member becomes unreachable and when it is
    /// back.
    pub(super) fn record_heartbeat(&self, member: MemberId, problem: Option<&Status>) {
        let mut missed = self.0.missed_heartbeats.lock();
        let missed = missed.entry(member).or_default();
        match problem {
            None => {
                if std::mem::take(missed) >= MISSED_MAX {
                    tracing::info!(%member, "the member responds again");
                }
            }
            Some(problem) => {
                *missed = missed.saturating_add(1);
                if *missed == MISSED_MAX {
                    tracing::warn!(%member, "the member does not respond: {}", problem.message());
                }
                if *missed >= MISSED_MAX {
                    let failures = &metrics::store().peers.sent_failures;
                    failures.with_label_values(&[member.to_string()]).inc();
                }
            }
        }
    }

    /// Whether a member has missed so many heartbeats that it counts as unreachable.
    pub(super) fn is_silent(&self, member: MemberId) -> bool {
        self.0.missed_heartbeats.lock().get(&member).is_some_and(|missed| *missed >= MISSED_MAX)
    }

    pub(crate) fn acknowledgements(&self) -> &Acknowledgements {
        &self.0.acknowledgements
    }

    /// Fails if Raft's messages must not pass between this member and `other`, because one of them
    /// has forgotten entries.
    pub(super) fn refuse_excluded(&self, other: MemberId) -> Result<(), Status> {
        for member in [self.0.identified.member, other] {
            if self.0.acknowledgements.is_excluded(member) {
                let reason = format!("{member} has forgotten entries, and has to join again");
                return Err(Status::failed_precondition(reason));
            }
        }
        Ok(())
    }

    /// Checks a member's answer to entries or to a heartbeat. The conflict that excludes the member
    /// still passes, so that openraft stops counting the lost entries.
    pub(super) fn check_answer(
        &self,
        before: Acknowledged,
        answer: StreamAppendResult<TypeConfig>,
    ) -> Result<AppendResult<TypeConfig>, Status> {
        let member = before.member;
        self.refuse_excluded(member)?;
        if let Some(index) = self.0.acknowledgements.record(before, &answer) {
            let finding =
                format!("{member} has forgotten entry {index}, which it had acknowledged");
            tracing::error!("{finding}; it counts for no quorum until it has joined again");
            let telling = self.clone().tell_forgotten(member, finding);
            let shutdown = self.0.streams.tasks.shutdown();
            let _runtime = self.0.streams.runtime.enter();
            self.0.streams.tasks.spawn_infallible(TaskKind::logged("exclusion"), async move {
                shutdown.run_until_cancelled(telling).await;
            });
        }
        Ok(answer.map_err(Into::into))
    }

    /// Repeats the finding until the member is removed, because it may be set back once more.
    async fn tell_forgotten(self, member: MemberId, finding: String) {
        let request = ExamineRequest::Forgotten { finding: finding.clone() };
        // This request makes a member of release 0.3.0 join again.
        let fallback = ExamineRequest::HashMismatch { finding, is_minority: true };
        while self.0.routes.is_member(member) {
            let answer = timeout(HELLO_MAX, self.examine(member, &request)).await;
            if matches!(answer, Ok(Err(status)) if status.code() == Code::InvalidArgument) {
                let _ = timeout(HELLO_MAX, self.examine(member, &fallback)).await;
            }
            sleep(TELL_EVERY).await;
        }
    }

    /// The transport for frames.
    pub(super) fn transport(&self) -> &dyn Transport {
        &*self.0.transport
    }

    /// A call to a member on the best route.
    pub(super) fn call(&self, to: MemberId, class: ConnectionClass) -> Result<Call, Status> {
        let SelectedRoute { by, ended, probe } = self.0.routes.select(to);
        if probe {
            self.probe(to);
        }
        let Some(by) = by else {
            let call = self.call_directly(to, class);
            return call.inspect_err(|_| self.0.routes.report(to, None, false));
        };
        let header = CallHeader { hop: Hop::Via(by), ..self.header(to)? };
        let call =
            self.address_call(Call { address: String::new(), class, header, cancelled: ended });
        call.inspect_err(|_| self.0.routes.report(to, Some(by), false))
    }

    /// Builds the call that relays another member's call to its recipient.
    pub(super) fn relay_call(
        &self,
        header: CallHeader,
        class: ConnectionClass,
    ) -> Result<Call, Status> {
        let header = CallHeader { hop: Hop::RelayedBy(self.0.identified.member), ..header };
        self.address_call(Call { address: String::new(), class, header, cancelled: None })
    }

    /// Records the outcome of a call: after failures another route is tried.
    pub(super) fn report(&self, header: &CallHeader, problem: Option<&Status>) {
        let down = problem.is_some_and(|problem| {
            // A member that refuses to relay cannot be used either.
            let away = [Code::Unavailable, Code::Unknown, Code::DeadlineExceeded];
            header.via().is_some() || away.contains(&problem.code())
        });
        self.0.routes.report(header.to, header.via(), !down);
    }

    /// Tests the direct route to a member.
    fn probe(&self, to: MemberId) {
        let (peers, shutdown) = (self.clone(), self.0.streams.tasks.shutdown());
        let _runtime = self.0.streams.runtime.enter();
        self.0.streams.tasks.spawn_infallible(TaskKind::logged("probe"), async move {
            let greeted = peers.send_hello(peers.call_directly(to, ConnectionClass::Forward));
            // The outcome is recorded by the call itself.
            let _ = shutdown.run_until_cancelled(greeted).await;
        });
    }

    fn call_directly(&self, to: MemberId, class: ConnectionClass) -> Result<Call, Status> {
        let header = self.header(to)?;
        self.address_call(Call { address: String::new(), class, header, cancelled: None })
    }

    /// Sets the address of the next hop of a call.
    fn address_call(&self, call: Call) -> Result<Call, Status> {
        let to = call.header.next_hop();
        pass_between(Step::PeerCall, to).map_err(|error| Status::unavailable(error.to_string()))?;
        let address = self.0.addresses.get(to);
        let address = address
            .ok_or_else(|| Status::unavailable(format!("the address of {to} is not known")))?;
        if let Some((until, reason)) = self.0.newer_generations.lock().get(&to)
            && Instant::now() < *until
        {
            return Err(Status::unavailable(reason));
        }
        Ok(Call { address, ..call })
    }

    fn header(&self, to: MemberId) -> Result<CallHeader, Status> {
        let identified = &self.0.identified;
        if let Some(reason) = identified.removal_reason() {
            return Err(Status::failed_precondition(reason));
        }
        let cluster = identified.cluster().ok_or_else(|| {
            Status::failed_precondition("this member has not been added to a cluster yet")
        })?;
        Ok(CallHeader {
            protocol: identified.versions.protocol,
            cluster,
            from: identified.member,
            to,
            hop: Hop::Direct,
        })
    }

    /// Handles a rejection that concerns more than its call.
    pub(super) fn handle_rejection(&self, by: MemberId, status: Status) -> Status {
        match Rejection::from_status(&status) {
            Some(Rejection::Removed) => {
                self.0
                    .identified
                    .mark_removed(&format!("it was removed from its cluster, says member {by}"));
            }
            Some(Rejection::StaleGeneration) => {
                let reason = status.message().to_owned();
                tracing::error!(
                    member = %by,
                    "the cluster was restored or recovered without this member, which has to join \
                     it again with an empty data folder: {reason}"
                );
                let until = Instant::now() + NEWER_GENERATION_PAUSE;
                self.0.newer_generations.lock().insert(by, (until, reason));
            }
            None => {}
        }
        status
    }

    /// Calls a unary method.
    pub(super) async fn unary(
        &self,
        to: MemberId,
        class: ConnectionClass,
        method: Method,
        request: Frame,
    ) -> Result<Frame, Status> {
        let call = self.call(to, class)?;
        let header = call.header;
        let answer = self.0.transport.unary(call, method, request).await;
        self.report(&header, answer.as_ref().err());
        answer.map_err(|status| self.handle_rejection(to, status))
    }

    /// Sends `Hello` to a member.
    pub(crate) async fn hello(&self, to: MemberId) -> Result<HelloResponse, HelloError> {
        self.send_hello(self.call(to, ConnectionClass::Forward)).await
    }

    /// Sends `Hello` to whichever member is at an address. This call does not make that member join
    /// the cluster.
    pub(crate) async fn hello_at(&self, address: &str) -> Result<HelloResponse, HelloError> {
        let address = address.to_owned();
        let call = self.header(ANY_MEMBER).map(|header| Call {
            address,
            class: ConnectionClass::Forward,
            header,
            cancelled: None,
        });
        self.send_hello(call).await
    }

    /// Opens the connections to a member in advance, so that requests after an election wait for no
    /// handshake. Errors are ignored: the next request reports them.
    pub(crate) async fn connect(&self, to: MemberId) {
        for class in [ConnectionClass::Append, ConnectionClass::Forward] {
            let _ = self.send_hello(self.call(to, class)).await;
        }
    }

    async fn send_hello(&self, call: Result<Call, Status>) -> Result<HelloResponse, HelloError> {
        let exchange = async {
            let call = call?;
            let header = call.header;
            let to = header.to;
            let hello = encode(&HelloRequest { node: self.0.own.clone() });
            let answer = self.0.transport.unary(call, Method::Hello, hello).await;
            if to != ANY_MEMBER {
                self.report(&header, answer.as_ref().err());
            }
            decode(&answer.map_err(|status| self.handle_rejection(to, status))?)
        };
        timeout(HELLO_MAX, exchange)
            .await
            .map_err(|_| HelloError::TimedOut)?
            .map_err(HelloError::Call)
    }

    /// The files that a member holds of an interrupted snapshot transfer.
    pub(super) async fn held_files(&self, to: MemberId) -> HeldFiles {
        let response =
            self.unary(to, ConnectionClass::Snapshot, Method::HeldFiles, Frame::default());
        match timeout(HELLO_MAX, response).await {
            Ok(Ok(answer)) => decode(&answer).unwrap_or_default(),
            _ => HeldFiles::new(),
        }
    }

    /// The rate limit for snapshots.
    pub(super) fn pace(&self) -> RateLimiter {
        self.0.pace.clone()
    }

    /// Forwards a proposal to the leader.
    pub(crate) async fn propose(&self, to: MemberId, proposal: &Proposal) -> Attempt<Reply> {
        self.0.proposals.send(self, &self.0.streams, to, proposal.clone()).await
    }

    /// Requests a read index from the leader.
    pub(crate) async fn read_index(&self, to: MemberId) -> Attempt<u64> {
        self.0.read_indexes.send(self, &self.0.streams, to, ReadIndex).await
    }

    /// Calls `Examine`.
    pub(crate) async fn examine(
        &self,
        member: MemberId,
        request: &ExamineRequest,
    ) -> Result<ExamineResponse, Status> {
        let response =
            self.unary(member, ConnectionClass::Forward, Method::Examine, encode(request));
        decode(&response.await?)
    }

    /// Calls `Ask`; `None` if the member has no handler for the topic.
    pub(crate) async fn ask(
        &self,
        to: MemberId,
        topic: &str,
        question: Bytes,
    ) -> Result<Option<Bytes>, Status> {
        let request = encode(&(topic, question));
        decode(&self.unary(to, ConnectionClass::Forward, Method::Ask, request).await?)
    }

    /// Requests a membership change from the leader.
    pub(crate) async fn change_membership(
        &self,
        to: MemberId,
        what: &MembershipRequest,
    ) -> Attempt<()> {
        response(self.unary(to, ConnectionClass::Forward, Method::Administer, encode(what)).await)
    }

    /// Queries the leader about a lease; `None` if there is no such lease.
    pub(crate) async fn lease(
        &self,
        to: MemberId,
        query: LeaseQuery,
    ) -> Attempt<Option<LeaseStatus>> {
        response(self.unary(to, ConnectionClass::Forward, Method::Lease, encode(&query)).await)
    }
}

fn response<T: serde::de::DeserializeOwned>(answer: Result<Frame, Status>) -> Attempt<T> {
    let forwarded = answer.and_then(|answer| decode::<Forwarded<T>>(&answer));
    match forwarded {
        Ok(forwarded) => forwarded.into(),
        Err(status) => Attempt::Retry(status.message().to_owned()),
    }
}
