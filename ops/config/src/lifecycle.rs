//! Flags for node eviction, forced volume detach and pod garbage collection, with
//! kube-controller-manager's names.

use std::time::Duration;

use anyhow::{Result, ensure};
use kontiki_controllers::Options;

use crate::table::settings;

/// The lowest eviction rate: one node in eleven days. The interval of much lower rates would
/// overflow.
const RATE_MIN: f64 = 0.000_001;

settings! {
    pub(crate) struct LifecycleSettings {
        /// Unhealthy nodes per second and zone whose pods are evicted; less than one in 30 seconds
        /// also turns off early eviction
        node_eviction_rate: f64, "RATE", default "0.1";
        /// In place of --node-eviction-rate in an unhealthy zone that is large
        secondary_node_eviction_rate: f64, "RATE", default "0.01";
        /// An unhealthy zone with at most this many nodes gets no further NoExecute taints
        large_cluster_size_threshold: usize, "NUMBER", default "50";
        /// A zone is unhealthy if this share of its nodes is not ready, and at least three
        unhealthy_zone_threshold: f64, "SHARE", default "0.55";
        /// How long a lost node must be back before replicas move to it again; 0 moves none
        respread_delay: Duration, "TIME", default "5m";
        /// Ended pods that are kept before the oldest are deleted; 0 or less keeps all
        terminated_pod_gc_threshold: i64, "NUMBER", default "12500", with allow_hyphen_values;
        /// Do not detach volumes that an unhealthy node has failed to unmount for six minutes
        disable_force_detach_on_timeout: bool;
    }
}

impl LifecycleSettings {
    /// Validates these settings and applies them to the default controller options.
    pub(super) fn options(&self) -> Result<Options> {
        let rate = |flag: &str, rate: f64| {
            ensure!(
                rate == 0.0 || (RATE_MIN..f64::INFINITY).contains(&rate),
                "{flag} {rate} must be 0, or a number of nodes per second from {RATE_MIN} on"
            );
            Ok(rate)
        };
        let share = self.unhealthy_zone_threshold();
        ensure!(
            (0.0..=1.0).contains(&share),
            "--unhealthy-zone-threshold {share} must be between 0 and 1"
        );
        Ok(Options {
            node_eviction_rate: rate("--node-eviction-rate", self.node_eviction_rate())?,
            secondary_node_eviction_rate: rate(
                "--secondary-node-eviction-rate",
                self.secondary_node_eviction_rate(),
            )?,
            large_cluster_size_threshold: self.large_cluster_size_threshold(),
            unhealthy_zone_threshold: share,
            respread_delay: self.respread_delay(),
            terminated_pod_gc_threshold: self.terminated_pod_gc_threshold().try_into().unwrap_or(0),
            disable_force_detach_on_timeout: self.disable_force_detach_on_timeout.unwrap_or(false),
            ..Options::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(yaml: &str) -> Result<Options> {
        serde_saphyr::from_str::<LifecycleSettings>(yaml)?.options()
    }

    #[test]
    fn settings_reach_the_controllers_whose_defaults_they_have() {
        let values = |of: Options| {
            (
                [
                    of.node_eviction_rate,
                    of.secondary_node_eviction_rate,
                    of.unhealthy_zone_threshold,
                ],
                [of.large_cluster_size_threshold, of.terminated_pod_gc_threshold],
                of.disable_force_detach_on_timeout,
                of.respread_delay.as_secs(),
            )
        };
        assert_eq!(values(options("{}").unwrap()), values(Options::default()));
        let all = "node-eviction-rate: 2\nsecondary-node-eviction-rate: 0\n\
                   unhealthy-zone-threshold: 0.3\nlarge-cluster-size-threshold: 9\nrespread-delay: 0\n\
                   terminated-pod-gc-threshold: -1\ndisable-force-detach-on-timeout: true";
        assert_eq!(values(options(all).unwrap()), ([2.0, 0.0, 0.3], [9, 0], true, 0));
    }

    #[test]
    fn values_out_of_range_are_refused_by_name() {
        for (key, value) in [
            ("node-eviction-rate", "-1"),
            ("secondary-node-eviction-rate", "1.0e-30"),
            ("unhealthy-zone-threshold", "55"),
        ] {
            let problem = options(&format!("{key}: {value}")).unwrap_err().to_string();
            assert!(problem.starts_with(&format!("--{key} ")), "{problem}");
        }
    }
}
