//! The hosts of the cluster: gives them orders, and waits for their reports.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow};
use futures::{StreamExt, future::join_all, stream};
use http::Method;
use k8s_openapi::api::core::v1::{Node, Secret};
use kontiki_api::Object;
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, Error, Informer, ListOptions, ObjectKey, Patch, Store};
use kontiki_json::{Value, json};
use kontiki_membership::join::wire::MemberStatusList;
use kontiki_routes::paths::MEMBER_STATUS_PATH;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{
    health,
    lock::Lock,
    plan::{Direction, Host, Response, Role},
};
use crate::{
    node::is_ready,
    orders::retry,
    wire,
    wire::{Action, ORDER_ANNOTATION, Order, REPORT_ANNOTATION, Report},
};

/// The maximum number of hosts in one order, and of concurrent requests.
const BATCH_MAX: usize = 64;
/// How long a host may take to confirm an order.
const CONFIRM_MAX: Duration = Duration::from_secs(15);
/// How long a host may take to read or copy its binaries.
const WORK_MAX: Duration = Duration::from_secs(120);
/// How long the store may look unhealthy, as during an election.
const MEMBERS_MAX: Duration = Duration::from_secs(15);
const MEMBERS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The cluster, as the command sees it.
pub(super) struct Cluster<'a> {
    pub(super) client: &'a Client,
    pub(super) nodes: Store<Node>,
    secrets: Store<Secret>,
    changed: watch::Receiver<()>,
    lock: &'a Lock,
    /// How long a restart may take, including a fallback from the new binary to the old one.
    restart_max: Duration,
}

/// The members of the store, each with its own status.
pub(super) async fn members(client: &Client) -> Result<MemberStatusList> {
    let reply = client.call(Method::GET, MEMBER_STATUS_PATH, None).await?;
    serde_json::from_slice(&reply.body).context("the server's list of members")
}

impl<'a> Cluster<'a> {
    pub(super) fn watch(
        client: &'a Client,
        lock: &'a Lock,
        timeout: Duration,
        tasks: &Tasks,
    ) -> Cluster<'a> {
        let key = wire::secret();
        let only = format!("metadata.name={}", key.name);
        let options = ListOptions::namespace(&key.namespace).fields(&only);
        let secrets = Informer::start::<Secret>(client.clone(), options, tasks);
        let nodes = Informer::start::<Node>(client.clone(), ListOptions::default(), tasks);
        let (sender, changed) = watch::channel(());
        let other = sender.clone();
        secrets.on_change(move |_| sender.send_replace(()));
        nodes.on_change(move |_| other.send_replace(()));
        Cluster {
            client,
            nodes,
            secrets,
            changed,
            lock,
            restart_max: timeout * 2 + CONFIRM_MAX * 4,
        }
    }

    pub(super) async fn synced(&self) -> Result<()> {
        let both = async { tokio::join!(self.nodes.synced(), self.secrets.synced()) };
        timeout(WORK_MAX, both).await.map(drop).context("cannot list the nodes")
    }

    /// The members, once all of them respond and have a leader.
    pub(super) async fn healthy_members(&self, direction: Direction) -> Result<MemberStatusList> {
        let deadline = Instant::now() + MEMBERS_MAX;
        loop {
            let asked = timeout(MEMBERS_MAX, members(self.client)).await;
            let list = asked.unwrap_or_else(|_| Err(anyhow!("the API does not respond")));
            match list.and_then(|list| health::check_members(&list, direction).map(|()| list)) {
                Err(_) if Instant::now() < deadline => sleep(MEMBERS_POLL_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    /// Asks all servers, and all agents whose node is ready, for their binaries.
    pub(super) async fn inspect(
        &self,
        members: &MemberStatusList,
    ) -> Result<Vec<(Host, Response)>> {
        let server = |name: &String| Host { name: name.clone(), role: Role::Server };
        let mut hosts: Vec<Host> = members.members.iter().map(|m| server(&m.member.name)).collect();
        let mut agents = self.nodes.list();
        agents.retain(|node| hosts.iter().all(|server| server.name != node.name()));
        let (ready, others): (Vec<_>, Vec<_>) = agents.into_iter().partition(|node| is_ready(node));
        let agent = |node: &Arc<Node>| Host { name: node.name().to_owned(), role: Role::Agent };
        hosts.extend(ready.iter().map(agent));
        let mut answers = self.ask(&hosts, &Action::Inspect).await?;
        answers.extend(others.iter().map(|node| (agent(node), Response::NotReady)));
        Ok(answers)
    }

    /// Gives hosts an order, and waits for their answers.
    pub(super) async fn ask(
        &self,
        hosts: &[Host],
        action: &Action,
    ) -> Result<Vec<(Host, Response)>> {
        let mut answers = Vec::new();
        for batch in hosts.chunks(BATCH_MAX) {
            let id = format!("{:016x}", rand::random::<u64>());
            let names = batch.iter().map(|host| host.name.clone()).collect();
            self.lock
                .order(&Order { id: id.clone(), hosts: names, action: action.clone() })
                .await?;
            let id = &id;
            let answer = async |host: &Host| (host.clone(), self.answer(host, id, action).await);
            answers.extend(join_all(batch.iter().map(answer)).await);
        }
        Ok(answers)
    }

    async fn answer(&self, host: &Host, order: &str, action: &Action) -> Response {
        if host.role == Role::Agent
            && let Err(error) = self.annotate(&host.name, json!({ ORDER_ANNOTATION: order })).await
        {
            return Response::Failed(format!("cannot annotate its Node: {error}"));
        }
        // The only server may restart before its confirmation gets here.
        let (confirm_max, limit) = match action {
            Action::Restart { .. } | Action::RollBack { .. } => {
                (self.restart_max, self.restart_max)
            }
            Action::AwaitReady => (CONFIRM_MAX, self.restart_max),
            _ => (CONFIRM_MAX, WORK_MAX),
        };
        let report = || self.report(host).filter(|report| report.order == order);
        if self.until(confirm_max, report).await.is_none() {
            return Response::Silent;
        }
        match self.until(limit, || report()?.outcome).await {
            Some(Ok(state)) => Response::State(Box::new(state)),
            Some(Err(problem)) => Response::Failed(problem),
            None => Response::Failed(format!("it has not reported for {limit:?}")),
        }
    }

    /// The latest report of a host.
    pub(super) fn report(&self, host: &Host) -> Option<Report> {
        match host.role {
            Role::Server => Report::from_secret(&*self.secrets.get(&wire::secret())?, &host.name),
            Role::Agent => Report::from_node(&*self.nodes.get(&ObjectKey::new("", &host.name))?),
        }
    }

    async fn until<T>(&self, limit: Duration, look: impl Fn() -> Option<T>) -> Option<T> {
        let (deadline, mut changed) = (Instant::now() + limit, self.changed.clone());
        loop {
            if let Some(found) = look() {
                return Some(found);
            }
            timeout_at(deadline, changed.changed()).await.ok()?.ok()?;
        }
    }

    async fn annotate(&self, node: &str, annotations: Value) -> Result<(), Error> {
        let key = ObjectKey::new("", node);
        let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
        retry(|| self.client.patch::<Node>(&key, patch.clone())).await.map(drop)
    }

    /// Removes orders and reports from the Nodes.
    pub(super) async fn remove_annotations(&self) {
        let mut nodes = self.nodes.list();
        nodes.retain(|node| {
            let mut keys = node.metadata.annotations.iter().flat_map(|all| all.keys());
            keys.any(|key| key == ORDER_ANNOTATION || key == REPORT_ANNOTATION)
        });
        let none = json!({ ORDER_ANNOTATION: null, REPORT_ANNOTATION: null });
        let remove = async |node: &Arc<Node>| drop(self.annotate(node.name(), none.clone()).await);
        stream::iter(&nodes).for_each_concurrent(BATCH_MAX, remove).await;
    }
}
