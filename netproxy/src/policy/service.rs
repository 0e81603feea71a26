//! Watches policies and, while there are any, pods and namespaces, and writes the rules.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::{core::v1::Namespace, networking::v1::NetworkPolicy};
use kontiki_base::{backoff::Backoff, errors::error_chain, tasks::Tasks};
use kontiki_client::{Client, Error, Informer, ListOptions};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Observed, PodInfo, TABLE, Table, observed::Written};
use crate::{
    command::{self, Error as CommandError},
    metrics::METRICS,
    nftables::TableCheck,
};

/// How often access is asked for that this node does not have: the cluster's first server of this
/// release grants it.
const ACCESS_RETRY: Duration = Duration::from_secs(30);

/// How soon the removal of the table is retried.
const REMOVAL_RETRY: Duration = Duration::from_secs(10);

/// When the kernel has noticed that no element refers to a chain any more.
const CHAIN_RELEASE: Duration = Duration::from_secs(2);

/// Pods that have an address and have not ended.
const LIVING_PODS: &str = "status.phase!=Succeeded,status.phase!=Failed";

/// Pods in one response. The node keeps little of each, so a response takes most of the memory.
const PAGE: u32 = 500;

/// Enforces the policies of the pods of this node.
pub struct Service {
    client: Client,
    observed: Arc<Observed>,
}

impl Service {
    /// Enforces policies with what `client` sees.
    pub fn new(client: Client, observed: Arc<Observed>) -> Service {
        Service { client, observed }
    }

    /// Runs until the tasks are stopped. The rules stay in the kernel. If policies are not to be
    /// enforced, it only removes what an earlier process has left.
    pub async fn run(self, enforced: bool, tasks: Tasks) {
        let running = async {
            match enforced {
                true => self.follow(&tasks).await,
                false => self.remove_table().await,
            }
        };
        tasks.shutdown().run_until_cancelled(running).await;
    }

    async fn follow(&self, tasks: &Tasks) {
        self.wait_for_access().await;
        let all = ListOptions::default();
        let policies = Informer::start::<NetworkPolicy>(self.client.clone(), all, tasks);
        let observed = self.observed.clone();
        policies.on_change(move |change| {
            observed.update(|cluster| cluster.set_policy(&change.key, change.new.as_deref()));
        });
        policies.synced().await;
        loop {
            if self.has_policies() {
                self.enforce(tasks).await;
            }
            // An earlier process may have left the table.
            self.remove_table().await;
            while !self.has_policies() {
                self.observed.changed().await;
            }
        }
    }

    async fn remove_table(&self) {
        while !apply(&format!("add table {TABLE}\ndelete table {TABLE}")).await {
            sleep(REMOVAL_RETRY).await;
        }
        self.observed.set_written(Written::Nothing);
    }

    fn has_policies(&self) -> bool {
        let policies = self.observed.with(|cluster, _| cluster.policies());
        METRICS.policies.set(i64::try_from(policies).unwrap_or(i64::MAX));
        policies > 0
    }

    /// Waits until this node may list policies. Servers of older releases do not allow it.
    async fn wait_for_access(&self) {
        let mut backoff = Backoff::new(Duration::from_millis(100), ACCESS_RETRY);
        loop {
            let one = ListOptions { limit: Some(1), ..ListOptions::default() };
            match self.client.list::<NetworkPolicy>(&one).await {
                Ok(_) => return,
                Err(Error::Api { code: 403, message, .. }) => {
                    tracing::debug!("network policies are not enforced yet: {message}");
                    self.observed.set_written(Written::Nothing);
                    sleep(ACCESS_RETRY).await;
                }
                Err(error) => backoff.failed("list network policies", error_chain(&error)).await,
            }
        }
    }

    /// Enforces policies until there are none.
    async fn enforce(&self, tasks: &Tasks) {
        // Pods that start from now on wait for their rules.
        self.observed.set_written(Written::Rules(0));
        let watches = tasks.child();
        self.watch(&watches).await;
        let mut table = Table::new();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(30));
        let mut check = TableCheck::new(TABLE);
        let mut clean_at = None;
        while self.has_policies() {
            let started = std::time::Instant::now();
            let (text, version) =
                self.observed.with(|cluster, version| (table.change(cluster), version));
            if !text.is_empty() {
                if !apply(&text).await {
                    METRICS.policy_sync_failures.inc();
                    backoff.wait().await;
                    // The state of the kernel is unknown now: write everything again.
                    table = Table::new();
                    continue;
                }
                METRICS.policy_sync_duration.observe(started.elapsed().as_secs_f64());
                METRICS.restricted_pods.set(i64::try_from(table.restricted_pods()).unwrap_or(0));
                check.written();
                backoff.reset();
            }
            self.observed.set_written(Written::Rules(version));
            if table.has_empty_chains() {
                clean_at.get_or_insert_with(|| Instant::now() + CHAIN_RELEASE);
            }
            tokio::select! { biased;
                () = wait_until(clean_at) => {
                    clean_at = None;
                    let text = table.delete_empty_chains();
                    if !text.is_empty() && !apply(&text).await {
                        table = Table::new();
                    }
                }
                () = self.observed.changed() => {}
                () = check.removed() => table = Table::new(),
            }
        }
        watches.stop().await;
        METRICS.restricted_pods.set(0);
        self.observed.with(|cluster, _| cluster.forget_pods());
    }

    /// Starts the informers of pods and namespaces, and waits until they have synced.
    async fn watch(&self, tasks: &Tasks) {
        let living =
            ListOptions { limit: Some(PAGE), ..ListOptions::default() }.fields(LIVING_PODS);
        let pods = Informer::start::<PodInfo>(self.client.clone(), living, tasks);
        let all = ListOptions::default();
        let namespaces = Informer::start::<Namespace>(self.client.clone(), all, tasks);
        pods.synced().await;
        namespaces.synced().await;
        let observed = self.observed.clone();
        namespaces.on_change(move |change| {
            let labels = change.new.as_ref().map(|new| new.metadata.labels.clone());
            let labels = labels.map(Option::unwrap_or_default);
            observed.update(|cluster| cluster.set_namespace(&change.key.name, labels.as_ref()));
        });
        let observed = self.observed.clone();
        pods.on_change(move |change| {
            observed.update(|cluster| cluster.set_pod(&change.key, change.new.as_ref()));
        });
        self.observed.add_dns();
        tracing::info!(pods = pods.len(), "network policies are enforced");
    }
}

async fn wait_until(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Runs a transaction. Returns whether it succeeded.
async fn apply(text: &str) -> bool {
    let result: Result<String, CommandError> = command::run("nft", &["-f", "-"], text).await;
    if let Err(error) = &result {
        tracing::error!("cannot write the rules of network policies: {}", error_chain(error));
    }
    result.is_ok()
}
