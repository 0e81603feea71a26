//! Forwards the datagrams of a UDPRoute. Each client address and port is a flow with its own socket
//! to one pod. Nothing is queued: a datagram that a socket cannot accept is dropped.

use std::{
    cell::RefCell,
    collections::HashMap,
    io,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

use kontiki_base::{
    open_files,
    tasks::{TaskKind, Tasks},
};
use kontiki_routing::listener::Port;
use parking_lot::Mutex;
use socket2::{SockRef, Type};
use tokio::{
    net::UdpSocket,
    sync::{OwnedSemaphorePermit, Semaphore},
    task::{JoinHandle, coop::consume_budget},
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    backend::{Backend, InFlight},
    connection::socket_for,
    proxy::Proxy,
    stream_target::Share,
};

const DATAGRAM_BYTES_MAX: usize = 64 << 10;
const FEW_FLOWS: usize = 64;
/// The idle timeout of a flow. A datagram in either direction resets it.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How often flows are checked for a pod or route that is gone.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// Returns the node's limit of flows. Each flow takes one of the host's 28,000 ephemeral ports,
/// which other programs need too.
pub(crate) fn node_flows_max() -> usize {
    open_files::share(10, 16_384)
}

pub(crate) fn port_flows_max() -> usize {
    node_flows_max().div_ceil(4)
}

struct Flow {
    link: Arc<Link>,
    share: Arc<Share>,
    backend: Arc<Backend>,
    endpoint: InFlight,
    responses: JoinHandle<()>,
    _permit: OwnedSemaphorePermit,
}

/// The state that both directions of a flow share.
struct Link {
    pod: UdpSocket,
    used: Mutex<Instant>,
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.responses.abort();
    }
}

/// The flows of one socket.
struct Flows<'a> {
    socket: Arc<UdpSocket>,
    port: Port,
    by_client: HashMap<SocketAddr, Flow>,
    max: usize,
    of_node: &'a Arc<Semaphore>,
    proxy: &'a Proxy,
    tasks: &'a Tasks,
}

/// Serves a socket until the future is dropped.
pub(crate) async fn serve(
    socket: Arc<UdpSocket>,
    port: Port,
    proxy: &Proxy,
    of_node: &Arc<Semaphore>,
    tasks: &Tasks,
) {
    let by_client = HashMap::new();
    let max = port_flows_max();
    let mut flows = Flows { socket, port, by_client, max, of_node, proxy, tasks };
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    let mut sweeps = interval(SWEEP_INTERVAL);
    sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! { biased;
            _ = sweeps.tick(), if !flows.by_client.is_empty() => flows.sweep(),
            received = flows.socket.recv_from(&mut buffer) => {
                if let Ok((count, client)) = received {
                    flows.forward(client, &buffer[..count]).await;
                }
            }
        }
    }
}

impl Flows<'_> {
    async fn forward(&mut self, client: SocketAddr, datagram: &[u8]) {
        if !self.by_client.contains_key(&client)
            && let Some(flow) = self.open(client).await
        {
            self.by_client.insert(client, flow);
        }
        let Some(flow) = self.by_client.get(&client) else { return };
        *flow.link.used.lock() = Instant::now();
        // The send bypasses tokio, which would not write to a new socket until epoll has reported
        // it as writable.
        let sent = SockRef::from(&flow.link.pod).send(datagram);
        if sent.is_err_and(|error| is_unreachable(&error)) {
            flow.backend.avoid(&flow.endpoint.0);
            self.by_client.remove(&client);
        }
    }

    async fn open(&mut self, client: SocketAddr) -> Option<Flow> {
        let share = self.proxy.listeners.stream(self.port)?.choose()?;
        let backend = share.backend(&self.proxy.names).await?;
        let endpoint = backend.choose(&[])?;
        // The node's last flows are reserved for ports with few flows, so that a flooded port
        // cannot take them all.
        let reserve = if self.by_client.len() < FEW_FLOWS { 0 } else { self.max / 2 };
        if self.by_client.len() >= self.max || self.of_node.available_permits() <= reserve {
            self.evict();
        }
        let permit = self.of_node.clone().try_acquire_owned().ok()?;
        let pod = connect(endpoint.0.address).ok()?;
        let link = Arc::new(Link { pod, used: Mutex::new(Instant::now()) });
        let responding = respond(link.clone(), Arc::downgrade(&self.socket), client);
        let responses = self.tasks.spawn_infallible(TaskKind::logged("UDP flow"), responding);
        Some(Flow { link, share, backend, endpoint, responses, _permit: permit })
    }

    /// Evicts the eighth of the flows that have been idle longest. Evicting many at once avoids
    /// sorting all flows for every new client.
    fn evict(&mut self) {
        let all = self.by_client.iter().map(|(client, flow)| (*flow.link.used.lock(), *client));
        let mut all: Vec<_> = all.collect();
        all.sort_unstable();
        for (_, client) in &all[..all.len().div_ceil(8)] {
            self.by_client.remove(client);
        }
    }

    fn sweep(&mut self) {
        let target = self.proxy.listeners.stream(self.port);
        let now = Instant::now();
        self.by_client.retain(|_, flow| {
            now < *flow.link.used.lock() + IDLE_MAX
                && !flow.endpoint.0.is_removed()
                && target.as_ref().is_some_and(|target| target.has(&flow.share))
        });
    }
}

/// Returns whether ICMP has reported the destination of an earlier datagram as unreachable.
fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}

/// Returns a socket that gets datagrams only from the pod.
fn connect(pod: SocketAddr) -> io::Result<UdpSocket> {
    let socket = socket_for(pod, Type::DGRAM)?;
    socket.connect(&pod.into())?;
    UdpSocket::from_std(socket.into())
}

async fn respond(link: Arc<Link>, port: Weak<UdpSocket>, client: SocketAddr) {
    // The flows of a thread share one buffer, because a buffer per flow could add up to a gigabyte.
    thread_local!(static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; DATAGRAM_BYTES_MAX]));
    while link.pod.readable().await.is_ok() {
        BUFFER.with_borrow_mut(|buffer| {
            if let (Ok(count), Some(port)) = (link.pod.try_recv(buffer), port.upgrade()) {
                *link.used.lock() = Instant::now();
                let _ = SockRef::from(&*port).send_to(&buffer[..count], &client.into());
            }
        });
        consume_budget().await;
    }
}
