//! A network that delays, reorders and loses messages, and is partitioned, as determined by the
//! seed.
//!
//! It behaves like TCP below gRPC: a stream keeps its order or breaks; messages that a partition
//! delays arrive when it heals, or the connection is closed. Concurrent calls are not ordered, and
//! a response can be lost after its request was applied.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout_at},
};
use tonic::Status;

use super::{dice::Dice, gate::Gate, trace::Trace};
use crate::{
    peer::{
        Call, Caller, Frame, Frames, Method, Outgoing, Service, StreamMethod, Transport,
        UploadMethod,
    },
    types::MemberId,
};

/// An unresponsive connection is closed after this time.
const GIVEN_UP_AFTER: Duration = Duration::from_secs(3);
/// Frames in flight in one stream.
const IN_FLIGHT_MAX: usize = 64;

#[derive(Clone, Copy, Debug)]
pub(super) struct NetworkConditions {
    pub(super) least: Duration,
    pub(super) most: Duration,
    /// Connections that break, per ten thousand messages.
    pub(super) breaks: u64,
    /// Messages that take a hundred times as long, per ten thousand.
    pub(super) stragglers: u64,
}

impl NetworkConditions {
    /// A quiet local network.
    pub(super) const FAIR: NetworkConditions = NetworkConditions {
        least: Duration::from_micros(50),
        most: Duration::from_micros(500),
        breaks: 0,
        stragglers: 0,
    };
}

/// All hosts and the links between them.
#[derive(Clone)]
pub(super) struct Network {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    trace: Trace,
}

struct State {
    dice: Dice,
    weather: NetworkConditions,
    listening: BTreeMap<String, Endpoint>,
    /// Blocked directions.
    blocked: BTreeSet<(usize, usize)>,
    /// The connections between hosts, with the addresses that were used.
    sessions: BTreeMap<(usize, usize), MemberId>,
}

#[derive(Clone)]
struct Endpoint {
    host: usize,
    service: Arc<Service>,
    gate: Gate,
}

/// The path of one message.
enum Transit {
    Arrives(Instant),
    Breaks(Instant),
}

fn broken(reason: &str) -> Status {
    Status::unavailable(reason)
}

impl Network {
    pub(super) fn new(dice: Dice, trace: Trace) -> Network {
        let state = State {
            dice,
            weather: NetworkConditions::FAIR,
            listening: BTreeMap::new(),
            blocked: BTreeSet::new(),
            sessions: BTreeMap::new(),
        };
        Network { state: Arc::new(Mutex::new(state)), changed: Arc::default(), trace }
    }

    pub(super) fn set_weather(&self, weather: NetworkConditions) {
        self.state.lock().weather = weather;
    }

    /// Blocks all messages from one host to another.
    pub(super) fn block(&self, from: usize, to: usize) {
        self.state.lock().blocked.insert((from, to));
    }

    pub(super) fn heal(&self) {
        self.state.lock().blocked.clear();
        self.changed.notify_waiters();
    }

    /// Serves a process at an address.
    pub(super) fn listen(&self, address: &str, host: usize, service: Service, gate: Gate) {
        let endpoint = Endpoint { host, service: Arc::new(service), gate };
        self.state.lock().listening.insert(address.to_owned(), endpoint);
    }

    /// Ends a process: its address is free, and its connections break.
    pub(super) fn gone(&self, host: usize) {
        let mut reports = Vec::new();
        {
            let mut state = self.state.lock();
            state.listening.retain(|_, endpoint| endpoint.host != host);
            let sessions = std::mem::take(&mut state.sessions);
            for ((from, to), member) in sessions {
                if from == host
                    && let Some(endpoint) = state.at(to)
                {
                    reports.push((endpoint, from, member));
                } else if to != host {
                    state.sessions.insert((from, to), member);
                }
            }
        }
        for (endpoint, from, member) in reports {
            let network = self.clone();
            endpoint.gate.clone().start(async move {
                if network.pass(from, endpoint.host).await.is_ok() {
                    endpoint.service.lost().report(member);
                }
            });
        }
    }

    fn fate(&self) -> Transit {
        let mut state = self.state.lock();
        let NetworkConditions { least, most, breaks, stragglers } = state.weather;
        let mut delay = state.dice.time(least, most);
        if state.dice.chance(stragglers) {
            delay *= 100;
        }
        let due = Instant::now() + delay;
        if state.dice.chance(breaks) { Transit::Breaks(due) } else { Transit::Arrives(due) }
    }

    /// Waits while the direction is blocked.
    async fn open(&self, from: usize, to: usize) -> Result<(), Status> {
        let given_up = Instant::now() + GIVEN_UP_AFTER;
        loop {
            let changed = self.changed.notified();
            if !self.state.lock().blocked.contains(&(from, to)) {
                return Ok(());
            }
            timeout_at(given_up, changed).await.map_err(|_| broken("keep-alive timed out"))?;
            // A lost packet is sent again a little later.
            let pause = self.state.lock().dice.millis(0, 200);
            sleep(pause).await;
        }
    }

    async fn pass(&self, from: usize, to: usize) -> Result<(), Status> {
        match self.fate() {
            Transit::Arrives(due) => {
                sleep_until(due).await;
                self.open(from, to).await
            }
            Transit::Breaks(due) => {
                sleep_until(due).await;
                self.report_lost(from, to);
                Err(broken("connection reset"))
            }
        }
    }

    /// Reports a broken connection to a host.
    fn report_lost(&self, from: usize, to: usize) {
        let (endpoint, member) = {
            let mut state = self.state.lock();
            (state.at(to), state.sessions.remove(&(from, to)))
        };
        if let (Some(endpoint), Some(member)) = (endpoint, member) {
            endpoint.service.lost().report(member);
        }
    }

    /// Carries a stream of frames in order: the first part runs at the sender, the second at the
    /// receiver.
    fn pipe(
        &self,
        from: usize,
        to: usize,
        what: &'static str,
        mut input: impl Stream<Item = Result<Frame, Status>> + Send + Unpin + 'static,
    ) -> (BoxFuture<'static, ()>, Frames) {
        let (sender, receiver) = mpsc::channel(IN_FLIGHT_MAX);
        let network = self.clone();
        let pump = async move {
            let mut last = Instant::now();
            loop {
                let frame = tokio::select! { biased;
                    () = sender.closed() => return,
                    frame = input.next() => frame,
                };
                let ends = !matches!(frame, Some(Ok(_)));
                let fate = network.fate();
                let (Transit::Arrives(due) | Transit::Breaks(due)) = fate;
                last = last.max(due);
                let frame = match fate {
                    Transit::Arrives(_) => frame,
                    Transit::Breaks(_) => {
                        network.report_lost(from, to);
                        Some(Err(broken("connection reset")))
                    }
                };
                if sender.send((last, frame)).await.is_err() || ends {
                    return;
                }
            }
        };
        let network = self.clone();
        let output = futures::stream::unfold(Some(receiver), move |receiver| {
            let network = network.clone();
            async move {
                let mut receiver = receiver?;
                // Its sender was killed.
                let gone = (Instant::now(), Some(Err(broken("connection closed"))));
                let (due, frame) = receiver.recv().await.unwrap_or(gone);
                sleep_until(due).await;
                let frame = match network.open(from, to).await {
                    Ok(()) => frame?,
                    Err(status) => Err(status),
                };
                network.trace_frame(from, to, what, frame.as_ref());
                let rest = frame.is_ok().then_some(receiver);
                Some((frame, rest))
            }
        });
        (Box::pin(pump), output.boxed())
    }

    fn trace_frame(&self, from: usize, to: usize, what: &str, frame: Result<&Frame, &Status>) {
        match frame {
            Ok(frame) => {
                let bytes: &Bytes = &frame.payload;
                let checksum = crc32fast::hash(bytes);
                let line = format_args!("{from}>{to} {what} {} {checksum:08x}", bytes.len());
                self.trace.line(line);
            }
            Err(status) => {
                self.trace.line(format_args!("{from}>{to} {what} {}", status.message()));
            }
        }
    }

    /// The process that listens on an address.
    fn endpoint(&self, call: &Call, from: usize) -> Result<Endpoint, Status> {
        let mut state = self.state.lock();
        let endpoint = state.listening.get(&call.address).cloned();
        let endpoint = endpoint.ok_or_else(|| broken("connection refused"))?;
        state.sessions.insert((from, endpoint.host), call.header.last_hop());
        Ok(endpoint)
    }

    /// The host of an address, even if no process listens.
    fn host_of(address: &str) -> Result<usize, Status> {
        let host = address.strip_prefix("host-").and_then(|host| host.split(':').next());
        host.and_then(|host| host.parse().ok()).ok_or_else(|| broken("unknown host"))
    }
}

impl State {
    fn at(&self, host: usize) -> Option<Endpoint> {
        self.listening.values().find(|endpoint| endpoint.host == host).cloned()
    }
}

/// The network as one process sees it.
pub(super) struct SimTransport {
    pub(super) network: Network,
    pub(super) host: usize,
    pub(super) gate: Gate,
}

/// Cancels abandoned requests in some cases, and completes them in others.
struct Abandoned {
    work: tokio::task::AbortHandle,
    noticed: bool,
}

impl Drop for Abandoned {
    fn drop(&mut self) {
        if self.noticed {
            self.work.abort();
        }
    }
}

impl SimTransport {
    /// Delivers a call to the process at its address; returns the host and the service.
    async fn reach(&self, call: &Call) -> Result<(usize, Endpoint), Status> {
        let to = Network::host_of(&call.address)?;
        self.network.pass(self.host, to).await?;
        Ok((to, self.network.endpoint(call, self.host)?))
    }

    /// Executes a request on the other host, and returns the response.
    async fn remote<T, F>(&self, endpoint: &Endpoint, work: F) -> Result<T, Status>
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let task = endpoint.gate.start(async move {
            let _ = sender.send(work.await);
        });
        let noticed = self.network.state.lock().dice.chance(5_000);
        let _abandoned = Abandoned { work: task.abort_handle(), noticed };
        receiver.await.map_err(|_| broken("connection closed"))
    }
}

impl Transport for SimTransport {
    fn unary(
        &self,
        call: Call,
        method: Method,
        question: Frame,
    ) -> BoxFuture<'_, Result<Frame, Status>> {
        Box::pin(async move {
            let (network, from) = (&self.network, self.host);
            let (to, endpoint) = self.reach(&call).await?;
            let what = format!("{method:?}?");
            network.trace_frame(from, to, &what, Ok(&question));
            let service = endpoint.service.clone();
            let caller = Caller::new(call.header);
            let answered = self
                .remote(&endpoint, async move { service.unary(method, &caller, question).await });
            let answer = answered.await?;
            network.pass(to, from).await?;
            let what = format!("{method:?}!");
            network.trace_frame(to, from, &what, answer.as_ref());
            answer
        })
    }

    fn stream(
        &self,
        call: Call,
        what: StreamMethod,
        questions: Outgoing,
    ) -> BoxFuture<'_, Result<Frames, Status>> {
        Box::pin(async move {
            let (network, from) = (&self.network, self.host);
            let (to, endpoint) = self.reach(&call).await?;
            let (asked, answered) = match what {
                StreamMethod::Append => ("append?", "append!"),
                StreamMethod::Propose => ("propose?", "propose!"),
                StreamMethod::ReadIndex => ("read index?", "read index!"),
            };
            let (pump, frames) = network.pipe(from, to, asked, questions.map(Ok));
            self.gate.start(pump);
            let caller = Caller::new(call.header);
            let service = endpoint.service.clone();
            let opened = async move { service.bidirectional(what, &caller, frames) };
            let answers = self.remote(&endpoint, opened).await??;
            let (pump, answers) = network.pipe(to, from, answered, answers);
            endpoint.gate.start(pump);
            network.pass(to, from).await?;
            Ok(answers)
        })
    }

    fn upload(
        &self,
        call: Call,
        what: UploadMethod,
        parts: Outgoing,
    ) -> BoxFuture<'_, Result<Frame, Status>> {
        Box::pin(async move {
            let (network, from) = (&self.network, self.host);
            let (to, endpoint) = self.reach(&call).await?;
            let (pump, parts) = network.pipe(from, to, "upload?", parts.map(Ok));
            self.gate.start(pump);
            let caller = Caller::new(call.header);
            let service = endpoint.service.clone();
            let answered = self.remote(&endpoint, async move {
                match what {
                    UploadMethod::InstallSnapshot => service.install(&caller, parts).await,
                }
            });
            let answer = answered.await?;
            network.pass(to, from).await?;
            network.trace_frame(to, from, "upload!", answer.as_ref());
            answer
        })
    }
}
