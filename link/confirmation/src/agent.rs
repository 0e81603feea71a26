//! The node's side: requests confirmations for its own pods, and answers the checks of servers
//! that have no report of this node.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use k8s_openapi::api::core::v1::{Pod, Service};
use kontiki_api::Object;
use kontiki_base::backoff::Backoff;
use kontiki_client::{ClusterSize, ObjectKey, Store};
use kontiki_feed::SliceStore;
use kontiki_tunnel::{Channel, ChannelError};
use parking_lot::Mutex;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout},
};

use crate::{
    endpoints,
    patience::{Awaited, Lag},
    wire::{
        Ask, ENDPOINTS_MAX, IDS_MAX, PER_NODE_MAX, QUESTIONS_MAX, Removal, ToAgent, ToServer,
        lifetime,
    },
};

/// How often open checks are polled. An event for each finished request would slow Ingress down.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
pub(crate) const POLL_MAX: Duration = Duration::from_millis(80);
/// The delay before one more server is asked. The previous server may be gone, or may have no
/// tunnel to some node.
const NEXT_SERVER_AFTER: Duration = Duration::from_millis(300);

type IsFree = dyn Fn(u64, &[SocketAddr]) -> bool + Send + Sync;
/// The queue of requests to one server. Each request comes with a channel for its confirmation.
type Link = mpsc::Sender<(Ask, mpsc::Sender<()>)>;

/// The wait of a terminating pod.
pub struct Withdrawal {
    /// Yields the pod's endpoints once no live node uses them, which may never happen.
    pub confirmed: BoxFuture<'static, Vec<SocketAddr>>,
    /// Ends when the pod has waited for long enough.
    pub patience: BoxFuture<'static, ()>,
    /// The time after which `patience` ends if no node is behind.
    pub usual_limit: Duration,
}

/// The confirmations of one node.
pub struct Agent {
    services: Store<Service>,
    pub(crate) slices: SliceStore,
    pub(crate) size: ClusterSize,
    pub(crate) is_free: Box<IsFree>,
    pub(crate) lag: Lag,
    /// The request queue of each server, oldest first.
    links: Mutex<Vec<(String, Link)>>,
    next_id: AtomicU64,
}

impl Agent {
    /// Creates the agent. `is_free` returns whether this node has applied EndpointSlices up to the
    /// given revision and uses none of the given endpoints. It must return quickly.
    pub fn new(
        services: Store<Service>,
        slices: SliceStore,
        size: ClusterSize,
        is_free: impl Fn(u64, &[SocketAddr]) -> bool + Send + Sync + 'static,
    ) -> Arc<Agent> {
        let links = Mutex::default();
        let next_id = AtomicU64::new(0);
        let is_free = Box::new(is_free);
        Arc::new(Agent { services, slices, size, is_free, lag: Lag::default(), links, next_id })
    }

    /// Returns `None` if the Services are synced and none of them removes the pod on termination.
    pub fn withdrawn(self: &Arc<Self>, pod: &Arc<Pod>) -> Option<Withdrawal> {
        let is_synced = self.services.revision() > 0;
        let services = self.services.namespace(pod.namespace());
        if is_synced && !services.iter().any(|service| endpoints::leaves(pod, service)) {
            return None;
        }
        let (progress, awaited) = watch::channel(Awaited::Nothing);
        let confirmed = self.clone().withdraw(pod.clone(), progress).boxed();
        let agent = self.clone();
        let usual_limit = lifetime(self.size.batch_interval());
        let patience = async move { agent.lag.patience(awaited, usual_limit).await }.boxed();
        Some(Withdrawal { confirmed, patience, usual_limit })
    }

    async fn withdraw(
        self: Arc<Self>,
        pod: Arc<Pod>,
        progress: watch::Sender<Awaited>,
    ) -> Vec<SocketAddr> {
        self.services.synced().await;
        let namespace = pod.namespace();
        let removal = until(&self.size, || {
            let services = self.services.namespace(namespace);
            let slices_of =
                |service: &Service| self.slices.for_service(&ObjectKey::from_object(service));
            // A pod that no slice lists gets no requests, and may never be listed.
            let is_ready = endpoints::is_listed_as_ready(&pod, &services, slices_of);
            progress.send_replace(if is_ready { Awaited::Slices } else { Awaited::Nothing });
            endpoints::removal(&pod, &services, slices_of)
        });
        let removal = removal.await;
        if removal.endpoints.len() > ENDPOINTS_MAX {
            return std::future::pending().await;
        }
        if !removal.endpoints.is_empty() {
            progress.send_replace(Awaited::Revision(removal.revision));
            // This node is checked first. When all pods of a Service terminate, they stay in the
            // rules of every node, so there is no point in sending messages about them.
            until(&self.size, || self.is_free_of(&removal).then_some(())).await;
            let id = self.next_id.fetch_add(1, Relaxed);
            let namespace = namespace.to_owned();
            let pod = pod.name().to_owned();
            self.ask(&Ask { id, namespace, pod, removal: removal.clone() }).await;
        }
        progress.send_replace(Awaited::Nothing);
        removal.endpoints
    }

    fn is_free_of(&self, removal: &Removal) -> bool {
        (self.is_free)(removal.revision, &removal.endpoints)
    }

    /// Asks one server after the other, until any of them confirms.
    async fn ask(&self, ask: &Ask) {
        let (reply, mut confirmed) = mpsc::channel(1);
        let mut asked: Vec<(Link, Instant)> = Vec::new();
        loop {
            // A server forgets a request after its lifetime, but the pod may wait longer.
            asked.retain(|(_, at)| at.elapsed() < lifetime(self.size.batch_interval()));
            let mut links = self.links.lock().clone();
            // All nodes begin with the same server, so that it can batch their requests.
            links.sort_by(|left, right| left.0.cmp(&right.0));
            links.retain(|(_, link)| !asked.iter().any(|(known, _)| known.same_channel(link)));
            let mut latest_first = links.into_iter().rev().map(|(_, link)| link);
            let taken =
                latest_first.find(|link| link.try_send((ask.clone(), reply.clone())).is_ok());
            asked.extend(taken.map(|link| (link, Instant::now())));
            if timeout(NEXT_SERVER_AFTER + 2 * self.size.batch_interval(), confirmed.recv())
                .await
                .is_ok()
            {
                return;
            }
        }
    }

    /// Serves the channel of one server until it ends.
    pub async fn serve(self: Arc<Self>, mut channel: Channel) {
        if let Err(error) = self.exchange(&mut channel).await {
            tracing::debug!(server = channel.peer, "confirmations have ended: {error}");
        }
    }

    async fn exchange(&self, channel: &mut Channel) -> Result<(), ChannelError> {
        let (link, mut requests) = mpsc::channel(PER_NODE_MAX);
        self.links.lock().retain(|(_, link)| !link.is_closed());
        self.links.lock().push((channel.peer.clone(), link));
        let mut waiting: HashMap<u64, mpsc::Sender<()>> = HashMap::new();
        let mut checks: Vec<OpenCheck> = Vec::new();
        let mut earliest = Instant::now();
        let mut next_look = Instant::now();
        loop {
            tokio::select! { biased;
                Some((ask, reply)) = requests.recv() => {
                    waiting.retain(|_, reply| !reply.is_closed());
                    waiting.insert(ask.id, reply);
                    channel.sender.send(&ToServer::Ask(ask)).await?;
                }
                message = channel.receiver.receive::<ToAgent>() => match message? {
                    ToAgent::Check(new) => {
                        let expires = Instant::now() + lifetime(self.size.batch_interval());
                        let new = new.into_iter().take(QUESTIONS_MAX - checks.len());
                        checks.extend(new.map(|(id, removal)| OpenCheck { id, removal, expires }));
                        next_look = earliest;
                    }
                    ToAgent::Confirmed(id) => {
                        if let Some(reply) = waiting.remove(&id) {
                            let _ = reply.try_send(());
                        }
                    }
                },
                () = sleep_until(next_look), if !checks.is_empty() => {
                    let now = Instant::now();
                    let batch_interval = self.size.batch_interval();
                    earliest = now + POLL_INTERVAL.max(batch_interval / 2);
                    // Checks that stay open are answered together with the next batch, if there is
                    // one.
                    next_look = now + POLL_INTERVAL.max(batch_interval * 9 / 8);
                    for ids in self.take_free(&mut checks).chunks(IDS_MAX) {
                        channel.sender.send(&ToServer::Free(ids.to_vec())).await?;
                    }
                }
            }
        }
    }

    fn take_free(&self, checks: &mut Vec<OpenCheck>) -> Vec<u64> {
        let now = Instant::now();
        checks.retain(|check| check.expires > now);
        let free = checks.extract_if(.., |check| self.is_free_of(&check.removal));
        free.map(|check| check.id).collect()
    }
}

struct OpenCheck {
    id: u64,
    removal: Removal,
    expires: Instant,
}

async fn until<T>(size: &ClusterSize, look: impl Fn() -> Option<T>) -> T {
    let mut backoff = Backoff::new(POLL_INTERVAL, POLL_MAX.max(size.batch_interval() / 8));
    loop {
        if let Some(found) = look() {
            return found;
        }
        sleep(backoff.next_exact_delay()).await;
    }
}
