//! The address ranges and names of a cluster, and their address families.

use std::net::IpAddr;

use anyhow::{Result, bail, ensure};
use ipnet::IpNet;
use kontiki_netproxy::{plan::Family, pod_network::Mode as PodNetworkMode};
use serde::{Deserialize, Serialize};

use crate::{components::Component, network::PortRange};

/// The file in a backup that holds the cluster's networks and names.
pub const CLUSTER_ATTACHMENT: &str = "cluster.json";

/// The default prefix length of a node's IPv6 pod CIDR.
const NODE_MASK_SIZE_IPV6: u8 = 64;

/// The cluster-wide settings. The first server chooses them, and other nodes receive them when they
/// join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSettings {
    pub cluster_cidr: Vec<IpNet>,
    pub service_cidr: Vec<IpNet>,
    pub cluster_dns: Vec<IpAddr>,
    pub cluster_domain: String,
    pub service_node_port_range: PortRange,
    /// The initial pod network mode, which a ConfigMap can override. Clusters created by earlier
    /// releases lack this field.
    #[serde(default)]
    pub pod_network: PodNetworkMode,
    /// Whether the cluster was created with `--store-only`.
    #[serde(default)]
    pub store_only: bool,
    /// The components that are disabled on all nodes, or `None` if `--disable` has never set them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disabled: Option<Vec<Component>>,
    #[serde(default, skip_serializing_if = "Fixed::is_default")]
    pub fixed: Fixed,
}

/// The settings that are fixed when the cluster is created. Servers of release 0.2.0 assume the
/// defaults, so any other value needs a cluster version that excludes those servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Fixed {
    /// The default of `--service-account-issuer`.
    pub service_account_issuer: String,
    pub node_cidr_mask_size_ipv4: u8,
    pub node_cidr_mask_size_ipv6: u8,
    /// Whether Secrets are encrypted at rest from the first write on.
    pub encrypts_secrets: bool,
    /// The default of `--backup-volumes` on servers of 0.4.0, which a rollback brings back.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub backs_up_volumes: bool,
}

impl Default for Fixed {
    fn default() -> Fixed {
        Fixed::in_domain("cluster.local")
    }
}

impl Fixed {
    pub(crate) fn in_domain(domain: &str) -> Fixed {
        Fixed {
            service_account_issuer: format!("https://kubernetes.default.svc.{domain}"),
            node_cidr_mask_size_ipv4: 24,
            node_cidr_mask_size_ipv6: NODE_MASK_SIZE_IPV6,
            encrypts_secrets: false,
            backs_up_volumes: false,
        }
    }

    pub fn is_default(&self) -> bool {
        *self == Fixed::default()
    }

    pub(crate) fn mask_size(&self, range: &IpNet) -> u8 {
        match range {
            IpNet::V4(_) => self.node_cidr_mask_size_ipv4,
            IpNet::V6(_) => self.node_cidr_mask_size_ipv6,
        }
    }
}

impl ClusterSettings {
    /// Whether nodes run a component.
    pub fn runs(&self, component: Component) -> bool {
        !self.disabled.iter().flatten().any(|disabled| *disabled == component)
    }

    /// Copies the disabled components from `other`, if it sets them. Returns whether they changed.
    pub fn adopt_disabled(&mut self, other: &ClusterSettings) -> bool {
        let is_change = other.disabled.is_some() && other.disabled != self.disabled;
        if is_change {
            self.disabled.clone_from(&other.disabled);
        }
        is_change
    }

    /// Returns the IP families of the pod CIDRs, primary family first.
    pub fn families(&self) -> Vec<Family> {
        self.cluster_cidr.iter().map(|cidr| Family::from_address(cidr.addr())).collect()
    }

    /// Returns these settings extended to dual stack with the secondary ranges of `requested`.
    /// Returns `None` if there is no range to add or the cluster is store-only.
    pub fn with_second_family(&self, requested: &ClusterSettings) -> Option<ClusterSettings> {
        let cluster_cidr = second(&self.cluster_cidr, &requested.cluster_cidr);
        let service_cidr = second(&self.service_cidr, &requested.service_cidr);
        if self.store_only || (cluster_cidr.is_none() && service_cidr.is_none()) {
            return None;
        }
        let mut extended = self.clone();
        extended.cluster_cidr.extend(cluster_cidr);
        extended.service_cidr.extend(service_cidr);
        let servers = requested
            .cluster_dns
            .iter()
            .filter(|address| service_cidr.is_some_and(|range| range.contains(*address)));
        extended.cluster_dns.extend(servers);
        Some(extended)
    }

    /// Returns a warning if the dual-stack ranges in `given` are ignored because they differ from
    /// the cluster's ranges.
    pub fn ignored(&self, given: &ClusterSettings) -> Option<String> {
        let ranges = [
            ("--cluster-cidr", &self.cluster_cidr, &given.cluster_cidr),
            ("--service-cidr", &self.service_cidr, &given.service_cidr),
        ];
        // A single range may be the flag's default, so only dual-stack values cause a warning.
        let (flag, own, given) =
            ranges.into_iter().find(|(_, own, given)| given.len() > 1 && own != given)?;
        Some(format!(
            "{flag} {} does not apply: the cluster has {}, and a second range can only be added \
             after it",
            list(given),
            list(own)
        ))
    }
}

/// Returns the second requested range if the first is the cluster's only range.
fn second(own: &[IpNet], requested: &[IpNet]) -> Option<IpNet> {
    match (own, requested) {
        ([own], [first, second]) if own == first => Some(*second),
        _ => None,
    }
}

fn list(cidrs: &[IpNet]) -> String {
    cidrs.iter().map(IpNet::to_string).collect::<Vec<_>>().join(",")
}

pub(super) fn check_ranges(cluster_cidr: &[IpNet], service_cidr: &[IpNet]) -> Result<()> {
    for (flag, cidrs) in [("--cluster-cidr", cluster_cidr), ("--service-cidr", service_cidr)] {
        for (name, family) in [("IPv4", Family::V4), ("IPv6", Family::V6)] {
            let in_family = cidrs.iter().filter(|cidr| Family::from_address(cidr.addr()) == family);
            ensure!(in_family.count() < 2, "{flag} has two ranges of {name}; give one per family");
        }
    }
    for (pods, services) in
        cluster_cidr.iter().flat_map(|c| service_cidr.iter().map(move |s| (c, s)))
    {
        ensure!(
            !pods.contains(services) && !services.contains(pods),
            "--cluster-cidr {pods} and --service-cidr {services} overlap"
        );
    }
    let family =
        |cidrs: &[IpNet], index: usize| cidrs.get(index).map(|c| Family::from_address(c.addr()));
    ensure!(
        family(cluster_cidr, 0) == family(service_cidr, 0)
            && service_cidr.len() <= cluster_cidr.len(),
        "--cluster-cidr {} and --service-cidr {} must have the same address families in the same \
         order; give both",
        list(cluster_cidr),
        list(service_cidr)
    );
    Ok(())
}

/// Fails if an IPv6 cluster CIDR is smaller than the default per-node range.
pub(super) fn check_default_size<'a>(mut ranges: impl Iterator<Item = &'a IpNet>) -> Result<()> {
    let small =
        ranges.find(|cidr| matches!(cidr, IpNet::V6(_)) && cidr.prefix_len() > NODE_MASK_SIZE_IPV6);
    if let Some(small) = small {
        bail!(
            "--cluster-cidr {small} is too small: every node gets a /{NODE_MASK_SIZE_IPV6} of it; \
             give a /56 or larger, or --node-cidr-mask-size-ipv6"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::server::{ServerSettings, cluster_settings};

    fn settings(cluster_cidr: &str, service_cidr: &str) -> Result<ClusterSettings> {
        let yaml = format!(
            "cluster-cidr: {:?}\nservice-cidr: {:?}",
            Vec::from_iter(cluster_cidr.split(' ')),
            Vec::from_iter(service_cidr.split(' '))
        );
        cluster_settings(&serde_saphyr::from_str::<ServerSettings>(&yaml)?)
    }

    #[test]
    fn ranges_have_the_same_families() {
        let both = settings("10.42.0.0/16 fd42::/56", "10.43.0.0/16 fd43::/112").unwrap();
        assert_eq!(both.families(), [Family::V4, Family::V6]);
        let dns: Vec<String> = both.cluster_dns.iter().map(IpAddr::to_string).collect();
        assert_eq!(dns, ["10.43.0.10", "fd43::a"]);
        for (pods, services, expected) in [
            ("fd42::/56", "10.43.0.0/16", "must have the same address families"),
            ("10.42.0.0/16 fd42::/56", "fd43::/112 10.43.0.0/16", "must have the same"),
            ("10.42.0.0/16", "10.43.0.0/16 fd43::/112", "must have the same"),
            ("fd42::/56 fd44::/56", "fd43::/112", "--cluster-cidr has two ranges of IPv6"),
            ("fd42::/80", "fd43::/112", "--cluster-cidr fd42::/80 is too small"),
        ] {
            let error = settings(pods, services).unwrap_err().to_string();
            assert!(error.contains(expected), "{pods} {services}: {error}");
        }
    }

    #[test]
    fn second_family_is_added_after_the_first() {
        let own = settings("10.42.0.0/16", "10.43.0.0/16").unwrap();
        let both = settings("10.42.0.0/16 fd42::/56", "10.43.0.0/16 fd43::/112").unwrap();
        assert_eq!(own.with_second_family(&both), Some(both.clone()));
        assert_eq!(own.ignored(&own), None);
        assert_eq!(both.with_second_family(&both), None);
        assert_eq!(both.with_second_family(&own), None);
        let others = settings("fd42::/56 10.42.0.0/16", "fd43::/112 10.43.0.0/16").unwrap();
        assert_eq!(own.with_second_family(&others), None);
        let warning = own.ignored(&others).unwrap();
        assert!(warning.starts_with("--cluster-cidr fd42::/56,10.42.0.0/16 does"), "{warning}");
    }
}
