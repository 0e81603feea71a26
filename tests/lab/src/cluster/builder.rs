//! The hosts, roles and flags of a cluster that is about to be made.

use std::{path::PathBuf, sync::Mutex};

use anyhow::{Context, Result, ensure};

use super::{Cluster, formation::Flags, product};
use crate::{
    lab::{Lab, Options},
    namespaces::Network,
};

/// A builder for a cluster. Hosts get their addresses in order, from 10.99.0.11 on: first the
/// servers, then the workers.
#[must_use]
pub struct Builder {
    servers: Vec<String>,
    workers: Vec<String>,
    binary: Option<PathBuf>,
    lab: Options,
    is_ipv6_only: bool,
    flags: Flags,
}

impl Builder {
    pub(super) fn new() -> Builder {
        Builder {
            servers: numbered('s', 1),
            workers: Vec::new(),
            binary: None,
            // `/var/tmp` is on a real disk, and its path is short enough for the sockets below it.
            lab: Options { directory: "/var/tmp".into(), ..Options::new([]) },
            is_ipv6_only: false,
            flags: Flags::default(),
        }
    }

    /// Sets the number of servers, which are named `s1`, `s2` and so on.
    pub fn servers(self, count: usize) -> Builder {
        Builder { servers: numbered('s', count), ..self }
    }

    pub fn named_servers(self, names: &[&str]) -> Builder {
        Builder { servers: owned(names), ..self }
    }

    /// Sets the number of workers, which are named `w1`, `w2` and so on.
    pub fn workers(self, count: usize) -> Builder {
        Builder { workers: numbered('w', count), ..self }
    }

    /// Makes these servers nodes too. The others get `--no-agent`.
    pub fn agents_on(mut self, servers: &[&str]) -> Builder {
        self.flags.servers_with_agent = owned(servers);
        self
    }

    pub fn server_flags(mut self, flags: &[&str]) -> Builder {
        self.flags.servers.extend(owned(flags));
        self
    }

    /// Adds flags for the workers, and for the servers that are nodes.
    pub fn node_flags(mut self, flags: &[&str]) -> Builder {
        self.flags.nodes.extend(owned(flags));
        self
    }

    /// Sets the value of the workers' `--join`, in place of the first server's address.
    pub fn workers_join(mut self, address: &str) -> Builder {
        self.flags.workers_join = Some(address.to_owned());
        self
    }

    /// Leaves eviction and image collection on, because the caller mounts a disk for each node.
    pub fn own_disks(mut self) -> Builder {
        self.flags.has_own_disks = true;
        self
    }

    pub fn ipv6_only(self) -> Builder {
        Builder { is_ipv6_only: true, ..self }
    }

    /// Sets the binary to run. The default is [`product`].
    pub fn binary(self, binary: impl Into<PathBuf>) -> Builder {
        Builder { binary: Some(binary.into()), ..self }
    }

    /// Sets the parent directory of the hosts' disks. The default is `/var/tmp`.
    pub fn disks_in(mut self, parent: impl Into<PathBuf>) -> Builder {
        self.lab.directory = parent.into();
        self
    }

    /// Sets whether the disks, with their logs, outlive the cluster.
    pub fn keep_disks(mut self, keep: bool) -> Builder {
        self.lab.keep_disks = keep;
        self
    }

    /// Starts the cluster, and waits until all servers vote and all nodes are ready.
    pub fn start(self) -> Result<Cluster> {
        let cluster = self.build()?;
        cluster.form()?;
        Ok(cluster)
    }

    /// Only powers the hosts on, so that they can be prepared before [`Cluster::form`] or its steps.
    pub fn build(self) -> Result<Cluster> {
        let Builder { servers, workers, binary, lab, is_ipv6_only, flags } = self;
        ensure!(!servers.is_empty(), "a cluster needs a server");
        let binary = binary.map_or_else(product, Ok)?;
        let machine =
            Network::from_process(std::process::id()).context("open the machine's network")?;
        let options = Options { hosts: [&servers[..], &workers].concat(), ..lab };
        let lab = if is_ipv6_only { Lab::start_ipv6(&options)? } else { Lab::start(&options)? };
        Ok(Cluster {
            lab,
            binary,
            servers,
            workers,
            flags,
            command_lines: Mutex::default(),
            variables: Mutex::default(),
            daemons: Mutex::default(),
            balancers: Mutex::default(),
            machine,
        })
    }
}

fn numbered(prefix: char, count: usize) -> Vec<String> {
    (1..=count).map(|number| format!("{prefix}{number}")).collect()
}

fn owned(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
