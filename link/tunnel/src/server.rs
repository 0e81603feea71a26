//! The server's side: accepts the tunnels of agents, keeps them by node, and opens their channels.

mod connection;
mod thread;

use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
    time::Duration,
};

use http::{HeaderValue, Response, StatusCode, header, request::Parts};
use hyper::upgrade::OnUpgrade;
use kontiki_base::{
    errors::error_chain,
    tasks::{TaskError, TaskKind, Tasks},
    tls::peer::{PeerCertificates, Validity},
};
use parking_lot::RwLock;
use rustls::pki_types::UnixTime;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub use self::{
    connection::{Failure, Tunnel},
    thread::beside_tunnels,
};
use super::{Channel, Channels, PROTOCOL, channel::Handler};

const TUNNEL: TaskKind = TaskKind::logged("tunnel");
const CHANNEL: TaskKind = TaskKind::logged("channel of a tunnel");

/// The maximum number of tunnels per node. A node normally has one, and two during certificate
/// renewal or after an unnoticed connection loss. It has more only if several server addresses lead
/// to this server.
const PER_NODE_MAX: usize = 4;
/// The age from which a node's oldest tunnel may be displaced by a new tunnel. Otherwise dead
/// tunnels from a flapping link would lock the node out until their pings fail.
const DISPLACE_AFTER: Duration = Duration::from_secs(4);
/// Delay before a channel whose handler has returned is opened again.
const REOPEN_AFTER: Duration = Duration::from_secs(1);

/// The reason why a tunnel request is rejected.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error("the request must upgrade to {PROTOCOL}")]
    Protocol,
    #[error("this connection cannot be upgraded")]
    NotUpgradable,
    #[error("node {0} has too many tunnels to this server")]
    TooMany(String),
}

impl AcceptError {
    /// Returns the status to answer with.
    pub fn status(&self) -> StatusCode {
        match self {
            AcceptError::Protocol | AcceptError::NotUpgradable => StatusCode::BAD_REQUEST,
            AcceptError::TooMany(_) => StatusCode::TOO_MANY_REQUESTS,
        }
    }
}

/// The agents that have a tunnel to this server. Cheap to clone.
#[derive(Clone)]
pub struct Agents {
    state: Arc<RwLock<State>>,
    count: watch::Sender<usize>,
    tasks: Tasks,
}

#[derive(Default)]
struct State {
    by_node: BTreeMap<String, Vec<Entry>>,
    channels: Channels,
    last_id: u64,
}

/// An open tunnel, or a slot for a tunnel that is being opened.
struct Entry {
    id: u64,
    accepted: Instant,
    ended: CancellationToken,
    tunnel: Option<Arc<Tunnel>>,
}

/// A reserved slot in a node's list of tunnels, which is released on drop.
struct Reservation {
    agents: Agents,
    node: String,
    id: u64,
    ended: CancellationToken,
}

impl Agents {
    /// Creates an empty registry. Its tunnels and channels end when `tasks` are stopped.
    pub fn new(tasks: &Tasks) -> Agents {
        Agents { state: Arc::default(), count: watch::Sender::new(0), tasks: beside_tunnels(tasks) }
    }

    /// Accepts an agent's upgrade request, and returns the 101 response. The caller must have
    /// verified that `certificates` belong to `node`. The tunnel is used until the certificate
    /// expires.
    pub fn accept(
        &self,
        node: &str,
        certificates: Option<&PeerCertificates>,
        request: &mut Parts,
    ) -> Result<Response<()>, AcceptError> {
        let protocol = request.headers.get(header::UPGRADE).and_then(|value| value.to_str().ok());
        if !protocol.is_some_and(|protocol| protocol.eq_ignore_ascii_case(PROTOCOL)) {
            return Err(AcceptError::Protocol);
        }
        let agent = request.extensions.remove::<OnUpgrade>().ok_or(AcceptError::NotUpgradable)?;
        let expires = time_left(certificates, UnixTime::now());
        let reservation =
            self.reserve(node).ok_or_else(|| AcceptError::TooMany(node.to_owned()))?;
        self.tasks.spawn_infallible(TUNNEL, async move {
            reservation.ended.run_until_cancelled(reservation.keep(agent, expires)).await;
        });
        let mut response = Response::new(());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(PROTOCOL));
        Ok(response)
    }

    /// Opens the channel `name` on every current and future tunnel whose agent supports it, and
    /// calls `handler`. The handler's future is dropped when the tunnel ends. If the handler
    /// returns, the channel is reopened. A node may have several tunnels at once; its newest tunnel
    /// is the active one. Handlers run [beside the tunnels](beside_tunnels).
    pub fn serve<H, F>(&self, name: &'static str, handler: H)
    where
        H: Fn(Channel) -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let mut state = self.state.write();
        state.channels.register(name, handler);
        for (node, entries) in &state.by_node {
            for entry in entries {
                self.keep_channel(node, entry, name, state.channels.0[name].clone());
            }
        }
    }

    /// Returns the number of open tunnels.
    pub fn count(&self) -> watch::Receiver<usize> {
        self.count.subscribe()
    }

    /// Returns the latest tunnel of a node, preferring responsive tunnels.
    pub fn for_node(&self, node: &str) -> Option<Arc<Tunnel>> {
        let state = self.state.read();
        let latest_first = state.by_node.get(node)?.iter().rev();
        let open: Vec<&Arc<Tunnel>> =
            latest_first.filter_map(|entry| entry.tunnel.as_ref()).collect();
        let chosen = open.iter().find(|tunnel| tunnel.answers()).or(open.first())?;
        Some((*chosen).clone())
    }

    /// Returns the tunnels of up to `number` responsive, eligible nodes whose names follow `node`,
    /// wrapping around at the end.
    pub fn next_after(
        &self,
        node: &str,
        number: usize,
        is_eligible: impl Fn(&str) -> bool,
    ) -> Vec<Arc<Tunnel>> {
        let state = self.state.read();
        let after = state.by_node.range::<str, _>((Excluded(node), Unbounded));
        let before = state.by_node.range::<str, _>((Unbounded, Excluded(node)));
        let others = after.chain(before).filter_map(|(name, entries)| {
            let tunnel = entries.iter().rev().find_map(|entry| entry.tunnel.as_ref())?;
            (tunnel.answers() && is_eligible(name)).then(|| tunnel.clone())
        });
        others.take(number).collect()
    }

    fn keep_channel(&self, node: &str, entry: &Entry, name: &'static str, handler: Handler) {
        let Some(tunnel) = entry.tunnel.clone() else { return };
        let node = node.to_owned();
        let ended = entry.ended.clone();
        self.tasks.spawn_infallible(CHANNEL, async move {
            let keeping = async {
                while let Ok(channel) = tunnel.open_channel(&node, name).await {
                    handler(channel).await;
                    sleep(REOPEN_AFTER).await;
                }
            };
            ended.run_until_cancelled(keeping).await;
        });
    }

    /// Reserves a slot for another tunnel of a node. Returns `None` if the node has too many
    /// tunnels.
    fn reserve(&self, node: &str) -> Option<Reservation> {
        let mut state = self.state.write();
        state.last_id += 1;
        let id = state.last_id;
        let entries = state.by_node.entry(node.to_owned()).or_default();
        let mut latest_first = entries.iter().rev().filter(|entry| !entry.ended.is_cancelled());
        if let Some(oldest) = latest_first.nth(PER_NODE_MAX - 1) {
            if oldest.accepted.elapsed() < DISPLACE_AFTER {
                return None;
            }
            oldest.ended.cancel();
        }
        let ended = self.tasks.shutdown().child_token();
        entries.push(Entry { id, accepted: Instant::now(), ended: ended.clone(), tunnel: None });
        Some(Reservation { agents: self.clone(), node: node.to_owned(), id, ended })
    }
}

impl Reservation {
    /// Registers the tunnel, and runs it until it is lost or its certificate expires. Open
    /// connections through the tunnel survive the expiry.
    async fn keep(&self, agent: OnUpgrade, expires: Duration) {
        let held = async {
            let (tunnel, driver) = Tunnel::start(thread::adopt(agent.await?)?).await?;
            self.fill(tunnel);
            Ok::<(), TaskError>(driver.await?)
        };
        if let Ok(Err(error)) = timeout(expires, held).await {
            tracing::debug!(node = self.node, "tunnel lost: {}", error_chain(&*error));
        }
    }

    fn fill(&self, tunnel: Tunnel) {
        let mut state = self.agents.state.write();
        let State { by_node, channels, .. } = &mut *state;
        let mut entries = by_node.get_mut(&self.node).into_iter().flatten();
        let Some(entry) = entries.find(|entry| entry.id == self.id) else { return };
        entry.tunnel = Some(Arc::new(tunnel));
        self.agents.count.send_modify(|count| *count += 1);
        for (name, handler) in &channels.0 {
            self.agents.keep_channel(&self.node, entry, name, handler.clone());
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.ended.cancel();
        let mut state = self.agents.state.write();
        let Some(entries) = state.by_node.get_mut(&self.node) else { return };
        if entries.iter().any(|entry| entry.id == self.id && entry.tunnel.is_some()) {
            self.agents.count.send_modify(|count| *count -= 1);
        }
        entries.retain(|entry| entry.id != self.id);
        if entries.is_empty() {
            state.by_node.remove(&self.node);
        }
    }
}

/// Returns the time until the node's certificate expires, or zero if it is missing or unreadable.
fn time_left(certificates: Option<&PeerCertificates>, now: UnixTime) -> Duration {
    let leaf = certificates.and_then(|certificates| certificates.0.first());
    let end = leaf.and_then(|leaf| Validity::from_certificate(leaf)).map(|valid| valid.not_after);
    Duration::from_secs(end.map_or(0, |end| end.as_secs().saturating_sub(now.as_secs())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_too_many_displaces_only_an_old_one() {
        let agents = Agents::new(&Tasks::new());
        let held: Vec<_> = (0..PER_NODE_MAX).map(|_| agents.reserve("n1").unwrap()).collect();
        assert!(agents.reserve("n1").is_none());
        assert!(agents.reserve("n2").is_some());
        sleep(DISPLACE_AFTER).await;
        assert!(agents.reserve("n1").is_some());
        let ended: Vec<bool> = held.iter().map(|slot| slot.ended.is_cancelled()).collect();
        assert_eq!(ended, [true, false, false, false]);
    }
}
