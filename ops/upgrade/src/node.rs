//! How an agent gets its orders, and when a worker is ready after a restart.

use std::{
    net::Ipv4Addr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use async_trait::async_trait;
use http::Method;
use jiff::Timestamp;
use k8s_openapi::api::{coordination::v1::Lease, core::v1::Node};
use kontiki_base::tasks::{OnDrop, Tasks};
use kontiki_client::{Client, Error, ObjectKey, Patch, Store};
use kontiki_json::json;
use kontiki_routes::paths::ORDER_PATH;
use rustix::process::{WaitOptions, waitpid};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::{
    orders,
    orders::{Host, UPGRADE, retry},
    process::Process,
    watchdog,
    wire::{ORDER_ANNOTATION, Order, REPORT_ANNOTATION, Report},
};

/// The interval between checks of a host that is not ready.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The timeout of one readiness check.
const CHECK_MAX: Duration = Duration::from_secs(5);

/// The worker of this process.
pub struct Worker {
    name: String,
    client: Client,
    renewals: Renewals,
}

/// Tells this process's renewals of the node's Lease from those of the previous process.
struct Renewals {
    started: Timestamp,
    first_seen: OnceLock<Timestamp>,
}

impl Renewals {
    fn since(started: Timestamp) -> Renewals {
        Renewals { started, first_seen: OnceLock::new() }
    }

    fn is_own(&self, renewed: Timestamp) -> bool {
        // If the clock was set back after the start, only a change of the Lease shows a renewal.
        renewed >= self.started || renewed != *self.first_seen.get_or_init(|| renewed)
    }
}

impl Worker {
    /// Called before its kubelet starts.
    pub fn new(name: &str, client: &Client) -> Worker {
        let renewals = Renewals::since(Timestamp::now());
        Worker { name: name.to_owned(), client: client.clone(), renewals }
    }

    async fn is_ready(&self) -> bool {
        // The Node's `Ready` condition may date from the previous process, so check the Lease too.
        // It is read first, so that renewals before the proxy is healthy count too.
        let lease = self.client.get::<Lease>("kube-node-lease", &self.name).await;
        let renewed = lease.ok().and_then(|lease| lease.spec?.renew_time);
        renewed.is_some_and(|time| self.renewals.is_own(time.0))
            && proxy_is_healthy().await.unwrap_or(false)
            && self.client.get::<Node>("", &self.name).await.is_ok_and(|node| is_ready(&node))
    }
}

#[async_trait]
impl Host for Worker {
    fn name(&self) -> &str {
        &self.name
    }

    fn store(&self) -> Option<&kontiki_raft::Store> {
        None
    }

    async fn ready(&self) {
        while timeout(CHECK_MAX, self.is_ready()).await != Ok(true) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn send(&self, report: &Report) -> Result<(), Error> {
        let annotations = json!({ REPORT_ANNOTATION: json!(report).to_string() });
        let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
        self.client.patch::<Node>(&ObjectKey::new("", &self.name), patch).await.map(drop)
    }
}

/// Whether a Node has the condition `Ready`.
pub fn is_ready(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Whether the proxy of this process has written its rules.
async fn proxy_is_healthy() -> std::io::Result<bool> {
    let Some(address) = kontiki_netproxy::Options::default().health_listen else { return Ok(true) };
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).await?;
    stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n").await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b" 200"))
}

/// Follows the orders for an agent. It uses the Nodes that the proxy watches anyway.
pub fn follow_orders(worker: Worker, nodes: &Store<Node>, tasks: &Tasks) {
    let announced = Arc::new(Notify::new());
    let (wake, name) = (announced.clone(), worker.name.clone());
    nodes.on_change(move |change| {
        let order = |node: &Option<Arc<Node>>| {
            node.as_ref()?.metadata.annotations.as_ref()?.get(ORDER_ANNOTATION).cloned()
        };
        if change.key.name == name && order(&change.old) != order(&change.new) {
            wake.notify_one();
        }
    });
    let (sender, receiver) = watch::channel(None);
    let input = (worker.client.clone(), announced, sender);
    tasks.spawn_permanent("upgrade orders", input, |(client, announced, sender), _| async move {
        // A failing attempt may have consumed a notification, so it notifies again to make the next
        // attempt fetch the order.
        let _announce_again = OnDrop(|| announced.notify_one());
        loop {
            announced.notified().await;
            orders::publish(&sender, Box::pin(fetch(&client)).await);
        }
    });
    orders::follow(worker, receiver, tasks);
}

async fn fetch(client: &Client) -> Option<Order> {
    match retry(|| client.call(Method::GET, ORDER_PATH, None)).await {
        Ok(reply) => serde_json::from_slice(&reply.body).ok()?,
        Err(error) => {
            tracing::info!("cannot fetch the order of `kontiki upgrade`: {error}");
            None
        }
    }
}

/// Reaps what this process has started while it ran another binary, such as containerd.
pub fn reap_inherited_children(tasks: &Tasks) {
    for &child in Process::current().iter().flat_map(|process| &process.inherited) {
        let Ok(exit) = watchdog::watch(child) else {
            continue;
        };
        let shutdown = tasks.shutdown();
        tasks.spawn_infallible(UPGRADE, async move {
            if shutdown.run_until_cancelled(exit.readable()).await.is_some() {
                let _ = waitpid(Some(child), WaitOptions::NOHANG);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_counts_although_the_clock_was_set_back() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert!(Renewals::since(at(5000)).is_own(at(5001)));
        let renewals = Renewals::since(at(5000));
        let seen = [4990, 4990, 1400].map(|second| renewals.is_own(at(second)));
        assert_eq!(seen, [false, false, true]);
    }
}
