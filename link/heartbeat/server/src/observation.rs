//! Runs in every server and witness: answers heartbeats, probes machines, and reports to the
//! leader.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::FutureExt;
use kontiki_heartbeat::{
    detector::{HeartbeatContent, Observer, TICK},
    probe::Prober,
    progress::Progress,
    wire::{HEARTBEAT_BYTES_MAX, Heartbeat, HeartbeatResponse},
};
use kontiki_raft::{Member, Store};
use kontiki_tunnel::{Channel, ChannelError};
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};

use crate::{fencing::Fencing, metrics};

/// Flow control slows down a node that exceeds its heartbeat rate by this factor.
const RATE_FACTOR_MAX: u32 = 10;
/// Changes of Nodes are batched for this long, because each batch reads all names.
const LIST_PAUSE: Duration = Duration::from_secs(1);
/// How long the main runtime may hang before nodes are told.
const STALL_MAX: Duration = Duration::from_secs(3);

pub(crate) struct Observation {
    store: Store,
    fencing: Arc<Fencing>,
    observer: Mutex<Observer>,
    pub(crate) judges_nodes: OnceLock<bool>,
    /// Whether the process can open no more files.
    lacks_files: AtomicBool,
    pub(crate) progress: Progress,
}

impl Observation {
    pub(crate) fn new(store: Store) -> Observation {
        let fencing = Fencing::start(&store);
        let observer = Mutex::new(Observer::new(Instant::now()));
        Observation {
            store,
            fencing,
            observer,
            judges_nodes: OnceLock::new(),
            lacks_files: AtomicBool::new(false),
            progress: Progress::default(),
        }
    }

    /// Answers a node until its channel ends or it sends something invalid.
    pub(crate) async fn serve(self: Arc<Self>, mut channel: Channel) {
        if let Err(error) = self.exchange(&mut channel).await {
            tracing::debug!(node = channel.peer, "heartbeats ended: {error}");
        }
    }

    async fn exchange(&self, channel: &mut Channel) -> Result<(), ChannelError> {
        channel.receiver.limit(HEARTBEAT_BYTES_MAX);
        let mut earliest = Instant::now();
        loop {
            let heartbeat: Heartbeat = channel.receiver.receive().await?;
            if let Some(rest) = earliest.checked_duration_since(Instant::now()) {
                sleep(rest).await;
            }
            let mut targets = self.record(&channel.peer, &heartbeat);
            // Heartbeats that have piled up while this server was late are answered in one packet.
            let mut count = 1;
            while count < RATE_FACTOR_MAX
                && let Some(next) = channel.receiver.receive().now_or_never()
            {
                targets = self.record(&channel.peer, &next?);
                count += 1;
            }
            let answer = self.answer(&channel.peer, targets);
            let interval = Duration::from_millis(answer.interval_ms.into());
            earliest = Instant::now() + interval * count / RATE_FACTOR_MAX;
            channel.sender.send_copies(&answer, count as usize).await?;
        }
    }

    /// Returns the machines that the node is to probe.
    fn record(&self, node: &str, heartbeat: &Heartbeat) -> Vec<IpAddr> {
        metrics::RECEIVED.inc();
        let Heartbeat { address, is_server, echoes, work } = heartbeat;
        let sign = HeartbeatContent { address: *address, is_server: *is_server, echoes };
        let mut observer = self.observer.lock();
        let targets = observer.heartbeat(node, sign, Instant::now());
        observer.record_work(node, *work);
        targets
    }

    fn answer(&self, node: &str, targets: Vec<IpAddr>) -> HeartbeatResponse {
        let has_stale_rules = self.observer.lock().has_stale_rules(node);
        // A removed member reports no voters or witnesses, because its list of members is no longer
        // updated.
        let members =
            if self.store.removal_reason().is_none() { self.store.members() } else { Vec::new() };
        HeartbeatResponse {
            member: self.store.id().0,
            voters: members.iter().filter(|member| member.voter).map(|voter| voter.id.0).collect(),
            interval_ms: u32::try_from(self.interval().as_millis()).unwrap_or(u32::MAX),
            targets,
            witnesses: members
                .iter()
                .filter_map(Member::witness_address)
                .map(str::to_owned)
                .collect(),
            promise: self.fencing.promise(node),
            judges_nodes: self.judges_nodes.get().copied(),
            has_stale_rules,
            is_stalled: self.progress.has_stalled_for(STALL_MAX) || self.lacks_files.load(Relaxed),
        }
    }

    pub(crate) fn interval(&self) -> Duration {
        self.observer.lock().interval()
    }

    /// Returns the names of this server's suspects, as JSON.
    pub(crate) fn question(&self) -> Bytes {
        let names: Vec<String> = self.observer.lock().report().suspects.into_keys().collect();
        serde_json::to_vec(&names).expect("these are strings").into()
    }

    /// Returns the report for the leader, as JSON.
    pub(crate) fn report(&self, question: &[u8]) -> Bytes {
        let suspects = serde_json::from_slice(question).unwrap_or_default();
        let report = self.observer.lock().report_on(suspects);
        serde_json::to_vec(&report).expect("the keys are strings").into()
    }

    /// Probes machines until the future is dropped.
    pub(crate) async fn probe(self: Arc<Self>) {
        let mut prober = Prober::open();
        let mut canary_prober = Prober::open_for_canaries();
        loop {
            sleep(TICK).await;
            self.lacks_files.store(std::io::pipe().is_err(), Relaxed);
            let now = Instant::now();
            let targets = self.observer.lock().tick(now);
            let canary_targets = self.observer.lock().canary_targets(&targets);
            // Every heartbeat needs the lock, so it is not held while probes are sent.
            let echoes = prober.round(&targets, now);
            let canary_echoes = canary_prober.round(&canary_targets, now);
            let mut observer = self.observer.lock();
            observer.record_probes(echoes);
            observer.record_canaries(&canary_echoes);
            observer.compare_rules(!self.store.is_isolated());
            metrics::set(&metrics::UNPROBED, observer.unprobed().count());
        }
    }

    /// Keeps the names of Nodes current until the future is dropped.
    pub(crate) async fn follow_nodes(
        self: Arc<Self>,
        list: impl Fn() -> BTreeSet<String>,
        mut changes: watch::Receiver<u64>,
    ) {
        let mut known = BTreeSet::new();
        loop {
            let names = list();
            if names != known {
                self.observer.lock().set_nodes(&names, Instant::now());
                known = names;
            }
            sleep(LIST_PAUSE).await;
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
