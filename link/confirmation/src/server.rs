//! The server's side: confirms a node's request when the reports or answers of all nodes allow it.

mod reports;
mod requests;
mod withdrawals;

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use kontiki_base::tasks::OnDrop;
use kontiki_client::{ClusterSize, Pacer};
use kontiki_tunnel::{Channel, ChannelError};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};

use self::requests::{NodeIndex, PendingRequests};
use crate::wire::{
    Ask, ENDPOINTS_MAX, Encoded, PER_NODE_MAX, Reporting, TO_SERVER_BYTES_MAX, ToAgent, ToServer,
};

/// The number of messages from a node after which the server briefly stops reading its channel.
const BURST: usize = 32;
/// The same for reports, which are larger and are read on the thread that answers heartbeats.
const REPORT_BURST: usize = 4;
const BURST_PAUSE: Duration = Duration::from_millis(20);

/// The server's view of pods and nodes.
pub trait Cluster: Send + Sync + 'static {
    /// Returns the addresses of a pod, or `None` unless it is bound to `node`.
    fn pod_addresses(&self, node: &str, namespace: &str, name: &str) -> Option<Vec<IpAddr>>;

    /// Returns the nodes that may send requests to pods, connected or not, sorted by name.
    fn live_nodes(&self) -> Arc<[String]>;
}

/// The reason why a request is not forwarded.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("there are too many questions")]
    TooMany,
    #[error("the pod is not on this node")]
    ForeignPod,
    #[error("the endpoints are too many, or not the pod's")]
    Endpoints,
}

/// The confirmations of one server.
pub struct Server {
    cluster: Box<dyn Cluster>,
    requests: Mutex<PendingRequests>,
    /// Wakes the channels of a node that has a new check.
    wakers: Mutex<HashMap<String, watch::Sender<()>>>,
    report_channels: AtomicU64,
}

impl Server {
    pub fn new(cluster: impl Cluster) -> Arc<Server> {
        let requests = Mutex::default();
        Arc::new(Server {
            cluster: Box::new(cluster),
            requests,
            wakers: Mutex::default(),
            report_channels: AtomicU64::new(0),
        })
    }

    /// Takes the reports of one node until its channel ends.
    pub async fn take_reports(self: Arc<Self>, mut channel: Channel) {
        let node = channel.peer.clone();
        let number = self.report_channels.fetch_add(1, Relaxed);
        let _withdrawal = OnDrop(|| self.requests.lock().withdraw_report(&node, number));
        loop {
            for _ in 0..REPORT_BURST {
                if let Err(error) = self.take_report(&mut channel, number).await {
                    return tracing::debug!(node, "reports have ended: {error}");
                }
            }
            sleep(BURST_PAUSE).await;
        }
    }

    async fn take_report(&self, channel: &mut Channel, number: u64) -> Result<(), ChannelError> {
        let node = &channel.peer;
        match channel.receiver.receive().await? {
            Reporting::Report(Some(report)) => {
                self.requests.lock().record_report(node, number, report);
            }
            Reporting::Report(None) => self.requests.lock().withdraw_report(node, number),
            Reporting::AskLowest => {
                let lowest = self.requests.lock().lowest_revisions();
                channel.sender.send(&lowest).await?;
            }
        }
        Ok(())
    }

    /// Serves the channel of one node until it ends.
    pub async fn serve(self: Arc<Self>, channel: Channel) {
        let Channel { peer: node, mut sender, mut receiver, .. } = channel;
        receiver.limit(TO_SERVER_BYTES_MAX);
        let (outbox, mut outgoing) = mpsc::channel::<ToAgent<Encoded>>(1);
        let (reply, mut confirmed) = mpsc::channel::<u64>(PER_NODE_MAX);
        let read = async {
            let mut index = NodeIndex::new(&node);
            loop {
                for _ in 0..BURST {
                    match receiver.receive::<ToServer>().await {
                        Ok(message) => self.handle(&mut index, message, &reply),
                        Err(error) => return error,
                    }
                }
                sleep(BURST_PAUSE).await;
            }
        };
        let write = async {
            loop {
                let message = tokio::select! { biased;
                    Some(id) = confirmed.recv() => ToAgent::Confirmed(id),
                    Some(checks) = outgoing.recv() => checks,
                };
                if let Err(error) = sender.send(&message).await {
                    return error;
                }
            }
        };
        let error = tokio::select! { biased;
            error = read => error,
            () = self.pass_on(&node, &outbox) => ChannelError::Closed,
            error = write => error,
        };
        tracing::debug!(node, "confirmations have ended: {error}");
    }

    /// Sends a node the checks that it has to answer, including checks created before it connected.
    async fn pass_on(&self, node: &str, outbox: &mpsc::Sender<ToAgent<Encoded>>) {
        let _removal = OnDrop(|| self.remove_waker(node));
        let mut added = self.wakers.lock().entry(node.to_owned()).or_default().subscribe();
        let mut next_id = 0;
        added.mark_changed();
        let mut pacer = Pacer::default();
        let mut index = NodeIndex::new(node);
        while added.changed().await.is_ok() {
            // Delaying checks is safe: at worst, a pod gets no confirmation and stops after its
            // timeout.
            let interval = ClusterSize::batch_interval_for(self.wakers.lock().len());
            pacer.wait_longer_under_load(interval).await;
            added.mark_unchanged();
            let end = self.requests.lock().next_id();
            while next_id < end {
                let checks = self.requests.lock().checks(&mut index, &mut next_id, Instant::now());
                if !checks.is_empty() && outbox.send(ToAgent::Check(checks)).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Removes a node's waker, unless another channel of that node still uses it.
    fn remove_waker(&self, node: &str) {
        let mut wakers = self.wakers.lock();
        if wakers.get(node).is_some_and(watch::Sender::is_closed) {
            wakers.remove(node);
        }
    }

    fn handle(&self, index: &mut NodeIndex<'_>, message: ToServer, reply: &mpsc::Sender<u64>) {
        let node = index.node;
        match message {
            ToServer::Free(ids) => self.requests.lock().confirm(index, &ids),
            ToServer::Ask(ask) => match self.admit(node, &ask) {
                Ok(()) => {
                    let nodes = self.cluster.live_nodes();
                    let asked = self.requests.lock().add(ask, nodes, reply.clone(), Instant::now());
                    let wakers = self.wakers.lock();
                    for waker in asked.iter().filter_map(|node| wakers.get(node)) {
                        waker.send_replace(());
                    }
                }
                Err(refusal) => tracing::debug!(node, pod = ask.pod, "no confirmation: {refusal}"),
            },
        }
    }

    fn admit(&self, node: &str, ask: &Ask) -> Result<(), RequestError> {
        // The request is counted first, so that rejected requests count too.
        if !self.requests.lock().count(node, Instant::now()) {
            return Err(RequestError::TooMany);
        }
        let own = self.cluster.pod_addresses(node, &ask.namespace, &ask.pod);
        let own = own.ok_or(RequestError::ForeignPod)?;
        let endpoints = &ask.removal.endpoints;
        if endpoints.len() > ENDPOINTS_MAX
            || !endpoints.iter().all(|endpoint| own.contains(&endpoint.ip()))
        {
            return Err(RequestError::Endpoints);
        }
        Ok(())
    }
}
