//! Restarts one host after the other, and rolls them back at the first failure.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_client::{ListOptions, ObjectKey};
use kontiki_command::output::Output;
use tokio::time::{Instant, sleep};

use super::{
    cluster::Cluster,
    health, plan,
    plan::{Direction, Host, Plan, Role},
    preflight,
};
use crate::{
    node::is_ready,
    orders::retry,
    wire::{Action, HostState},
};

/// The interval between checks of the cluster's health.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How the steps are taken.
pub(super) struct Steps<'a> {
    pub(super) cluster: &'a Cluster<'a>,
    pub(super) timeout: Duration,
    pub(super) settle: Duration,
    pub(super) checks_pods: bool,
}

/// A host that was told to run the new binary.
struct Moved {
    host: Host,
    /// Its process, once that is ready.
    process: Option<String>,
}

/// A closed stdout must not stop an upgrade halfway, so errors are ignored.
fn say(text: &str) {
    let _ = Output.line(text);
}

impl Steps<'_> {
    pub(super) async fn upgrade(&self, plan: &Plan) -> Result<()> {
        let hosts: Vec<Host> = plan.moves().map(|(host, _)| host.clone()).collect();
        // Stage before checking the binaries, so that a restarted service never runs a broken
        // binary.
        let stage = Action::Stage { upgrade: plan.name(&format!("{:.0}", Timestamp::now())) };
        let staged = self.ask_all(&hosts, &stage).await.context("nothing was restarted")?;
        plan.check_binaries().context("nothing was restarted, and the old binary is installed")?;
        let on_trial = staged.iter().filter(|(_, state)| state.on_trial);
        let mut moved: Vec<Moved> =
            on_trial.map(|(host, _)| Moved { host: host.clone(), process: None }).collect();
        if let Err(failure) = self.restart_all(staged, &mut moved).await {
            say(&format!("stopping: {failure:#}"));
            let back = self.take_back(moved.into_iter().map(|one| one.host).collect()).await;
            back.with_context(|| format!("the upgrade has failed ({failure:#})"))?;
            bail!("the upgrade has failed, and all hosts run their old binary again: {failure:#}");
        }
        let incomplete = "the upgrade is not complete; run it again, or go back with --rollback";
        self.ask_all(&hosts, &Action::Commit).await.context(incomplete)?;
        let holds = plan.states().filter(|(host, state)| {
            host.role == Role::Server && (state.holds_cluster_version || hosts.contains(host))
        });
        let servers: Vec<Host> = holds.map(|(host, _)| host.clone()).collect();
        let members = self.cluster.healthy_members(Direction::Forward).await.context(incomplete)?;
        // Wait until all members support the same version. Otherwise one of these servers could
        // raise the cluster version as the leader while the last of the others are on trial.
        if plan::have_one_level(&members) {
            self.ask_all(&servers, &Action::RaiseClusterVersion).await.context(incomplete)?;
        }
        say(&match hosts.len() {
            0 => "nothing to do: no host has a new binary installed".to_owned(),
            count => format!("upgraded {}", hosts_text(count)),
        });
        Ok(())
    }

    pub(super) async fn roll_back(&self, plan: &Plan) -> Result<()> {
        plan.check_binaries().context("nothing was restarted")?;
        let hosts: Vec<Host> = plan.moves().map(|(host, _)| host.clone()).collect();
        let count = hosts.len();
        self.take_back(hosts).await?;
        say(&match count {
            0 => "nothing to do: no host has a binary to go back to".to_owned(),
            count => format!("rolled back {}", hosts_text(count)),
        });
        Ok(())
    }

    /// Restarts the `pending` hosts and records them in `moved`. An error stops the upgrade.
    async fn restart_all(
        &self,
        mut pending: Vec<(Host, HostState)>,
        moved: &mut Vec<Moved>,
    ) -> Result<()> {
        while !pending.is_empty() {
            let leader = plan::leader(&self.cluster.healthy_members(Direction::Forward).await?);
            // Hosts left on trial by an interrupted upgrade come first, because they may not be
            // ready.
            pending.sort_by_key(|(host, state)| {
                (!runs_next(state), plan::rank(host, Direction::Forward, leader.as_deref()))
            });
            let (host, state) = pending.remove(0);
            let pods = self.pods(&host).await?;
            moved.retain(|one| one.host != host);
            moved.push(Moved { host: host.clone(), process: None });
            let process = self.restart(&host, &state).await.context(host.name.clone())?;
            moved.last_mut().expect("it was just added").process = Some(process);
            let deadline = Instant::now() + self.settle;
            loop {
                self.check(moved).await?;
                health::check_pods(&pods, &self.pods(&host).await?).context(host.name.clone())?;
                if Instant::now() >= deadline {
                    break;
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
        Ok(())
    }

    /// Returns the process that runs the new binary.
    async fn restart(&self, host: &Host, before: &HostState) -> Result<String> {
        let next = before.next.as_ref().context("its new binary is gone")?;
        let action = if runs_next(before) {
            Action::AwaitReady
        } else {
            say(&format!("{}: restarting with {next}", host.name));
            let timeout_seconds = self.timeout.as_secs();
            Action::Restart {
                process: before.process.clone(),
                timeout_seconds,
                checked: preflight::newest(),
            }
        };
        let after = self.ask(host, &action).await?;
        if !after.on_trial {
            let failure = after.failure.as_deref().unwrap_or("its service was restarted");
            bail!("the new binary has failed: {failure}");
        }
        say(&format!("{}: ready with {}", host.name, after.running));
        Ok(after.process)
    }

    /// Checks the store, and all hosts that run the new binary.
    async fn check(&self, moved: &[Moved]) -> Result<()> {
        self.cluster.healthy_members(Direction::Forward).await?;
        for Moved { host, process } in moved.iter().filter(|one| one.process.is_some()) {
            let (name, report) = (&host.name, self.cluster.report(host));
            let is_same = report.is_none_or(|report| Some(&report.process) == process.as_ref());
            ensure!(is_same, "{name}: the new binary has exited after it was ready");
            let node = self.cluster.nodes.get(&ObjectKey::new("", name));
            ensure!(node.is_none_or(|node| is_ready(&node)), "{name}: its node is not ready");
        }
        Ok(())
    }

    async fn pods(&self, host: &Host) -> Result<Vec<Pod>> {
        let node = self.cluster.nodes.get(&ObjectKey::new("", &host.name));
        let Some(node) = node.filter(|_| self.checks_pods) else { return Ok(Vec::new()) };
        let options = ListOptions::default().fields(&format!("spec.nodeName={}", node.name()));
        let list = retry(|| self.cluster.client.list::<Pod>(&options)).await;
        Ok(list.context("cannot list pods")?.items)
    }

    /// Rolls hosts back to their previous binary. If an agent fails, the other hosts still roll
    /// back.
    async fn take_back(&self, mut pending: Vec<Host>) -> Result<()> {
        let mut problems = Vec::new();
        while !pending.is_empty() {
            let mut members = self.cluster.healthy_members(Direction::Back).await;
            let leader = members.as_ref().ok().and_then(plan::leader);
            // A stalled server precedes the other servers, whose restarts need its vote.
            let must_wait = |host: &Host| {
                host.role == Role::Server
                    && members
                        .as_ref()
                        .is_ok_and(|list| health::needs_stalled_vote(list, &host.name))
            };
            pending.sort_by_key(|host| {
                (must_wait(host), plan::rank(host, Direction::Back, leader.as_deref()))
            });
            if must_wait(&pending[0]) {
                members = self.cluster.healthy_members(Direction::Forward).await;
            }
            let cluster_version = members.as_ref().map_or(0, |members| members.cluster_version);
            // The restart of a server could leave the store without a majority.
            if let (Role::Server, Err(problem)) = (pending[0].role, members) {
                let names: Vec<&str> = pending.iter().map(|host| host.name.as_str()).collect();
                problems.push(format!("{}: {problem:#}", names.join(", ")));
                break;
            }
            let host = pending.remove(0);
            if let Err(problem) = self.take_one_back(&host, cluster_version).await {
                problems.push(format!("{}: {problem:#}", host.name));
            }
        }
        ensure!(
            problems.is_empty(),
            "some hosts have not gone back ({}); mend that, and run `kontiki upgrade --rollback`",
            problems.join("; ")
        );
        Ok(())
    }

    async fn take_one_back(&self, host: &Host, cluster_version: u32) -> Result<()> {
        let mut state = self.ask(host, &Action::Inspect).await?;
        if let Some(previous) = state.previous {
            ensure!(
                host.role == Role::Agent || state.previous_level >= cluster_version,
                "its previous binary does not understand cluster version {cluster_version}"
            );
            say(&format!("{}: going back to {previous}", host.name));
            state = self.ask(host, &Action::RollBack { process: state.process }).await?;
            ensure!(state.running.digest == previous.digest, "it runs {}", state.running);
        } else {
            // The host has already rolled back by itself.
            state = self.ask(host, &Action::AwaitReady).await?;
        }
        say(&format!("{}: ready with {}", host.name, state.running));
        Ok(())
    }

    async fn ask(&self, host: &Host, action: &Action) -> Result<HostState> {
        let answers = self.cluster.ask(std::slice::from_ref(host), action).await?;
        answers[0].1.state().cloned()
    }

    /// Sends an order to the hosts and returns their states. Fails if any host fails.
    async fn ask_all(&self, hosts: &[Host], action: &Action) -> Result<Vec<(Host, HostState)>> {
        let answers = self.cluster.ask(hosts, action).await?.into_iter();
        let states = answers.map(|(host, answer)| {
            let state = answer.state().context(host.name.clone())?.clone();
            Ok((host, state))
        });
        states.collect()
    }
}

/// Whether a host has the new binary on trial already.
fn runs_next(state: &HostState) -> bool {
    state.on_trial && state.next.as_ref().is_some_and(|next| next.digest == state.running.digest)
}

fn hosts_text(count: usize) -> String {
    format!("{count} host{}", if count == 1 { "" } else { "s" })
}
