//! One sync of the pod network: computes the plan, and writes its tunnels, routes and rules.

use ipnet::IpNet;
use kontiki_base::errors::error_chain;

use super::{Error, Outputs, Service};
use crate::{
    annotation::Annotation,
    command,
    health::WRITE_ALLOWANCE,
    plan::Family,
    pod_network::{
        Mode, Options, hop_limits,
        peer::{NO_NETWORKS, Peer, address},
        plan::{self, Local, Plan},
        probe::Targets,
        rules::Rules,
        tunnel,
        uplink::{self, Uplink},
        vxlan, wireguard,
    },
    routes::{self, Device, Table},
};

impl Service {
    pub(super) async fn apply(
        &mut self,
        uplink: Uplink,
        Outputs { networks, key, probes, .. }: &Outputs,
        errors: &mut Vec<Error>,
    ) {
        let Options { node_name, cluster_cidrs, .. } = &self.options;
        let mode = self.mode;
        let mut peers: Vec<Peer> =
            self.nodes.list().iter().map(|node| Peer::from_node(node)).collect();
        peers.sort_by(|left, right| left.name.cmp(&right.name));
        let own = peers.iter().find(|peer| peer.name == *node_name).cloned();
        let ranges = own.as_ref().map(|own| own.ranges.clone()).unwrap_or_default();
        let dropped = own.as_ref().map(|own| own.dropped.clone()).unwrap_or_default();
        let local = Local { name: node_name.clone(), uplink, ranges, dropped };
        // Only `VxlanCrossSubnet` needs the annotation of the node's networks. If it is left from
        // that mode, it is still kept current, so that it never becomes stale.
        if mode == Mode::VxlanCrossSubnet || own.as_ref().is_some_and(|own| own.networks.is_some())
        {
            let text: Vec<String> = local.uplink.networks.iter().map(IpNet::to_string).collect();
            networks.set(if text.is_empty() { NO_NETWORKS.to_owned() } else { text.join(",") });
            if own.as_ref().is_some_and(|own| own.networks.is_none()) {
                networks.restore();
            }
        }
        let mut plan = plan::plan(mode, cluster_cidrs, &local, &peers);
        self.mtu.send_if_modified(|mtu| {
            let new = Some(plan.mtu.unwrap_or(0));
            std::mem::replace(mtu, new) != new
        });
        if mode == Mode::Wireguard {
            let is_published = own.is_some_and(|own| own.key.is_some());
            if let Err(error) = self.wireguard(&plan, key, is_published).await {
                errors.push(Error::Wireguard(error));
                let has_worked = self.written.has_wireguard;
                if !(has_worked && local.uplink.tunnels.contains(&Device::Wireguard)) {
                    plan.routes = plan.routes.without(Device::Wireguard);
                }
            }
        }
        for device in [Device::Vxlan4, Device::Vxlan6] {
            if let Err(error) = self.vxlan(device, &local, &plan).await {
                errors.push(Error::Vxlan(error));
                // An existing tunnel keeps its routes even if one of its entries could not be
                // written.
                if !local.uplink.tunnels.contains(&device) {
                    plan.routes = plan.routes.without(device);
                }
            }
        }
        if let Err(error) = routes::apply(&plan.routes, self.options.may_roll_back).await {
            errors.push(Error::Routes(error));
        }
        self.write_rules(&local, &peers, &plan, errors).await;
        self.remove_unused(&local.uplink.tunnels, &plan).await;
        match uplink::arrivals(&local.uplink.addresses).await {
            Ok(interfaces) => drop(probes.send_replace(Targets { paths: plan.paths, interfaces })),
            Err(error) => errors.push(Error::Uplink(error)),
        }
        self.written.uplink = local.uplink;
    }

    async fn wireguard(
        &mut self,
        plan: &Plan,
        annotation: &Annotation,
        is_published: bool,
    ) -> Result<(), wireguard::Error> {
        let keys = wireguard::keys(&self.options.wireguard_key)?;
        let remotes = plan.tunnels.get(&Device::Wireguard).map_or(&[][..], Vec::as_slice);
        wireguard::apply(&keys, plan.mtu, remotes).await?;
        self.written.has_wireguard = true;
        let accepted = tunnel::accept_other_ways(Device::Wireguard, &plan.routes.pods).await;
        accepted.map_err(wireguard::Error::Configure)?;
        // The key is published only once this node can receive the packets of other nodes.
        annotation.set(keys.public);
        if !is_published {
            annotation.restore();
        }
        Ok(())
    }

    async fn vxlan(
        &self,
        device: Device,
        local: &Local,
        plan: &Plan,
    ) -> Result<(), kontiki_netlink::Error> {
        let Some(remotes) = plan.tunnels.get(&device) else { return Ok(()) };
        let family = if device == Device::Vxlan4 { Family::V4 } else { Family::V6 };
        let Some(own) = address(&local.uplink.addresses, family) else { return Ok(()) };
        vxlan::apply(device, &local.name, own, plan.mtu, remotes).await?;
        tunnel::accept_other_ways(device, &local.ranges).await
    }

    async fn write_rules(
        &mut self,
        local: &Local,
        peers: &[Peer],
        plan: &Plan,
        errors: &mut Vec<Error>,
    ) {
        let nodes = peers.iter().flat_map(|peer| peer.addresses.iter().copied()).collect();
        let tunnels: Vec<Device> = plan.tunnels.keys().copied().collect();
        let hops = plan.routes.hops.keys().filter(|(table, _)| *table == Table::Pods);
        let remote = hops.map(|(_, range)| range.addr()).collect();
        let rules = Rules {
            remote: &remote,
            pods: &self.options.cluster_cidrs,
            own_pods: &local.ranges,
            nodes: &nodes,
            own: &local.uplink.addresses,
            tunnels: &tunnels,
            is_encrypted: plan.routes.are_encrypted(),
        };
        let text = rules.text();
        self.lag.begin_after(WRITE_ALLOWANCE);
        if let Err(refusal) = self.replace_table(text.clone() + &hop_limits::text()).await {
            // In a user namespace, recent kernels refuse rules that change headers. Pods need the
            // other rules all the same.
            if let Err(error) = self.replace_table(text).await {
                self.lag.begin();
                errors.push(Error::Rules(error));
                return;
            }
            errors.push(Error::HopLimits(refusal));
        }
        self.lag.end();
    }

    async fn replace_table(&mut self, text: String) -> Result<(), command::Error> {
        if text != self.written.rules {
            self.table.replace(&text).await?;
            self.written.rules = text;
        }
        Ok(())
    }

    /// Removes tunnels that an earlier plan or process has left.
    async fn remove_unused(&self, existing: &[Device], plan: &Plan) {
        let is_used = |device: &Device| {
            plan.tunnels.contains_key(device)
                || (*device == Device::Wireguard && self.mode == Mode::Wireguard)
        };
        for device in existing.iter().filter(|device| !is_used(device)) {
            if let Err(error) = tunnel::remove(*device).await {
                tracing::debug!("{}", error_chain(&error));
            }
        }
    }
}
