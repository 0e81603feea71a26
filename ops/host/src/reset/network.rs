//! Removes the rules, links, routes and addresses of the pods' network.

use std::{net::IpAddr, path::Path};

use anyhow::{Context, Result};
use ipnet::IpNet;
use kontiki_json::Value;
use kontiki_netproxy::{
    command,
    command::Error,
    routes,
    routes::{Device, Routes},
};

use super::{
    iptables,
    layout::{Layout, names},
};

/// The name of the pods' network in the files of CNI.
const NETWORK: &str = "kontiki";
const CNI_RESULTS: &str = "/var/lib/cni/results";

pub(super) async fn remove(layout: &Layout) -> Result<()> {
    iptables::remove_rules(layout.is_worker())
        .await
        .context("cannot remove the rules of iptables")?;
    remove_tables().await.context("cannot remove the tables of nftables")?;
    match routes::apply(&Routes::default()).await {
        Ok(()) | Err(Error::Start { .. }) => {}
        Err(error) => return Err(error).context("cannot remove the routes to other nodes"),
    }
    remove_links(layout).await.context("cannot remove the links of pods and tunnels")?;
    remove_dns_addresses(layout).await.context("cannot remove the address of the DNS server")?;
    remove_cni_results()
}

/// The output of a program; none if it is not installed, because then we have not used it either.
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

/// The link of a pod that was killed is found by the route to its address.
async fn remove_links(layout: &Layout) -> Result<(), Error> {
    let mut links: Vec<String> = Device::ALL.map(|device| device.name().to_owned()).into();
    for address in names(&layout.kubelet().join("cni/data").join(NETWORK)) {
        let Ok(parsed) = address.parse::<IpAddr>() else { continue };
        let family = if parsed.is_ipv4() { "-4" } else { "-6" };
        let routes = list("ip", &[family, "-j", "route", "show", &address]).await?;
        let routes: Value = serde_json::from_str(&routes).unwrap_or_default();
        let link = routes[0]["dev"].as_str().filter(|link| link.starts_with("veth"));
        links.extend(link.filter(|_| routes[0]["gateway"].is_null()).map(str::to_owned));
    }
    for link in &links {
        if let Err(error) = command::run("ip", &["link", "del", "dev", link], "").await
            && command::run("ip", &["link", "show", "dev", link], "").await.is_ok()
        {
            return Err(error);
        }
    }
    Ok(())
}

async fn remove_dns_addresses(layout: &Layout) -> Result<(), Error> {
    let Some(state) = layout.state.as_ref().filter(|_| layout.is_worker()) else { return Ok(()) };
    let present = list("ip", &["-o", "address", "show", "dev", "lo"]).await?;
    for address in state.cluster.cluster_dns.iter().map(|dns| IpNet::from(*dns).to_string()) {
        if present.split_whitespace().any(|word| word == address) {
            command::run("ip", &["address", "del", &address, "dev", "lo"], "").await?;
        }
    }
    Ok(())
}

/// They are left if containerd has not removed the pods.
fn remove_cni_results() -> Result<()> {
    let directory = Path::new(CNI_RESULTS);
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
