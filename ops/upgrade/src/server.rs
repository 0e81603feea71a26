//! A server follows the orders of `kontiki upgrade`, and passes them on to agents.

use anyhow::Result;
use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Request};
use k8s_openapi::api::core::v1::Secret;
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::ApiServer;
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_client::{Client, Error, Informer, ListOptions, Patch};
use kontiki_json::json;
use kontiki_raft::Store;
use kontiki_routes::{Handler, HandlerResult, Route, calling_node, json, paths::ORDER_PATH};
use tokio::sync::watch;

use crate::{
    node::{CHECK_INTERVAL, Worker},
    orders,
    orders::Host,
    trial, wire,
    wire::{Order, Report},
};

/// Lets the cluster version rise to a limit. It acts when its future is first polled.
pub type AllowVersion = Box<dyn Fn(Option<u32>) -> BoxFuture<'static, ()> + Send + Sync>;

/// Mounts the agents' order endpoint, and follows upgrade orders once the API is ready. `client`
/// must have administrator rights.
pub fn start(
    name: &str,
    with_agent: bool,
    store: &Store,
    allow_version: AllowVersion,
    api: &ApiServer,
    client: &Client,
    tasks: &Tasks,
) {
    let client = client.clone();
    kontiki_routes::mount(api, ORDER_PATH, AgentOrders(client.clone()));
    let server = Server {
        name: name.to_owned(),
        store: store.clone(),
        allow_version,
        worker: with_agent.then(|| Worker::new(name, &client)),
        client,
    };
    let mut ready = api.ready();
    let tasks = tasks.clone();
    tasks.clone().spawn_infallible(TaskKind::logged("upgrade"), async move {
        let is_ready = async { ready.wait_for(|ready| *ready).await.is_ok() };
        if tasks.shutdown().run_until_cancelled(is_ready).await != Some(true) {
            return;
        }
        if trial::admit(&server.client, tasks.shutdown()).await {
            follow(server, &tasks);
        }
    });
}

/// Follows upgrade orders on a witness whose store is ready. `client` connects to the other servers
/// with administrator rights.
pub fn start_witness(
    name: &str,
    store: &Store,
    allow_version: AllowVersion,
    client: &Client,
    tasks: &Tasks,
) {
    let client = client.clone();
    let store = store.clone();
    follow(Server { name: name.to_owned(), store, allow_version, worker: None, client }, tasks);
}

fn follow(server: Server, tasks: &Tasks) {
    let key = wire::secret();
    let only = format!("metadata.name={}", key.name);
    let options = ListOptions::namespace(&key.namespace).fields(&only);
    let secrets = Informer::start::<Secret>(server.client.clone(), options, tasks);
    let (sender, receiver) = watch::channel(None);
    secrets.on_change(move |change| {
        orders::publish(&sender, change.new.as_deref().and_then(Order::from_secret));
    });
    orders::follow(server, receiver, tasks);
}

struct Server {
    name: String,
    client: Client,
    store: Store,
    allow_version: AllowVersion,
    worker: Option<Worker>,
}

#[async_trait]
impl Host for Server {
    fn name(&self) -> &str {
        &self.name
    }

    fn store(&self) -> Option<&Store> {
        Some(&self.store)
    }

    async fn allow_cluster_version(&self, max: Option<u32>) {
        (self.allow_version)(max).await;
    }

    async fn ready(&self) {
        // `/readyz` succeeds once there is a majority and this member has all committed writes.
        while self.client.call(Method::GET, "/readyz", None).await.is_err() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        if let Some(worker) = &self.worker {
            worker.ready().await;
        }
    }

    async fn send(&self, report: &Report) -> Result<(), Error> {
        let value = STANDARD.encode(json!(report).to_string());
        let patch = Patch::Merge(json!({ "data": { wire::report_key(&self.name): value } }));
        self.client.patch::<Secret>(&wire::secret(), patch).await.map(drop)
    }
}

/// Tells a node the current order, without the names of other hosts.
struct AgentOrders(Client);

impl Handler for AgentOrders {
    async fn handle(&self, _: Route, user: &UserInfo, _: &Request<Bytes>) -> HandlerResult {
        let node = calling_node(user)?;
        let key = wire::secret();
        let secret = self.0.find::<Secret>(&key.namespace, &key.name).await;
        let secret = secret.map_err(|error| Status::service_unavailable(error.to_string()))?;
        let mut order = secret.as_ref().and_then(Order::from_secret);
        if let Some(order) = &mut order {
            order.hosts.retain(|host| host == node);
        }
        json(&order)
    }
}
