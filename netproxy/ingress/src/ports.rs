//! Opens ports while there is something to serve, and reports ports that are already in use.

pub(crate) mod holders;
mod socket;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
    sync::Arc,
    time::Duration,
};

use ipnet::IpNet;
use kontiki_base::{
    CancellationToken,
    backoff::{Backoff, retry},
    tasks::{TaskKind, Tasks},
};
use kontiki_routing::listener::Port;
use tokio::sync::{Semaphore, watch};

use self::socket::{Bound, Socket};
use crate::{
    datagrams, drain::ProxyTasks, handover::Handover, listener::TcpPort, proxy::Proxy,
    threads::Turns,
};

pub(crate) struct Options {
    /// The numbers of the shared ports; `None` disables a port.
    pub(crate) http: Option<u16>,
    pub(crate) https: Option<u16>,
    /// Peers whose connections begin with a header of the PROXY protocol.
    pub(crate) proxy_protocol_from: Vec<IpNet>,
    pub(crate) handover: Handover,
}

/// The ports of a node.
#[derive(Clone)]
pub(crate) struct Ports {
    shared: Arc<Shared>,
    wanted: watch::Sender<BTreeSet<Socket>>,
}

/// The state that all ports share.
struct Shared {
    options: Options,
    proxy: Arc<Proxy>,
    flows: Arc<Semaphore>,
}

/// The signals that tell an open port to close, and report when it has closed.
#[derive(Clone)]
struct Closing {
    asked: CancellationToken,
    done: CancellationToken,
}

impl Ports {
    /// Starts without open ports. All ports are closed when the tasks are stopped.
    pub(crate) fn start(
        options: Options,
        proxy: &Arc<Proxy>,
        proxy_tasks: ProxyTasks,
        tasks: &Tasks,
    ) -> Ports {
        let shared = Arc::new(Shared {
            options,
            proxy: proxy.clone(),
            flows: Arc::new(Semaphore::new(datagrams::node_flows_max())),
        });
        let (wanted, changes) = watch::channel(BTreeSet::new());
        tasks.spawn_infallible(
            TaskKind::vital("ingress ports"),
            follow(shared.clone(), changes, proxy_tasks),
        );
        Ports { shared, wanted }
    }

    pub(crate) fn is_any_open(&self) -> bool {
        !self.wanted.borrow().is_empty()
    }

    /// Returns the number of a port on this node, or `None` if it is disabled.
    pub(crate) fn number(&self, port: Port) -> Option<u16> {
        let Options { http, https, .. } = self.shared.options;
        match port {
            Port::Http => http,
            Port::Https => https,
            // A shared port may have been configured within the NodePort range, and then takes
            // precedence.
            Port::Tcp(number) => (![http, https].contains(&Some(number))).then_some(number),
            Port::Udp(number) => Some(number),
        }
    }

    /// Serves these ports and no others. UDP has a socket for each of the node's `addresses`, so that
    /// responses come from the address that a datagram was sent to.
    pub(crate) fn open(&self, ports: &BTreeSet<Port>, addresses: &[IpAddr]) {
        let mut sockets = BTreeSet::new();
        for &port in ports {
            let Some(number) = self.number(port) else { continue };
            if matches!(port, Port::Udp(_)) {
                sockets
                    .extend(addresses.iter().map(|ip| Socket::Udp(SocketAddr::new(*ip, number))));
            } else {
                sockets.insert(Socket::Tcp(port, number));
            }
        }
        self.shared
            .options
            .handover
            .retain(|name| sockets.iter().any(|socket| socket.name() == name));
        self.wanted.send_if_modified(|known| std::mem::replace(known, sockets) != *known);
    }
}

async fn follow(
    shared: Arc<Shared>,
    mut changes: watch::Receiver<BTreeSet<Socket>>,
    proxy_tasks: ProxyTasks,
) {
    let tasks = &proxy_tasks.ports;
    let shutdown = tasks.shutdown();
    let mut open = BTreeMap::<Socket, Closing>::new();
    while let Some(Ok(())) = shutdown.run_until_cancelled(changes.changed()).await {
        let wanted = changes.borrow_and_update().clone();
        for (_, closing) in open.iter().filter(|(socket, _)| !wanted.contains(socket)) {
            closing.asked.cancel();
            closing.done.cancelled().await;
        }
        open.retain(|socket, _| wanted.contains(socket));
        // The threads need file descriptors, which the process may lack for a while.
        let backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        let starting =
            retry(backoff, "start the threads of the Ingress", || ready(proxy_tasks.threads()));
        let Some(threads) = shutdown.run_until_cancelled(starting).await else { break };
        for socket in wanted {
            open.entry(socket).or_insert_with(|| {
                let closing = Closing { asked: shutdown.child_token(), done: Default::default() };
                let _entered = threads.enter_next();
                let serving =
                    serve(socket, shared.clone(), threads.clone(), closing.clone(), tasks.child());
                tasks.spawn_infallible(TaskKind::vital("ingress port"), serving);
                closing
            });
        }
    }
    shared.proxy.challenges.disconnect();
    // The access log and the connections to pods end when the proxy is dropped.
    drop(shared);
    proxy_tasks.finish_short_requests().await;
}

async fn serve(
    socket: Socket,
    shared: Arc<Shared>,
    threads: Arc<Turns>,
    closing: Closing,
    clients: Tasks,
) {
    let asked = closing.asked;
    let done = closing.done.drop_guard();
    let Shared { options, proxy, flows } = &*shared;
    let Some(bound) = asked.run_until_cancelled(socket.bind(&options.handover)).await else {
        return;
    };
    let keeper = options.handover.keep(&socket.name(), bound.as_fd());
    tracing::info!("serving {socket}");
    match bound {
        Bound::Tcp(listener, port, number) => {
            let port = TcpPort::new(proxy.clone(), port, number, &options.proxy_protocol_from);
            asked.run_until_cancelled(port.accept(listener, &threads, &clients)).await;
        }
        Bound::Udp(socket, port) => {
            let socket = Arc::new(socket);
            let serving = clients.run_permanent("ingress UDP port", |_| {
                datagrams::serve(socket.clone(), port, proxy, flows, &clients)
            });
            asked.run_until_cancelled(serving).await;
        }
    }
    match keeper {
        // The next process may want the port.
        Some(keeper) if proxy.tasks.shutdown().is_cancelled() => keeper.detach(),
        Some(keeper) => keeper.kill().await,
        None => {}
    }
    drop(done);
    clients.stop().await;
}
