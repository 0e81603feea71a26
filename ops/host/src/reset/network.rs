//! Removes the rules, links, routes and addresses of the pods' network.

use std::{net::IpAddr, path::Path};

use anyhow::{Context, Result};
use ipnet::IpNet;
use kontiki_kubelet::runtime::cni_results;
use kontiki_netlink::{address, link, route};
use kontiki_netproxy::{
    command,
    command::Error,
    routes,
    routes::{Device, Routes},
};

use super::{iptables, layout::Layout};
use crate::listing::names;

/// The CNI network name.
const NETWORK: &str = "kontiki";

pub(super) async fn remove(layout: &Layout) -> Result<()> {
    iptables::remove_rules(layout.is_worker())
        .await
        .context("cannot remove the rules of iptables")?;
    remove_tables().await.context("cannot remove the tables of nftables")?;
    routes::apply(&Routes::default(), false)
        .await
        .context("cannot remove the routes to other nodes")?;
    remove_links(layout).context("cannot remove the links of pods and tunnels")?;
    remove_dns_addresses(layout).context("cannot remove the address of the DNS server")?;
    remove_cni_results()
}

/// Runs a program and returns its output. A missing program yields empty output, because Kontiki
/// cannot have used it either.
async fn list(program: &'static str, words: &[&str]) -> Result<String, Error> {
    match command::run(program, words, "").await {
        Err(Error::Start { .. }) => Ok(String::new()),
        outcome => outcome,
    }
}

async fn remove_tables() -> Result<(), Error> {
    let listed = list("nft", &["list", "tables"]).await?;
    for (family, table) in kontiki_netproxy::TABLES {
        if listed.lines().any(|line| line == format!("table {family} {table}")) {
            command::run("nft", &["delete", "table", family, table], "").await?;
        }
    }
    Ok(())
}

/// Deletes the tunnel interfaces and the veths of killed pods. A veth is found through the route to
/// its pod's address.
fn remove_links(layout: &Layout) -> Result<()> {
    let pods: Vec<IpNet> = names(&layout.kubelet().join("cni/data").join(NETWORK))
        .into_iter()
        .filter_map(|name| Some(name.parse::<IpAddr>().ok()?.into()))
        .collect();
    let routes = route::list(|route| {
        route.table == route::MAIN && route.gateway.is_none() && pods.contains(&route.destination)
    })?;
    for link in link::list()? {
        let has_pod = routes.iter().any(|route| route.link == Some(link.index));
        let is_tunnel = Device::ALL.iter().any(|device| device.name() == link.name);
        if is_tunnel || has_pod && link.name.starts_with("veth") {
            link::delete(&link.name)?;
        }
    }
    Ok(())
}

fn remove_dns_addresses(layout: &Layout) -> Result<()> {
    let Some(state) = layout.state.as_ref().filter(|_| layout.is_worker()) else { return Ok(()) };
    for present in address::list()?.iter().map(|address| address.local.addr()) {
        if state.cluster.cluster_dns.contains(&present) {
            address::delete(link::LOOPBACK, present)?;
        }
    }
    Ok(())
}

/// Removes cached CNI results, which remain if containerd has not removed the pods.
fn remove_cni_results() -> Result<()> {
    let directory = Path::new(cni_results::DIRECTORY);
    for name in names(directory) {
        let sandbox = name.strip_prefix(NETWORK).and_then(|rest| rest.strip_suffix("-eth0"));
        let sandbox = sandbox.and_then(|id| id.strip_prefix('-'));
        if let Some(id) = sandbox.filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit())) {
            kontiki_files::remove_if_exists(&directory.join(format!("cni-loopback-{id}-lo")))?;
            kontiki_files::remove_if_exists(&directory.join(&name))?;
        }
    }
    Ok(())
}
