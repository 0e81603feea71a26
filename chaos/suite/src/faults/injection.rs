//! What a fault is given: its hosts, its duration and its share of the seed.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use anyhow::{Context, Result};
use rand::{rngs::StdRng, seq::IndexedRandom};

use crate::testbed::{
    Testbed,
    preload::{self, Setting},
};

/// One use of a fault.
pub(crate) struct Injection<'a> {
    pub(crate) testbed: &'a Testbed,
    pub(crate) hosts: &'a [String],
    pub(crate) duration: Duration,
    /// Whether the scenario expects the fault to be `contained`.
    pub(crate) is_partial: bool,
    pub(crate) random: StdRng,
    /// For the report.
    pub(crate) details: Vec<String>,
}

impl<'a> Injection<'a> {
    /// Leaves the fault in place for its duration.
    pub(super) fn hold(&self) -> Result<()> {
        self.testbed.sleep(self.duration)
    }

    /// Repeats an action for the duration, at least once.
    pub(super) fn repeat(&mut self, mut action: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        let end = self.testbed.now() + self.duration.as_secs_f64();
        loop {
            action(self)?;
            if self.testbed.now() >= end {
                return Ok(());
            }
        }
    }

    /// Chooses how severe the fault is.
    pub(super) fn choose(&mut self, values: &[i64], unit: &str) -> i64 {
        let value = *values.choose(&mut self.random).expect("there are values");
        self.details.push(format!("{value} {unit}"));
        value
    }

    pub(super) fn each<T>(
        &self,
        mut action: impl FnMut(&'a Testbed, &'a str) -> Result<T>,
    ) -> Result<()> {
        self.hosts.iter().try_for_each(|host| action(self.testbed, host).map(drop))
    }

    /// Runs a command on each host. Its words are separated by spaces.
    pub(super) fn run(&self, command: &str) -> Result<()> {
        self.each(|testbed, host| testbed.run(host, &command.split(' ').collect::<Vec<_>>()))
    }

    pub(super) fn other_servers(&self) -> Vec<String> {
        self.testbed.servers.iter().filter(|server| !self.hosts.contains(server)).cloned().collect()
    }

    pub(super) fn other_server(&mut self) -> Result<String> {
        self.other_servers().choose(&mut self.random).cloned().context("there is no other server")
    }

    /// Applies a setting of the preloaded library for the duration of the fault.
    pub(super) fn hold_setting(&self, setting: Setting, value: i64) -> Result<()> {
        self.each(|testbed, host| preload::set(testbed, host, setting, value))?;
        self.hold()?;
        self.each(|testbed, host| preload::set(testbed, host, setting, 0))
    }

    /// Holds nftables rules on each host, between connection tracking and NAT. The packets that
    /// their counters have seen are reported.
    pub(super) fn hold_host_rules(&mut self, hooks: &[&str], rules: &str) -> Result<()> {
        let chain =
            |hook| format!("chain {hook} {{ type filter hook {hook} priority -150; {rules}; }}\n");
        let table = format!("table ip chaos {{ {} }}", hooks.iter().map(chain).collect::<String>());
        self.each(|testbed, host| testbed.run(host, &["nft", &table]))?;
        self.hold()?;
        let mut packets = 0;
        for host in self.hosts {
            let listed = self.testbed.run(host, &["nft", "list table ip chaos"])?;
            let counts = listed.split("counter packets ").skip(1);
            packets +=
                counts.filter_map(|rest| rest.split(' ').next()?.parse::<u64>().ok()).sum::<u64>();
        }
        self.details.push(format!("{packets} packets"));
        self.run("nft delete table ip chaos")
    }

    /// Drops the hosts' TCP connections to a port, both those that they open and those they accept.
    pub(super) fn hold_port_cut(&self, port: u16) -> Result<()> {
        let matches = [
            "iifname $targets tcp dport",
            "iifname $targets tcp sport",
            "oifname $targets tcp dport",
            "oifname $targets tcp sport",
        ];
        self.hold_rules(&matches.map(|packets| format!("{packets} {port} drop")).join("; "))
    }

    /// Holds nftables rules on the lab's bridge, whose ports are named as their hosts. `$targets`
    /// are the fault's hosts, `$servers` the other servers.
    pub(super) fn hold_rules(&self, rules: &str) -> Result<()> {
        // Each fault has a table of its own, because the two of a pair may both hold rules.
        static TABLES: AtomicU32 = AtomicU32::new(0);
        let name = format!("chaos{}", TABLES.fetch_add(1, Ordering::Relaxed));
        let set = |hosts: &[String]| format!("{{ {} }}", hosts.join(", "));
        let mut servers = self.other_servers();
        servers.extend(self.testbed.witness.clone().filter(|host| !self.hosts.contains(host)));
        let rules = rules.replace("$targets", &set(self.hosts)).replace("$servers", &set(&servers));
        let chain =
            |hook| format!("chain {hook} {{ type filter hook {hook} priority 0; {rules}; }}\n");
        let table = format!(
            "table bridge {name} {{ {} }}",
            ["input", "forward", "output"].map(chain).concat()
        );
        let lan = self.testbed.lab().lan();
        lan.run(&["nft", &table])?;
        self.hold()?;
        lan.run(&["nft", "delete table bridge", &name]).map(drop)
    }
}
