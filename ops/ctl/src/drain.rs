//! `kontiki drain`: cordons a node and evicts its pods, each once its replacement is available.
//!
//! [`filter`] chooses the pods. Each round reads the pods again, [`plan`] gives each pod's next
//! step, and [`requests`] carries that step out. All state is in the API, so a second run resumes
//! an interrupted drain.

mod copies;
mod filter;
mod moving_copies;
mod plan;
mod requests;
mod volumes;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, bail};
use clap::Args;
use jiff::Timestamp;
use kontiki_api::{Object, drain::Order, meta};
use kontiki_client::Error;
use kontiki_command::{
    parse_duration,
    session::{Accept, ConnectionArguments},
};
use kontiki_json::Value;
use tokio::time::{sleep, timeout};

use self::{
    filter::Filter,
    plan::Step,
    requests::{Api, EvictionOptions, Owners},
};
use crate::uncordon::{node_name, node_uri, set_unschedulable};

const ROUND: Duration = Duration::from_secs(1);
/// The number of rounds that a pod must wait for the same reason before the reason is printed.
const QUIET_ROUNDS: u32 = 3;

#[derive(Args, Debug)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Name of the node
    #[arg(value_parser = node_name)]
    node: String,
    /// Only pods with these labels, as in app=web,tier!=cache
    #[arg(long, value_name = "LABELS")]
    pod_selector: Option<String>,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    eviction: EvictionOptions,
    /// Evict pods without starting their replacements first
    #[arg(long)]
    no_surge: bool,
    /// Also move the node's local volumes, and its copies of replicated ones, to other nodes
    #[arg(long, conflicts_with_all = ["disable_eviction", "grace_period"])]
    move_volumes: bool,
    /// Give up after this time; 0 waits without a limit
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = parse_duration)]
    timeout: Duration,
    /// Only print what would happen to each pod
    #[arg(long)]
    dry_run: bool,
}

impl Arguments {
    /// A drain of some pods does not prepare the node for being switched off.
    fn waits_for_copies(&self) -> bool {
        self.pod_selector.is_none() && !self.eviction.disable_eviction
    }
}

pub async fn run(arguments: Arguments) -> Result<()> {
    let session = arguments.connection.open()?;
    let node = &arguments.node;
    session.get(&node_uri(node), Accept::Json).await?;
    let mut drain = Drain { api: Api(&session), arguments: &arguments, left: BTreeMap::new() };
    let chosen = drain.choose().await?;
    if arguments.dry_run {
        return drain.preview(&chosen).await;
    }
    set_unschedulable(&session, node, true).await?;
    session.output.line(&format!("node/{node} cordoned"))?;
    // More pods may have been scheduled to the node in the meantime.
    let chosen = drain.choose().await?;
    let volumes = drain.volumes(&chosen).await?;
    for pod in chosen {
        let reason = "it has not been evicted yet".to_owned();
        let progress = Progress { name: filter::name(&pod), reason, rounds: 0 };
        drain.left.insert(meta::uid(&pod).to_owned(), progress);
    }
    let limit = if arguments.timeout.is_zero() { Duration::MAX } else { arguments.timeout };
    let mut obstacle = Some("a volume is still moving".to_owned());
    let work = async {
        volumes::move_all(&session, &volumes, node, arguments.filter.force).await?;
        obstacle = None;
        if !arguments.waits_for_copies() {
            return drain.finish().await;
        }
        // An evicted pod could not run on a copy that is behind.
        copies::wait(&session, node, &mut obstacle).await?;
        drain.finish().await?;
        if arguments.move_volumes {
            moving_copies::move_all(&session, node, &mut obstacle).await?;
        }
        copies::wait(&session, node, &mut obstacle).await
    };
    let outcome = timeout(limit, Box::pin(work)).await;
    let Ok(outcome) = outcome else {
        let left = drain.left.values().map(|pod| format!("pod {}: {}", pod.name, pod.reason));
        let left = obstacle.unwrap_or_else(|| left.collect::<Vec<_>>().join("; "));
        bail!("node {node} is not drained after {limit:?}, and stays cordoned: {left}");
    };
    outcome?;
    session.output.line(&format!("node/{node} drained"))
}

struct Drain<'a> {
    api: Api<'a>,
    arguments: &'a Arguments,
    /// The chosen pods that still exist, by uid.
    left: BTreeMap<String, Progress>,
}

/// What a pod waits for, and for how many rounds.
struct Progress {
    name: String,
    reason: String,
    rounds: u32,
}

impl Drain<'_> {
    /// Returns the pods to evict and the current server time.
    async fn pods(&self) -> Result<(Vec<Value>, Timestamp), Error> {
        let Arguments { node, pod_selector, filter, .. } = self.arguments;
        let mut pods = self.api.pods_of_node(node, pod_selector.as_deref()).await?;
        let now = self.api.now().await?;
        pods.retain(|pod| !filter.skips(pod, now));
        Ok((pods, now))
    }

    async fn choose(&self) -> Result<Vec<Value>> {
        let (pods, _) = self.pods().await?;
        self.arguments.filter.check(&pods)?;
        Ok(pods)
    }

    async fn volumes(&self, pods: &[Value]) -> Result<Vec<String>> {
        let Arguments { node, pod_selector, move_volumes, .. } = self.arguments;
        if !move_volumes {
            return Ok(Vec::new());
        }
        volumes::choose(&self.api, node, pod_selector.is_some().then_some(pods)).await
    }

    async fn preview(&self, pods: &[Value]) -> Result<()> {
        if self.arguments.waits_for_copies()
            && let Some(reason) = copies::find_obstacle(self.api.0, &self.arguments.node).await?
        {
            self.api.0.output.line(&format!("the drain would wait for {reason}"))?;
        }
        for name in self.volumes(pods).await? {
            self.api.0.output.line(&format!("volume {name} would be moved"))?;
        }
        if self.arguments.move_volumes && self.arguments.waits_for_copies() {
            for volume in copies::list(self.api.0, &self.arguments.node).await? {
                self.api.0.output.line(&format!("the copy of {} would be moved", volume.name()))?;
            }
        }
        let mut owners = Owners::new();
        let now = self.api.now().await?;
        for pod in pods {
            let owner = self.api.owner(pod, &mut owners).await?;
            let how = match plan::order(pod, owner, !self.arguments.no_surge, now) {
                Some(Order::BeforeEviction) => " once its replacement is available",
                Some(Order::AfterExit) => ", and replaced once it has exited",
                None => "",
            };
            self.api.0.output.line(&format!("pod {} would be evicted{how}", filter::name(pod)))?;
        }
        Ok(())
    }

    async fn finish(&mut self) -> Result<()> {
        let output = self.api.0.output;
        loop {
            match self.pods().await {
                Ok((pods, now)) => {
                    self.round(&pods, now).await?;
                    if self.left.is_empty() {
                        for name in pods.iter().map(filter::name) {
                            output.note(&format!(
                                "Warning: pod {name} came to the node in spite of the cordon, and stays"
                            ));
                        }
                        return Ok(());
                    }
                }
                Err(error) if error.is_transient() => output.note(&format!("retrying: {error}")),
                Err(error) => return Err(error.into()),
            }
            sleep(ROUND).await;
        }
    }

    async fn round(&mut self, pods: &[Value], now: Timestamp) -> Result<()> {
        let output = self.api.0.output;
        let mut owners = Owners::new();
        for uid in self.left.keys().cloned().collect::<Vec<_>>() {
            let Some(pod) = pods.iter().find(|pod| meta::uid(pod) == uid) else {
                if let Some(gone) = self.left.remove(&uid) {
                    output.line(&format!("pod {} evicted", gone.name))?;
                }
                continue;
            };
            let reason = match self.advance(pod, &mut owners, now).await {
                Ok(None) => continue,
                Ok(Some(reason)) => reason,
                Err(error) => match requests::reason_to_retry(&error) {
                    Some(reason) => reason,
                    None => bail!("cannot evict pod {}: {error}", filter::name(pod)),
                },
            };
            let Some(progress) = self.left.get_mut(&uid) else { continue };
            progress.rounds = if progress.reason == reason { progress.rounds + 1 } else { 1 };
            progress.reason = reason;
            if progress.rounds == QUIET_ROUNDS {
                output.note(&format!("waiting for pod {}: {}", progress.name, progress.reason));
            }
        }
        Ok(())
    }

    /// Takes the next step for a pod. Returns what it waits for, if that is known.
    async fn advance(
        &self,
        pod: &Value,
        owners: &mut Owners,
        now: Timestamp,
    ) -> Result<Option<String>, Error> {
        let owner = self.api.owner(pod, owners).await?;
        match plan::step(pod, owner, !self.arguments.no_surge, now) {
            Step::Request(replacement) => self.api.request(pod, replacement).await.map(|()| None),
            Step::Evict => {
                self.api.evict(pod, &self.arguments.eviction).await?;
                Ok(Some(plan::TERMINATING.to_owned()))
            }
            Step::Wait(reason) => Ok(Some(reason)),
        }
    }
}

#[cfg(test)]
mod tests;
