//! How HorizontalPodAutoscalers work: flags with kube-controller-manager's names.

use std::time::Duration;

use anyhow::{Result, ensure};
use kontiki_controllers::AutoscalerOptions;

use crate::table::settings;

settings! {
    pub(crate) struct AutoscalerSettings {
        /// How long after its start the CPU usage of a pod that is not ready is ignored
        horizontal_pod_autoscaler_cpu_initialization_period: Duration, "TIME", default "5m";
        /// How long a workload keeps the largest size that was recommended for it, unless its
        /// autoscaler has a window of its own
        horizontal_pod_autoscaler_downscale_stabilization: Duration, "TIME", default "5m";
        /// A pod counts as never ready if it last became unready within this time after its start
        horizontal_pod_autoscaler_initial_readiness_delay: Duration, "TIME", default "30s";
        /// How often autoscalers measure their workloads
        horizontal_pod_autoscaler_sync_period: Duration, "TIME", default "15s";
        /// Smallest relative difference to a target that changes the size of a workload
        horizontal_pod_autoscaler_tolerance: f64, "SHARE", default "0.1";
    }
}

impl AutoscalerSettings {
    pub(super) fn options(&self) -> Result<AutoscalerOptions> {
        let period = self.horizontal_pod_autoscaler_sync_period();
        ensure!(
            period >= Duration::from_secs(1),
            "--horizontal-pod-autoscaler-sync-period {period:?} is too short; 1s is the shortest"
        );
        let tolerance = self.horizontal_pod_autoscaler_tolerance();
        ensure!(
            (0.0..1.0).contains(&tolerance),
            "--horizontal-pod-autoscaler-tolerance {tolerance} must be at least 0 and less than 1"
        );
        Ok(AutoscalerOptions {
            sync_period: period,
            downscale_stabilization: self.horizontal_pod_autoscaler_downscale_stabilization(),
            tolerance,
            cpu_initialization_period: self.horizontal_pod_autoscaler_cpu_initialization_period(),
            initial_readiness_delay: self.horizontal_pod_autoscaler_initial_readiness_delay(),
        })
    }
}
