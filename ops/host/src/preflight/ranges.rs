//! Checks that the cluster's address ranges leave this machine its own address and its gateway.

use std::net::IpAddr;

use anyhow::{Result, bail, ensure};
use kontiki_config::{ClusterSettings, Common, Server};
use kontiki_membership::join::state::State;
use kontiki_netlink::{address, route};

use super::{Problem, decide};

/// The machine's way to other networks. Other links do not count, because an earlier cluster may have
/// left bridges with addresses of pods.
#[derive(Debug, Default)]
pub struct Uplink {
    addresses: Vec<IpAddr>,
    pub gateways: Vec<IpAddr>,
}

impl Uplink {
    pub fn read() -> Result<Uplink> {
        let is_default = |route: &route::Route| {
            route.table == route::MAIN && route.destination.prefix_len() == 0
        };
        let routes = route::list(is_default)?;
        let mut addresses = address::list()?;
        addresses.retain(|address| routes.iter().any(|route| route.link == Some(address.link)));
        Ok(Uplink {
            addresses: addresses.iter().map(|address| address.local.addr()).collect(),
            gateways: routes.iter().filter_map(|route| route.gateway).collect(),
        })
    }

    /// Adds the addresses by which others reach the node, which may be on a further link.
    fn with(mut self, config: &Common, advertised: Option<IpAddr>) -> Uplink {
        self.addresses.extend(config.node_ip.iter().flat_map(|given| given.addresses()));
        self.addresses.extend(advertised);
        self
    }

    fn problems(&self, cluster: &ClusterSettings) -> Vec<Problem> {
        let addresses = self.addresses.iter().map(|address| ("address", address));
        let gateways = self.gateways.iter().map(|gateway| ("gateway", gateway));
        let used: Vec<_> = addresses.chain(gateways).collect();
        let pods = cluster.cluster_cidr.iter().map(|range| ("--cluster-cidr", range));
        let services = cluster.service_cidr.iter().map(|range| ("--service-cidr", range));
        let problems = pods.chain(services).filter_map(|(flag, range)| {
            let (what, address) = used.iter().find(|(_, address)| range.contains(*address))?;
            Some(Problem {
                message: format!("{flag} {range} has this machine's {what} {address}"),
                remedy: "create the cluster with a range that none of your networks uses"
                    .to_owned(),
                is_fatal: true,
            })
        });
        problems.collect()
    }

    fn check_server(self, config: &Server, state: Option<&State>) -> Result<()> {
        let cluster = state.map_or(&config.cluster, |state| &state.cluster);
        let uplink = self.with(&config.common, config.advertised(cluster).ok());
        if let Some(vip) = config.vip {
            ensure!(
                !uplink.gateways.contains(&vip),
                "--vip {vip} is this machine's gateway; give an address that nothing uses"
            );
        }
        let mut problems = uplink.pool_problems(config);
        // A server that joins gets the ranges of the others.
        if state.is_some() || config.common.join.is_none() {
            problems.extend(uplink.problems(cluster));
        }
        for Problem { message, remedy, .. } in problems {
            // A member of the store has to start, also in a network that has changed.
            if state.is_none() {
                bail!("{message}; {remedy}");
            }
            tracing::warn!("{message}; {remedy}");
        }
        Ok(())
    }

    /// A pool with the gateway is probably the whole network, with all its other machines.
    fn pool_problems(&self, config: &Server) -> Vec<Problem> {
        let problems = config.load_balancer_pool.iter().filter_map(|range| {
            let gateway = self.gateways.iter().find(|gateway| range.contains(**gateway))?;
            Some(Problem {
                message: format!(
                    "--load-balancer-pool {range} has this machine's gateway {gateway}"
                ),
                remedy: "give only addresses that nothing else uses, as FIRST-LAST".to_owned(),
                is_fatal: true,
            })
        });
        problems.collect()
    }
}

/// Refuses the first start of a server whose ranges take addresses of its network. Later it warns.
pub fn check_server(config: &Server) -> Result<()> {
    if config.cluster.store_only {
        return Ok(());
    }
    // A damaged file is reported later during startup.
    let Ok(state) = State::load(&config.common.data_dir) else { return Ok(()) };
    Uplink::read()?.check_server(config, state.as_ref())
}

/// Does the same for an agent, with the ranges that it has learnt from the servers.
pub fn check_agent(config: &Common, cluster: &ClusterSettings) -> Result<()> {
    decide(&Uplink::read()?.with(config, None).problems(cluster), &config.data_dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(address: &str, gateway: &str, settings: &str) -> String {
        let uplink = Uplink {
            addresses: vec![address.parse().unwrap()],
            gateways: vec![gateway.parse().unwrap()],
        };
        let config = Server::from_settings(kontiki_files::yaml::parse(settings).unwrap());
        let outcome = uplink.check_server(&config.unwrap(), None);
        let error = outcome.err().map(|error| error.to_string()).unwrap_or_default();
        error.split(';').next().unwrap().to_owned()
    }

    #[test]
    fn a_new_server_refuses_ranges_that_take_its_address_or_gateway() {
        assert_eq!(
            refusal("10.42.7.2", "10.42.7.1", "{}"),
            "--cluster-cidr 10.42.0.0/16 has this machine's address 10.42.7.2"
        );
        for key in ["node-ip", "advertise-address"] {
            assert_eq!(
                refusal("10.7.0.2", "10.7.0.1", &format!("{key}: 10.42.0.5")),
                "--cluster-cidr 10.42.0.0/16 has this machine's address 10.42.0.5"
            );
        }
        assert_eq!(
            refusal("10.44.0.2", "10.43.0.1", "{}"),
            "--service-cidr 10.43.0.0/16 has this machine's gateway 10.43.0.1"
        );
        assert_eq!(
            refusal("10.7.0.2", "10.7.0.1", "load-balancer-pool: [10.7.0.0/24]"),
            "--load-balancer-pool 10.7.0.0/24 has this machine's gateway 10.7.0.1"
        );
        assert_eq!(
            refusal("10.7.0.2", "10.7.0.1", "vip: 10.7.0.1"),
            "--vip 10.7.0.1 is this machine's gateway"
        );
    }

    #[test]
    fn free_addresses_of_its_network_are_taken() {
        let settings = "{vip: 10.7.0.9, load-balancer-pool: [10.7.0.10-10.7.0.20]}";
        assert_eq!(refusal("10.7.0.2", "10.7.0.1", settings), "");
        assert_eq!(refusal("10.42.7.2", "10.42.7.1", "join: one"), "");
    }
}
