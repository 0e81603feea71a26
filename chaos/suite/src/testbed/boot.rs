//! Forms the cluster, and lets servers join it again.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    path::Path,
};

use anyhow::{Result, ensure};
use kontiki_lab::{
    Signal,
    cluster::{Builder, Cluster},
};

use super::{DATA_DIR, Testbed, disk, preload};

/// The NodePort range is small, so that Services compete for ports.
pub(crate) const NODE_PORTS: RangeInclusive<u16> = 30080..=30085;

/// The only address in the pool of a run with partial faults.
pub(crate) const POOL_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 99, 0, 200));

/// The hosts of a cluster, and their roles.
#[derive(Default)]
pub(crate) struct Layout {
    pub(crate) servers: usize,
    pub(crate) workers: usize,
    pub(crate) servers_with_agent: Vec<String>,
    /// Whether the last server is a witness.
    pub(crate) witness: bool,
    pub(crate) keep_old: Vec<String>,
    /// Whether the cluster has a pool of addresses, and workers have disks of their own.
    pub(crate) has_partial_faults: bool,
}

/// Returns the cluster builder for [`Testbed::new`]. All timings are the product's defaults.
pub(crate) fn cluster_builder(layout: &Layout, binary: &Path) -> Builder {
    let ports = format!("--service-node-port-range={}-{}", NODE_PORTS.start(), NODE_PORTS.end());
    let pool = format!("--load-balancer-pool={POOL_ADDRESS}-{POOL_ADDRESS}");
    let builder = Cluster::builder()
        .binary(binary)
        .servers(layout.servers)
        .workers(layout.workers)
        .agents_on(&layout.servers_with_agent.iter().map(String::as_str).collect::<Vec<_>>())
        .server_flags(&["--service-cidr=10.43.0.0/27", &format!("--data-dir={DATA_DIR}"), &ports]);
    if layout.has_partial_faults { builder.server_flags(&[&pool]).own_disks() } else { builder }
}

impl Testbed {
    /// Starts all servers and agents.
    pub(crate) fn boot(&self, mutation: Option<&str>) -> Result<()> {
        self.witness.iter().for_each(|host| self.cluster.add_flags(host, &["--witness"]));
        self.lab().add_segment()?;
        for host in self.hosts() {
            let binary = self.options.upgrade_from.as_ref().unwrap_or(&self.options.binary);
            self.service(host).binary.clone_from(binary);
            self.service(host).arguments = self.cluster.arguments(host)?;
            let variable = mutation.map(|name| ("KONTIKI_MUTATION", name.into()));
            self.service(host).environment.extend(variable);
        }
        for host in self.hosts().filter(|host| self.has_disk(host)) {
            disk::create(self, host)?;
            if self.has_partial_faults && self.is_server(host) {
                disk::create_store_disk(self, host)?;
            }
            preload::install(self, host)?;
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

    /// Waits until the witness, if there is one, is ready and votes. No workload talks to it.
    pub(crate) fn until_witness_votes(&self) -> Result<()> {
        let Some(witness) = &self.witness else { return Ok(()) };
        self.until_ready(witness)?;
        self.until("the witness to vote", || {
            let list = self.runtime.block_on(self.get_json(witness, "/kontiki/v1/members"))?;
            let members = list["members"].as_array().into_iter().flatten();
            let voters = members.filter(|member| member["voter"] == true).count();
            ensure!(voters == self.voters().len(), "{list}");
            Ok(())
        })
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
