//! The proxy of a node on real ports, its API server, and pods that do what a test needs.

mod api;
mod peers;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Informer, ListOptions, ObjectKey};
use kontiki_json::{Value, json};
use kontiki_routing::{
    Host, Kind, ListenerId, Match, Route, Rule, Source,
    action::{Action, BackendKey, Destination, Protocol, Settings},
};
use kontiki_testkit::{Wait, ports};
use parking_lot::Mutex;

pub(super) use self::{api::*, peers::*};
use crate::{Objects, Options, Service, current::Current, drain::Drain, named::Names};

pub(super) const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) struct World {
    pub(super) tasks: Tasks,
    pub(super) http: SocketAddr,
    pub(super) https: SocketAddr,
    pub(super) api: Api,
    current: Arc<Mutex<Current>>,
    /// The ports that were seen to listen.
    open: Mutex<Vec<u16>>,
}

/// The settings that vary between single-route tests.
pub(super) struct Setup {
    pub(super) settings: Settings,
    pub(super) protocol: Protocol,
    pub(super) redirect: bool,
}

impl Default for Setup {
    fn default() -> Setup {
        Setup { settings: Settings::default(), protocol: Protocol::Http1, redirect: false }
    }
}

impl World {
    /// Starts a proxy in a cluster with one node, and the IngressClass and GatewayClass `kontiki`.
    /// Gateways share the node's ports.
    pub(super) async fn new() -> World {
        World::with(|_| ()).await
    }

    pub(super) async fn with(change: impl FnOnce(&mut Options)) -> World {
        World::build(cluster(), change, Names::allowing_loopback).await
    }

    /// Starts a world in which addresses in annotations cannot reach loopback, as on a real node.
    pub(super) async fn guarded(change: impl FnOnce(&mut Options)) -> World {
        World::build(cluster(), change, |names| names).await
    }

    pub(super) async fn on(api: Api, change: impl FnOnce(&mut Options)) -> World {
        World::build(api, change, Names::allowing_loopback).await
    }

    async fn build(
        api: Api,
        change: impl FnOnce(&mut Options),
        guard: fn(Names) -> Names,
    ) -> World {
        let tasks = Tasks::new();
        let objects = Objects::default();
        let all = ListOptions::default;
        Informer::fill(&objects.services, api.client(), all(), &tasks);
        Informer::fill(&objects.slices, api.client(), all(), &tasks);
        Informer::fill(&objects.nodes, api.client(), all(), &tasks);
        let [http, https] = ports::reserve().unwrap();
        let mut options = Options {
            node_name: "node".to_owned(),
            http_port: Some(http),
            https_port: Some(https),
            cluster_domain: "cluster.local".to_owned(),
            drain: Drain::new(WAIT_MAX),
            spool_dir: Some(std::env::temp_dir()),
            ..Options::default()
        };
        change(&mut options);
        let service = Service::new(options, api.client(), objects);
        let names = guard(service.names());
        let (proxy, ports) = service.start_proxy(names, &tasks).unwrap();
        let current = Arc::new(Mutex::new(service.watch(proxy, ports, tasks.clone()).await));
        let followed = current.clone();
        let shutdown = tasks.shutdown();
        run(async move {
            shutdown.run_until_cancelled(Current::follow(&followed)).await;
        });
        let [http, https] = [http, https].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let world = World { tasks, http, https, api, current, open: Mutex::default() };
        world.settle().await;
        world
    }

    /// Starts a proxy with the Service `web` of these pods, for all paths of `shop.example`.
    pub(super) async fn start(pods: &[SocketAddr], setup: Setup) -> World {
        let world = World::new().await;
        let key = BackendKey { protocol: setup.protocol, ..world.service("web", pods).await };
        let action = Action {
            settings: Arc::new(setup.settings),
            https_redirect: setup.redirect,
            ..Action::forward(Destination::Backend(key))
        };
        world.serve(vec![Rule { matches: vec![Match::default()], action }]).await;
        world
    }

    /// Injects rules for `shop.example` without an API object, replacing earlier injected rules,
    /// and waits until they are served.
    pub(super) async fn serve(&self, rules: Vec<Rule>) {
        let source = Source { kind: Kind::Ingress, key: ObjectKey::new(NAMESPACE, "web") };
        let hosts = vec![(ListenerId::Ingress, Host::parse("shop.example"))];
        self.current.lock().inject(Route { source, created: None, hosts, rules });
        self.settle().await;
    }

    /// Creates or replaces an object as [`put`] does, and waits until it is served.
    pub(super) async fn apply(&self, object: Value) {
        put(&self.api, object);
        self.settle().await;
    }

    pub(super) async fn delete(&self, kind: &str, namespace: &str, name: &str) {
        let key = ObjectKey::new(namespace, name);
        self.api.with(|objects| objects.remove(Resource::for_kind(kind), &key)).unwrap();
        self.settle().await;
    }

    /// Creates a Service with the TCP port 80, or replaces its pods.
    pub(super) async fn service(&self, name: &str, pods: &[SocketAddr]) -> BackendKey {
        let spec = json!({"ports": [{"port": 80}]});
        put(&self.api, json!({"kind": "Service", "metadata": {"name": name}, "spec": spec}));
        put_endpoints(&self.api, name, pods);
        self.settle().await;
        let service = ObjectKey::new(NAMESPACE, name);
        BackendKey::new(service, "", Protocol::Http1)
    }

    /// Waits until the proxy has applied all objects of the API server, and its ports are
    /// listening.
    pub(super) async fn settle(&self) {
        let wait = Wait::new("the objects are served", WAIT_MAX).every(Duration::from_millis(1));
        let revision = self.api.with(|objects| objects.revision());
        while !self.current.lock().has_passed(revision) {
            wait.again("changes are pending").await.unwrap();
        }
        let wanted = self.current.lock().port_numbers();
        let known = std::mem::replace(&mut *self.open.lock(), wanted.clone());
        for port in wanted.into_iter().filter(|port| !known.contains(port)) {
            while !is_listening(port) {
                wait.again(format!("port {port} is closed")).await.unwrap();
            }
        }
    }

    /// Sends a request over a new connection.
    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> Reply {
        send(self.http, request).await.unwrap()
    }

    pub(super) async fn get(&self, path: &str) -> Reply {
        self.send(get(path)).await
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.tasks.shutdown().cancel();
    }
}

/// Checks in `/proc/net` whether a port is listening. Connecting to it instead would disturb tests
/// that count connections.
fn is_listening(port: u16) -> bool {
    let local = format!(":{port:04X}");
    [("tcp6", "0A"), ("tcp", "0A"), ("udp", "07"), ("udp6", "07")].iter().any(|(file, state)| {
        let table = std::fs::read_to_string(format!("/proc/net/{file}")).unwrap_or_default();
        table.lines().filter(|line| line.contains(&local)).any(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            fields[1].ends_with(&local) && fields[3] == *state
        })
    })
}

/// Settings with a short timeout, for pods that never answer.
pub(super) fn impatient() -> Setup {
    let settings = Settings { read_timeout: Duration::from_millis(100), ..Settings::default() };
    Setup { settings, ..Setup::default() }
}

/// Settings with which bodies without a length reach pods while they arrive.
pub(super) fn streaming() -> Setup {
    let settings = Settings { buffers_requests: false, ..Settings::default() };
    Setup { settings, ..Setup::default() }
}
