//! Addresses for Services of type LoadBalancer.

use std::net::IpAddr;

use anyhow::{Result, anyhow, ensure};
use kontiki_controllers::AddressRange;

use crate::{cluster::ClusterSettings, components::Component, table::settings};

const RANGES_MAX: usize = 64;

settings! {
    pub(crate) struct LoadBalancerSettings {
        /// Addresses for Services of type LoadBalancer, as CIDRs or FIRST-LAST
        load_balancer_pool: Vec<String>, "RANGES", prose "those of the nodes";
        /// Address of the API that the leading server has, in a network of all servers
        vip: IpAddr, "IP";
    }
}

impl LoadBalancerSettings {
    pub(super) fn pool(&self, cluster: &ClusterSettings) -> Result<Vec<AddressRange>> {
        let texts = self.load_balancer_pool.iter().flatten();
        let ranges = texts.map(|text| {
            let range = text.parse().map_err(|error| anyhow!("--load-balancer-pool {error}"))?;
            check("--load-balancer-pool", &range, cluster)?;
            Ok(range)
        });
        let ranges: Vec<AddressRange> = ranges.collect::<Result<_>>()?;
        ensure!(
            ranges.is_empty() || cluster.runs(Component::Proxy),
            "--load-balancer-pool needs the built-in proxy, which announces its addresses; remove \
             it or --disable proxy"
        );
        ensure!(
            ranges.len() <= RANGES_MAX,
            "--load-balancer-pool has {} ranges; at most {RANGES_MAX} are possible",
            ranges.len()
        );
        if let Some(vip) = self.vip
            && let Some(range) = ranges.iter().find(|range| range.contains(vip))
        {
            return Err(anyhow!("--vip {vip} is also in --load-balancer-pool {range}"));
        }
        Ok(ranges)
    }

    pub(super) fn vip(&self, cluster: &ClusterSettings) -> Result<Option<IpAddr>> {
        if let Some(vip) = self.vip {
            ensure!(
                !cluster.store_only,
                "--vip is an address of the API, which --store-only lacks"
            );
            let range = vip.to_string().parse().map_err(|error| anyhow!("--vip {error}"))?;
            check("--vip", &range, cluster)?;
        }
        Ok(self.vip)
    }
}

fn check(name: &str, range: &AddressRange, cluster: &ClusterSettings) -> Result<()> {
    let special = ["0.0.0.0/8", "127.0.0.0/8", "224.0.0.0/3", "::/127", "fe80::/10", "ff00::/8"];
    for cidr in special {
        let cidr = cidr.parse().expect("a constant range");
        ensure!(
            !range.overlaps(&cidr),
            "{name} {range} has addresses of {cidr}, which no client can reach"
        );
    }
    for (flag, cidrs) in
        [("--cluster-cidr", &cluster.cluster_cidr), ("--service-cidr", &cluster.service_cidr)]
    {
        if let Some(cidr) = cidrs.iter().find(|cidr| range.overlaps(cidr)) {
            return Err(anyhow!("{name} {range} and {flag} {cidr} overlap"));
        }
    }
    Ok(())
}
