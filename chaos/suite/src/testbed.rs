//! The cluster under test: hosts of the lab with supervised processes, their clients, the history.
//!
//! Faults are blocking functions on threads of their own, workloads are tasks. All of them run in
//! the lab's network, and reach nothing else.

mod boot;
mod clients;
pub(crate) mod disk;
pub(crate) mod preload;
mod progress;
mod supervisor;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::CancellationToken;
use kontiki_lab::{Lab, cluster::Cluster};
use kontiki_testkit::Wait;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;

use self::progress::Progress;
pub(crate) use self::{
    boot::{Layout, NODE_PORTS, POOL_ADDRESS, cluster_builder},
    clients::bounded,
};
use crate::history::{History, RESTORE_INCREMENT, Seconds};

/// The data directory of a server, on its own disk.
pub(crate) const DATA_DIR: &str = "/var/lib/kontiki/data";

/// The port on which a node answers the health checks of load balancers.
pub(crate) const HEALTH_PORT: u16 = 10256;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What a run needs besides its scenario.
#[derive(Clone)]
pub(crate) struct Options {
    /// The `kontiki` under test.
    pub(crate) binary: PathBuf,
    /// The binary that the cluster runs until its first rolling restart.
    pub(crate) upgrade_from: Option<PathBuf>,
    pub(crate) recovery_limit: Duration,
    /// A label that distinguishes this run's output from that of other runs.
    pub(crate) label: Option<String>,
    pub(crate) interrupted: CancellationToken,
}

pub(crate) struct Testbed {
    pub(crate) options: Options,
    /// The servers that serve APIs, which excludes the witness.
    pub(crate) servers: Vec<String>,
    pub(crate) witness: Option<String>,
    pub(crate) workers: Vec<String>,
    /// The servers with an agent, and the workers.
    pub(crate) nodes: Vec<String>,
    /// Hosts that are not upgraded.
    pub(crate) keep_old: Vec<String>,
    pub(crate) has_partial_faults: bool,
    pub(crate) progress: Progress,
    pub(crate) runtime: Handle,
    services: BTreeMap<String, Mutex<supervisor::Service>>,
    clients: clients::Clients,
    history: Mutex<History>,
    start: Instant,
    /// The lab cluster, which provides the hosts and their command lines. The processes belong to
    /// the supervisor.
    cluster: Cluster,
}

impl Testbed {
    /// Creates a testbed without starting any service.
    pub(crate) fn new(
        cluster: Cluster,
        layout: &Layout,
        options: Options,
        runtime: Handle,
    ) -> Testbed {
        let mut servers = cluster.servers().to_vec();
        let workers = cluster.workers().to_vec();
        let witness = servers.pop_if(|_| layout.witness);
        let nodes = [layout.servers_with_agent.clone(), workers.clone()].concat();
        let names = [cluster.servers(), cluster.workers()].concat();
        let history = History {
            servers: servers.clone(),
            workers: nodes.clone(),
            has_witness: layout.witness,
            has_partial_faults: layout.has_partial_faults,
            ..History::default()
        };
        Testbed {
            progress: Progress::new(options.label.as_deref()),
            options,
            servers,
            witness,
            workers,
            nodes,
            keep_old: layout.keep_old.clone(),
            has_partial_faults: layout.has_partial_faults,
            runtime,
            services: names.into_iter().map(|name| (name, Mutex::default())).collect(),
            clients: clients::Clients::default(),
            history: Mutex::new(history),
            start: Instant::now(),
            cluster,
        }
    }

    pub(crate) fn lab(&self) -> &Lab {
        self.cluster.lab()
    }

    pub(crate) fn now(&self) -> Seconds {
        self.start.elapsed().as_secs_f64()
    }

    pub(crate) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    /// Returns the servers and the witness.
    pub(crate) fn voters(&self) -> &[String] {
        self.cluster.servers()
    }

    /// Returns all hosts: first the voters, then the workers.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = &String> {
        self.voters().iter().chain(&self.workers)
    }

    pub(crate) fn is_server(&self, host: &str) -> bool {
        self.voters().iter().any(|server| server == host)
    }

    /// Returns whether a host has a disk of its own and always runs with the preloaded library.
    fn has_disk(&self, host: &str) -> bool {
        self.has_partial_faults || self.is_server(host)
    }

    /// The server that led the highest term so far.
    pub(crate) fn leader(&self) -> Result<String> {
        let history = self.history();
        let leaders = history.members.iter().filter(|member| member.is_leader);
        let latest =
            leaders.max_by_key(|member| (member.revision / RESTORE_INCREMENT, member.term));
        Ok(latest.context("no server has been the leader")?.server.clone())
    }

    /// Blocks the thread; fails if the run is interrupted.
    pub(crate) fn sleep(&self, time: Duration) -> Result<()> {
        let sleep = async { tokio::time::sleep(time).await };
        let slept = self.runtime.block_on(self.options.interrupted.run_until_cancelled(sleep));
        ensure!(slept.is_some(), "interrupted");
        Ok(())
    }

    /// Repeats an attempt until it succeeds. Reaching the limit for recovery is a violation.
    pub(crate) fn until<T>(&self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let limit = self.options.recovery_limit;
        let wait = Wait::new(what, limit).every(POLL_INTERVAL);
        loop {
            let error = match attempt() {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let pause = self.options.interrupted.run_until_cancelled(wait.next_try());
            if !self.runtime.block_on(pause).context("interrupted")? {
                let error = error.context(format!("waited {limit:?} for {what}"));
                self.history().timeouts.push((self.now(), format!("{error:#}")));
                return Err(error);
            }
        }
    }

    pub(crate) fn run(&self, host: &str, words: &[&str]) -> Result<String> {
        self.lab().host(host)?.run(words)
    }

    /// Runs `kontiki` on a server as the administrator.
    pub(crate) fn kontiki(&self, server: &str, words: &[&str]) -> Result<String> {
        let kubeconfig = format!("KUBECONFIG={DATA_DIR}/admin.kubeconfig");
        let binary = self.options.binary.to_string_lossy();
        let program = ["env", "HOME=/run", &kubeconfig, "timeout", "60", &binary];
        self.run(server, &[&program, words].concat())
    }

    /// A path of a host, as this process reaches it.
    pub(crate) fn path(&self, host: &str, path: &str) -> Result<PathBuf> {
        self.lab().host(host)?.path(path)
    }

    /// Cuts the power of hosts. Those with a disk lose what they have not synced.
    pub(crate) fn power_off(&self, hosts: &[String]) -> Result<()> {
        // All stop before the first is removed, which takes time.
        hosts.iter().for_each(|host| self.freeze(host));
        // The links go down too, because the hosts' kernels and pods would otherwise still respond.
        hosts.iter().try_for_each(|host| self.lab().set_link(host, false))?;
        for host in hosts {
            if self.has_disk(host) {
                disk::shut_down(self, host)?;
            }
            self.lab().power_off(host)?;
        }
        Ok(())
    }

    /// Boots a host and starts its process.
    pub(crate) fn power_on(&self, host: &str) -> Result<()> {
        self.lab().power_on(host)?;
        if self.has_disk(host) {
            disk::mount(self, host)?;
            disk::mount_store(self, host)?;
        }
        self.start(host)
    }
}
