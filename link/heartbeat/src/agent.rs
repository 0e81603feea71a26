//! The agent's side: probes its peers, and sends the results to every server as its heartbeat.

mod answers;
mod standings;

use std::{
    collections::VecDeque,
    net::IpAddr,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use kontiki_client::Standings;
use kontiki_tunnel::{Channel, ChannelError, Channels};
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use self::{answers::LatestResponses, standings::Silences};
use crate::{
    WorkTracker,
    fencing::{BootTime, Collector, Deadlines},
    probe::Prober,
    progress::Progress,
    wire::{CHANNEL, Heartbeat, HeartbeatResponse},
};

/// The maximum number of unanswered heartbeats, which bounds the backlog of a paused server.
/// Heartbeats do not wait for responses, so a slow link delays them without lowering their rate.
const UNANSWERED_MAX: usize = 8;
/// The allowance for network delay. A tunnel counts as stalled after two heartbeat intervals plus
/// this time without a response.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(250);
/// Heartbeats replace renewals of the Lease, so they stop when the kubelet has hung for this long.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The heartbeats of one node. Cheap to clone.
#[derive(Clone)]
pub struct Heartbeats {
    latest: watch::Sender<Heartbeat>,
    answers: Arc<Mutex<LatestResponses>>,
    silences: Arc<Mutex<Silences>>,
    standings: watch::Sender<Standings>,
    promises: Collector,
    progress: Progress,
    work: Arc<OnceLock<Arc<WorkTracker>>>,
    replaces_lease: watch::Sender<bool>,
    recipients: watch::Sender<Vec<String>>,
}

impl Heartbeats {
    /// Creates the heartbeats of a node whose machine is probed at `address`.
    pub fn new(address: IpAddr, is_server: bool) -> Heartbeats {
        Heartbeats {
            latest: watch::Sender::new(Heartbeat {
                address,
                is_server,
                echoes: Vec::new(),
                work: None,
            }),
            answers: Arc::default(),
            silences: Arc::default(),
            standings: watch::Sender::default(),
            promises: Collector::default(),
            progress: Progress::default(),
            work: Arc::default(),
            replaces_lease: watch::Sender::new(false),
            recipients: watch::Sender::default(),
        }
    }

    /// Returns whether heartbeats can replace renewals of the Lease: a majority of the voters
    /// answers them, and the controller that judges nodes knows of them.
    pub fn replaces_lease(&self) -> watch::Receiver<bool> {
        self.replaces_lease.subscribe()
    }

    /// Returns how each server answers in comparison with the others.
    pub fn standings(&self) -> watch::Receiver<Standings> {
        self.standings.subscribe()
    }

    /// Changes with each heartbeat. Another channel can then share the heartbeat's packet.
    pub fn beats(&self) -> watch::Receiver<Heartbeat> {
        self.latest.subscribe()
    }

    /// Makes the heartbeats report the node's work, and returns the tracker that they read.
    pub fn report_work(&self) -> Arc<WorkTracker> {
        self.work.get_or_init(Arc::default).clone()
    }

    /// Returns the deadline until which the servers' promises let the node run fenced pods.
    pub fn deadlines(&self) -> Deadlines {
        self.promises.deadlines()
    }

    /// `host:port` of the servers and witnesses, to which the agent has to keep tunnels.
    pub fn recipients(&self) -> watch::Receiver<Vec<String>> {
        self.recipients.subscribe()
    }

    /// Ties heartbeats to the runtime that polls this future: they stop while that runtime hangs.
    /// Never returns.
    pub async fn follow_runtime(self) {
        self.progress.mark_periodically().await;
    }

    /// Registers the heartbeat channel among an agent's channels.
    pub fn register(&self, channels: &mut Channels) {
        let this = self.clone();
        channels.register(CHANNEL, move |mut channel| {
            let this = this.clone();
            async move {
                if let Err(error) = this.exchange(&mut channel).await {
                    tracing::debug!(server = channel.peer, "heartbeats ended: {error}");
                }
            }
        });
    }

    /// Produces heartbeats for `servers` and their witnesses until the future is dropped.
    pub async fn run(self, servers: watch::Receiver<Vec<String>>) {
        let mut prober = Prober::open();
        let mut previous_beat = Instant::now();
        loop {
            let has_majority = self.answers.lock().majority_serves(previous_beat);
            previous_beat = Instant::now();
            let interval = self.beat(&mut prober, &servers);
            let standings =
                self.silences.lock().end_beat(&servers.borrow(), interval, has_majority);
            publish(&self.standings, standings);
            sleep(interval).await;
        }
    }

    /// Produces one heartbeat, and returns the time until the next heartbeat.
    fn beat(&self, prober: &mut Prober, servers: &watch::Receiver<Vec<String>>) -> Duration {
        let answers = self.answers.lock();
        let now = Instant::now();
        let echoes = prober.round(&answers.targets(), now);
        self.latest.send_modify(|heartbeat| {
            heartbeat.echoes = echoes;
            heartbeat.work = self.work.get().map(|work| work.status());
        });
        if let Some(work) = self.work.get() {
            work.set_judged_stale(answers.find_rules_stale());
        }
        publish(&self.replaces_lease, answers.vouch_for_node(now) && answers.servers_judge_nodes());
        let recipients = servers.borrow().iter().cloned().chain(answers.witnesses()).collect();
        publish(&self.recipients, recipients);
        answers.interval()
    }

    async fn exchange(&self, channel: &mut Channel) -> Result<(), ChannelError> {
        let mut latest = self.latest.subscribe();
        latest.mark_changed();
        let mut unanswered = VecDeque::new();
        loop {
            tokio::select! { biased;
                _ = latest.changed(), if unanswered.len() < UNANSWERED_MAX => {
                    if self.progress.has_stalled_for(STALL_MAX) {
                        continue;
                    }
                    let heartbeat = latest.borrow_and_update().clone();
                    unanswered.push_back(BootTime::now());
                    channel.sender.send(&heartbeat).await?;
                }
                answer = channel.receiver.receive::<HeartbeatResponse>() => {
                    let answer = answer?;
                    let Some(sent) = unanswered.pop_front() else { return Ok(()) };
                    if answer.is_stalled {
                        self.silences.lock().record_stall(&channel.peer);
                    } else {
                        self.silences.lock().record_answer(&channel.peer);
                    }
                    let interval = self.record(sent, answer);
                    channel.watchdog.feed(interval * 2 + ANSWER_DELAY_MAX);
                }
            }
        }
    }

    /// Records a server's response, and returns the current heartbeat interval.
    fn record(&self, sent: BootTime, mut answer: HeartbeatResponse) -> Duration {
        if let Some(promise) = answer.promise.take() {
            self.promises.record(sent, promise);
        }
        let mut answers = self.answers.lock();
        answers.record(answer, Instant::now());
        answers.interval()
    }
}

fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    if *sender.borrow() != value {
        sender.send_replace(value);
    }
}
