//! A server follows the orders of `kontiki upgrade`, and passes them on to agents.

use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Method, Request, Response};
use k8s_openapi::api::core::v1::Secret;
use kontiki_api::{Status, user::UserInfo};
use kontiki_apiserver::{Body, Extension};
use kontiki_base::tasks::TaskKind;
use kontiki_client::{Client, Error, Informer, ListOptions, Patch};
use kontiki_json::json;
use kontiki_raft::Store;
use tokio::sync::watch;

use super::Parts;
use crate::{
    server::operations::{MASTERS, encode, forbidden, respond},
    upgrade::{
        node::{CHECK_INTERVAL, Worker},
        orders::{self, Host},
        wire::{self, ORDER_PATH, Order, Report},
    },
};

pub(super) fn start(parts: &Parts<'_>) -> Result<()> {
    let client = parts.client("system:apiserver", &[MASTERS]).with_usual_bookmarks();
    parts.api.extend(ORDER_PATH, Arc::new(AgentOrders(client.clone())));
    let name = &parts.prepared.state.node_name;
    let server = Server {
        name: name.clone(),
        store: parts.base.store.clone(),
        worker: parts.config.with_agent.then(|| Worker::new(name, &client)),
        client,
    };
    let (mut ready, tasks) = (parts.api.ready(), parts.tasks.clone());
    parts.tasks.spawn_infallible(TaskKind::logged("upgrade"), async move {
        let is_ready = async { ready.wait_for(|ready| *ready).await.is_ok() };
        if tasks.shutdown().run_until_cancelled(is_ready).await != Some(true) {
            return;
        }
        let key = wire::secret();
        let only = format!("metadata.name={}", key.name);
        let options = ListOptions::namespace(&key.namespace).fields(&only);
        let secrets = Informer::start::<Secret>(server.client.clone(), options, &tasks);
        let (sender, receiver) = watch::channel(None);
        secrets.on_change(move |change| {
            orders::publish(&sender, change.new.as_deref().and_then(Order::of));
        });
        orders::follow(server, receiver, &tasks);
    });
    Ok(())
}

struct Server {
    name: String,
    client: Client,
    store: Store,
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

    async fn ready(&self) {
        // It waits for a majority, and for this member to have all of their writes.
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

impl AgentOrders {
    async fn answer(&self, user: &UserInfo, request: &Request<Bytes>) -> Result<Vec<u8>, Status> {
        if request.method() != Method::GET || request.uri().path() != ORDER_PATH {
            return Err(Status::no_such_resource());
        }
        let node = user.node_name().ok_or_else(|| forbidden(user, "only nodes fetch orders"))?;
        let key = wire::secret();
        let secret = self.0.find::<Secret>(&key.namespace, &key.name).await;
        let secret = secret.map_err(|error| Status::service_unavailable(error.to_string()))?;
        let mut order = secret.as_ref().and_then(Order::of);
        if let Some(order) = &mut order {
            order.hosts.retain(|host| host == node);
        }
        encode(&order)
    }
}

impl Extension for AgentOrders {
    async fn call(&self, user: &UserInfo, request: Request<Bytes>) -> Response<Body> {
        respond(self.answer(user, &request).await)
    }
}
