//! Forms the cluster, and lets servers join it again.

use std::{fs, ops::RangeInclusive, path::Path};

use anyhow::Result;
use kontiki_lab::{Signal, cluster::Cluster};

use super::{DATA_DIR, Testbed, disk, preload};

/// Few, so that Services compete for them.
pub(crate) const NODE_PORTS: RangeInclusive<u16> = 30080..=30085;

/// Half of the default times for nodes, so that scenarios are short.
const SERVER_FLAGS: [&str; 3] =
    ["--node-monitor-grace-period=20s", "--node-monitor-period=2s", "--service-cidr=10.43.0.0/27"];
const AGENT_FLAGS: [&str; 1] = ["--node-status-update-frequency=5s"];

/// Powers the hosts on, for [`Testbed::new`].
pub(crate) fn build_cluster(servers: usize, workers: usize, binary: &Path) -> Result<Cluster> {
    let ports = format!("--service-node-port-range={}-{}", NODE_PORTS.start(), NODE_PORTS.end());
    Cluster::builder()
        .binary(binary)
        .servers(servers)
        .workers(workers)
        .server_flags(&SERVER_FLAGS)
        .server_flags(&[&format!("--data-dir={DATA_DIR}"), &ports])
        .node_flags(&AGENT_FLAGS)
        .build()
}

impl Testbed {
    /// Starts all servers and agents.
    pub(crate) fn boot(&self, mutation: Option<&str>) -> Result<()> {
        self.boot_with(&[], mutation)
    }

    /// The same with further flags for the servers.
    pub(crate) fn boot_with(&self, flags: &[&str], mutation: Option<&str>) -> Result<()> {
        self.lab().add_segment()?;
        for host in self.hosts() {
            let binary = self.options.upgrade_from.as_ref().unwrap_or(&self.options.binary);
            self.service(host).binary.clone_from(binary);
            self.service(host).arguments = self.cluster.arguments(host)?;
        }
        for server in &self.servers {
            disk::create(self, server)?;
            preload::install(self, server)?;
            let mut service = self.service(server);
            service.arguments.extend(flags.iter().map(|&flag| flag.to_owned()));
            service.environment.extend(mutation.map(|name| ("KONTIKI_MUTATION", name.into())));
        }
        let first = &self.servers[0];
        self.start_as_first(first)?;
        self.hosts().skip(1).try_for_each(|host| self.join(host, first))
    }

    /// Starts a server that joins no other, and waits until it is ready.
    pub(crate) fn start_as_first(&self, server: &str) -> Result<()> {
        self.service(server)
            .environment
            .retain(|name, _| !["KONTIKI_JOIN", "KONTIKI_TOKEN"].contains(name));
        self.start(server)?;
        self.until("the first server", || self.load_credentials(server))?;
        self.until_ready(server)
    }

    pub(crate) fn until_ready(&self, server: &str) -> Result<()> {
        let ready = || self.runtime.block_on(self.get(server, "/readyz")).map(drop);
        self.until(&format!("{server} to be ready"), ready)
    }

    /// Starts a host with the address and the token of a server.
    pub(crate) fn join(&self, host: &str, server: &str) -> Result<()> {
        let mut words = vec!["token", "create"];
        words.extend(self.is_server(host).then_some("--server"));
        let token = self.until("a join token", || self.kontiki(server, &words))?;
        let address = self.lab().host(server)?.address().to_string();
        let variables = [("KONTIKI_JOIN", address.into()), ("KONTIKI_TOKEN", token.trim().into())];
        self.service(host).environment.extend(variables);
        self.start(host)
    }

    /// Kills a server and deletes its data directory.
    pub(crate) fn erase(&self, server: &str) -> Result<()> {
        self.stop(server, Signal::Kill);
        Ok(fs::remove_dir_all(self.path(server, DATA_DIR)?)?)
    }
}
