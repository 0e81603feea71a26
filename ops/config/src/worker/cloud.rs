//! Checks the settings of a node in a cloud.

use std::net::IpAddr;

use anyhow::{Result, bail, ensure};
use kontiki_kubelet::node::cloud::CloudOptions;

use super::WorkerSettings;
use crate::list;

pub(super) fn options(settings: &WorkerSettings) -> Result<CloudOptions> {
    let has_external_provider = match settings.cloud_provider.as_deref().unwrap_or_default() {
        "" => false,
        "external" => true,
        other => bail!(
            "--cloud-provider: {other:?} is not built in; use \"external\", and install the cloud's controller"
        ),
    };
    let external_addresses: Vec<IpAddr> =
        list::parse("--node-external-ip", settings.node_external_ip.as_deref(), address)?;
    let ipv4 = external_addresses.iter().filter(|address| address.is_ipv4()).count();
    ensure!(
        ipv4 <= 1 && external_addresses.len() - ipv4 <= 1,
        "--node-external-ip takes one address of each family, not {external_addresses:?}"
    );
    ensure!(
        !has_external_provider || external_addresses.is_empty(),
        "with --cloud-provider external, the cloud's controller sets the node's addresses; \
         remove --node-external-ip"
    );
    let provider_id = settings.provider_id.clone().filter(|id| !id.is_empty());
    Ok(CloudOptions { external_addresses, provider_id, has_external_provider })
}

fn address(text: &str) -> Result<IpAddr> {
    let Ok(address) = text.parse::<IpAddr>() else { bail!("{text:?} is not an IP address") };
    let address = address.to_canonical();
    ensure!(
        !(address.is_unspecified() || address.is_loopback() || address.is_multicast()),
        "clients cannot reach a node at {address}; give the address that they connect to"
    );
    Ok(address)
}
