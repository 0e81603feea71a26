//! A test cluster of real store members that accept tunnels, and an agent that only sends
//! heartbeats.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Empty;
use kontiki_base::{
    https::{self, Limits, Peer, RequestBody, Serve},
    pki::{Authority, CertificateRequest, Usage},
    tasks::{TaskKind, Tasks},
    tls::{self, ClientCertificates, Roots},
};
use kontiki_heartbeat::agent::Heartbeats;
use kontiki_heartbeat_server::Liveness;
use kontiki_raft::{PeerTls, Start, Store, Timing, Tuning};
use kontiki_testkit::{eventually, ports};
use kontiki_tunnel::{Channels, Destinations, agent, server::Agents};
use tokio::{net::TcpListener, sync::watch};

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30);
pub(crate) const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub(crate) const TASK: TaskKind = TaskKind::logged("test");

pub(crate) struct Server {
    pub(crate) store: Store,
    pub(crate) liveness: Liveness,
    pub(crate) address: String,
    pub(crate) tasks: Tasks,
    peer_address: String,
    _directory: tempfile::TempDir,
}

/// A port that treats every client as the node `n1`.
struct Port(Agents);

impl Serve for Port {
    type Connection = Peer;
    type Body = Empty<Bytes>;

    fn connected(&self, peer: Peer) -> Peer {
        peer
    }

    async fn handle(
        self: Arc<Self>,
        peer: Peer,
        request: Request<RequestBody>,
    ) -> Response<Empty<Bytes>> {
        let accepted = self.0.accept("n1", peer.certificates.as_ref(), &mut request.into_parts().0);
        accepted.unwrap().map(|()| Empty::new())
    }
}

impl Server {
    async fn start(authority: &Authority, start: Start) -> Server {
        let directory = tempfile::tempdir().unwrap();
        let tasks = Tasks::new();
        let request = CertificateRequest::serving("server", Vec::new(), vec![LOCAL], Usage::Peer);
        let identity = authority.issue(&request).unwrap();
        let roots = Roots { pem: authority.certificate_pem.clone() };
        let clients = ClientCertificates::Requested;
        let tls = tls::server_config(identity.clone(), &roots, clients, &[b"http/1.1"]).unwrap();
        let listener = TcpListener::bind((LOCAL, 0)).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let [port] = ports::reserve().unwrap();
        let listen = SocketAddr::new(LOCAL, port);
        let options = kontiki_raft::Options {
            data_dir: directory.path().join("store"),
            name: format!("s{port}"),
            listen,
            peer_address: listen.to_string(),
            api_address: address.clone(),
            client_address: String::new(),
            tls: PeerTls { identity: identity.into(), roots },
            timing: Timing::default(),
            tuning: Tuning::default(),
            start,
        };
        let store = Box::pin(Store::open(options, &tasks)).await.unwrap();
        let agents = Agents::new(&tasks);
        let liveness = Liveness::start(&store, &agents, &tasks);
        liveness.set_judges_nodes(true);
        let options = https::Options::new(Limits::new(TASK, 16));
        let port = https::Service::new(options, Arc::new(Port(agents)));
        tasks.spawn_infallible(TASK, port.run(listener, tls, tasks.clone()));
        let peer_address = listen.to_string();
        Server { store, liveness, address, tasks, peer_address, _directory: directory }
    }

    pub(crate) fn leads(&self) -> bool {
        self.store.leadership().borrow().fence.is_some()
    }

    pub(crate) async fn stop(self) {
        self.store.shutdown().await.unwrap();
        self.tasks.stop().await;
    }
}

pub(crate) struct Cluster {
    pub(crate) servers: Vec<Server>,
    authority: Authority,
}

impl Cluster {
    pub(crate) async fn start(size: usize) -> Cluster {
        let authority = Authority::generate("test").unwrap();
        let mut servers = vec![Server::start(&authority, Start::Bootstrap).await];
        let first = servers[0].store.clone();
        first.ready().await.unwrap();
        for _ in 1..size {
            let server = Server::start(&authority, Start::Join).await;
            first.add_member(first.member_at(&server.peer_address).await.unwrap()).await.unwrap();
            servers.push(server);
        }
        let voters = || first.members().iter().filter(|member| member.voter).count();
        eventually("all members vote", WAIT_MAX, async || voters() == size).await.unwrap();
        Cluster { servers, authority }
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.servers.iter().map(|server| server.address.clone()).collect()
    }

    /// Keeps tunnels with these channels until the returned tasks are stopped.
    pub(crate) fn connect(&self, channels: Channels, to: watch::Receiver<Vec<String>>) -> Tasks {
        let request = CertificateRequest::client("system:node:n1", Some("system:nodes"));
        let options = agent::Options {
            roots: Roots { pem: self.authority.certificate_pem.clone() },
            credentials: self.authority.issue(&request).unwrap().into(),
            destinations: Destinations { node: Vec::new(), pods: Vec::new() },
        };
        let service = agent::Service::new(options).unwrap().with_channels(channels);
        let tasks = Tasks::new();
        tasks.spawn_infallible(TASK, service.run(to, tasks.clone()));
        tasks
    }

    /// Sends heartbeats until the returned tasks are stopped.
    pub(crate) fn start_agent(&self, servers: Vec<String>) -> (Heartbeats, Tasks) {
        let heartbeats = Heartbeats::new(LOCAL, false);
        let mut channels = Channels::default();
        heartbeats.register(&mut channels);
        let tasks = self.connect(channels, heartbeats.recipients());
        let beating = heartbeats.clone().run(watch::channel(servers).1);
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(TASK, async move {
            shutdown.run_until_cancelled(beating).await;
        });
        (heartbeats, tasks)
    }

    /// Waits until the leader has verdicts on exactly these nodes, and the other servers none.
    pub(crate) async fn until_overdue(&self, nodes: &[&str]) {
        let agrees = |server: &Server| {
            let verdicts = server.liveness.verdicts().borrow().clone();
            assert!(!verdicts.values().any(|verdict| verdict.is_unreachable()), "{verdicts:?}");
            let names: Vec<&str> = verdicts.keys().map(String::as_str).collect();
            if server.leads() { names == nodes } else { names.is_empty() }
        };
        let all =
            async || self.servers.iter().any(Server::leads) && self.servers.iter().all(agrees);
        eventually(format!("{nodes:?} are overdue"), WAIT_MAX, all).await.unwrap();
    }

    pub(crate) async fn stop(self) {
        for server in self.servers {
            server.stop().await;
        }
    }
}
