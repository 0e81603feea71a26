//! The rate at which pods are evicted from unhealthy nodes, by zone.
//!
//! If many nodes fail at once, the network or the control plane is the more likely cause, and
//! evicting their pods would do more harm. The rate limiter has no state of its own: the time of a
//! zone's latest eviction is that of the newest NoExecute taint in it.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::core::v1::Node;
use kontiki_api::Object;
use tokio::time::Instant;

use super::taints::{self, Eviction};
use crate::{Options, cluster_cache::ClusterCache};

const REGION: &str = "topology.kubernetes.io/region";
const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Default)]
struct Zone {
    size: usize,
    unhealthy: usize,
    /// Time since the latest eviction began.
    latest_eviction: Option<Duration>,
}

/// The health of all zones.
pub(super) struct EvictionRateLimiter {
    zones: BTreeMap<String, Zone>,
}

/// The zone of a node, as metrics name it.
pub(super) fn zone_key(node: &Node) -> String {
    let label = |name: &str| {
        let labels = node.metadata.labels.as_ref();
        labels.and_then(|labels| labels.get(name)).map(String::as_str).unwrap_or_default()
    };
    format!("{}:{}", label(REGION), label(ZONE))
}

impl EvictionRateLimiter {
    /// Counts the nodes of each zone.
    pub(super) fn observe(
        cache: &ClusterCache,
        now: Instant,
        is_unhealthy: impl Fn(&Node) -> bool,
    ) -> EvictionRateLimiter {
        let mut zones: BTreeMap<String, Zone> = BTreeMap::new();
        for node in cache.nodes.iter() {
            let zone = zones.entry(zone_key(node)).or_default();
            zone.size += 1;
            zone.unhealthy += usize::from(is_unhealthy(node));
            let ages = taints::evicting(node).filter_map(|t| cache.taints.age(node.name(), t, now));
            zone.latest_eviction = ages.chain(zone.latest_eviction).min();
        }
        EvictionRateLimiter { zones }
    }

    /// Whether all nodes of the cluster are unhealthy.
    pub(super) fn all_unhealthy(&self) -> bool {
        self.zones.values().all(|zone| zone.unhealthy == zone.size)
    }

    /// When the pods of a node may be evicted.
    pub(super) fn eviction(&self, options: &Options, node: &Node) -> Eviction {
        let Some(zone) = self.zones.get(&zone_key(node)) else { return Eviction::Now };
        if self.all_unhealthy() {
            return Eviction::Halted;
        }
        if taints::evicting(node).next().is_some() {
            return Eviction::Now;
        }
        let rate = zone.rate(options);
        if rate <= 0.0 {
            return if options.node_eviction_rate > 0.0 {
                Eviction::Halted
            } else {
                Eviction::Disabled
            };
        }
        let Some(latest) = zone.latest_eviction else { return Eviction::Now };
        let interval = Duration::from_secs_f64(1.0 / rate);
        match interval.checked_sub(latest) {
            Some(remaining) if !remaining.is_zero() => Eviction::In(remaining),
            _ => Eviction::Now,
        }
    }
}

impl Zone {
    #[expect(clippy::cast_precision_loss, reason = "no cluster has 2^52 nodes")]
    fn rate(&self, options: &Options) -> f64 {
        let share = self.unhealthy as f64 / self.size.max(1) as f64;
        let all = self.unhealthy == self.size;
        let disrupted = self.unhealthy > 2 && share >= options.unhealthy_zone_threshold;
        if !disrupted || all {
            options.node_eviction_rate
        } else if self.size > options.large_cluster_size_threshold {
            options.secondary_node_eviction_rate
        } else {
            0.0
        }
    }
}
