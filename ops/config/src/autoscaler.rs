//! How HorizontalPodAutoscalers work: flags with kube-controller-manager's names.

use std::time::Duration;

use anyhow::Result;
use anyhow::ensure;
use clap::Args;
use kontiki_controllers::AutoscalerOptions;
use serde::Deserialize;
use serde::Serialize;

use kontiki_command::duration;

/// Flags, variables and file keys.
#[derive(Args, Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub(crate) struct AutoscalerSettings {
    /// How long after its start the CPU usage of a pod that is not ready is ignored [default: 5m]
    #[arg(long, env = "KONTIKI_HORIZONTAL_POD_AUTOSCALER_CPU_INITIALIZATION_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    horizontal_pod_autoscaler_cpu_initialization_period: Option<Duration>,
    /// How long a workload keeps the largest size that was recommended for it, unless its autoscaler
    /// has a window of its own [default: 5m]
    #[arg(long, env = "KONTIKI_HORIZONTAL_POD_AUTOSCALER_DOWNSCALE_STABILIZATION", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    horizontal_pod_autoscaler_downscale_stabilization: Option<Duration>,
    /// A pod counts as never ready if it last became unready within this time after its start [default: 30s]
    #[arg(long, env = "KONTIKI_HORIZONTAL_POD_AUTOSCALER_INITIAL_READINESS_DELAY", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    horizontal_pod_autoscaler_initial_readiness_delay: Option<Duration>,
    /// How often autoscalers measure their workloads [default: 15s]
    #[arg(long, env = "KONTIKI_HORIZONTAL_POD_AUTOSCALER_SYNC_PERIOD", value_name = "TIME", value_parser = duration::parse)]
    #[serde(skip_serializing_if = "Option::is_none", with = "duration::option")]
    horizontal_pod_autoscaler_sync_period: Option<Duration>,
    /// Smallest relative difference to a target that changes the size of a workload [default: 0.1]
    #[arg(long, env = "KONTIKI_HORIZONTAL_POD_AUTOSCALER_TOLERANCE", value_name = "SHARE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    horizontal_pod_autoscaler_tolerance: Option<f64>,
}

impl AutoscalerSettings {
    /// Fills in defaults and validates the settings.
    pub(super) fn into_options(self) -> Result<AutoscalerOptions> {
        let default = AutoscalerOptions::default();
        let period = self.horizontal_pod_autoscaler_sync_period.unwrap_or(default.sync_period);
        ensure!(
            period >= Duration::from_secs(1),
            "--horizontal-pod-autoscaler-sync-period {period:?} is too short; 1s is the shortest"
        );
        let tolerance = self.horizontal_pod_autoscaler_tolerance.unwrap_or(default.tolerance);
        ensure!(
            (0.0..1.0).contains(&tolerance),
            "--horizontal-pod-autoscaler-tolerance {tolerance} must be at least 0 and less than 1"
        );
        Ok(AutoscalerOptions {
            sync_period: period,
            downscale_stabilization: self
                .horizontal_pod_autoscaler_downscale_stabilization
                .unwrap_or(default.downscale_stabilization),
            tolerance,
            cpu_initialization_period: self
                .horizontal_pod_autoscaler_cpu_initialization_period
                .unwrap_or(default.cpu_initialization_period),
            initial_readiness_delay: self
                .horizontal_pod_autoscaler_initial_readiness_delay
                .unwrap_or(default.initial_readiness_delay),
        })
    }
}
