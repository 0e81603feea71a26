//! The pod network of the old cluster: a bridge on each node, and routes between the nodes.

use anyhow::{Context, Result, ensure};

use super::site::Site;
use crate::server::{items, text};

pub(super) const SCRIPT: &str = include_str!("host/network.sh");
/// The file of the site that lists the nodes for the script.
pub(super) const TABLE: &str = "nodes";

/// Who sets the network up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Network {
    /// The administrator has written a file on each node. Kontiki replaces this network
    Files,
    /// A DaemonSet writes the file. This network stays
    Pods,
}

impl Network {
    pub(super) fn set_up(self, site: &Site) -> Result<()> {
        let table = write_table(site)?;
        if self == Network::Files {
            return site.lab.hosts().iter().try_for_each(|host| {
                site.script(host, SCRIPT, &[host.name(), &table, "/etc/cni/net.d"]).map(drop)
            });
        }
        let script = site.write("network.sh", SCRIPT)?;
        site.kubectl(&format!(
            "-n kube-system create configmap bridges --from-file={script} --from-file={table}"
        ))?;
        site.apply("kube-system", include_str!("kubeadm/network.yaml"))
    }
}

/// Waits until each node has its range, and returns the path of the table for the script.
pub(super) fn write_table(site: &Site) -> Result<String> {
    let table = site.until("each node has a range", || {
        let nodes = site.get("nodes")?;
        let nodes = items(&nodes["items"]);
        ensure!(nodes.len() == site.lab.hosts().len(), "only {} nodes exist", nodes.len());
        let mut table = String::new();
        for node in nodes {
            let name = text(&node["metadata"]["name"]);
            let range = node["spec"]["podCIDR"].as_str().context(name.to_owned())?;
            table.push_str(&format!("{name} {range} {}\n", site.lab.host(name)?.address()));
        }
        Ok(table)
    })?;
    site.write(TABLE, &table)
}
