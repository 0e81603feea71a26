//! The limits of a rolling update: `maxSurge` and `maxUnavailable`.

use k8s_openapi::{
    api::apps::v1::{Deployment, DeploymentStatus},
    apimachinery::pkg::util::intstr::IntOrString,
};
use kontiki_api::int_or_string::{self, Rounding};

/// The limits of a rollout as numbers of pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Budget {
    /// `spec.replicas`.
    pub replicas: i32,
    /// Pods allowed above `replicas`.
    pub max_surge: i32,
    /// Pods that may be unavailable.
    pub max_unavailable: i32,
    /// Whether the strategy is Recreate.
    pub recreate: bool,
}

/// Whether the strategy is Recreate.
pub(super) fn is_recreate(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.as_ref().and_then(|spec| spec.strategy.as_ref());
    strategy.is_some_and(|strategy| strategy.type_.as_deref() == Some("Recreate"))
}

impl Budget {
    /// Resolves percentages of the replicas, `maxSurge` rounded up and `maxUnavailable` rounded
    /// down. If both are 0, one pod may be unavailable; otherwise the rollout could not proceed.
    pub(super) fn new(deployment: &Deployment) -> Budget {
        let spec = deployment.spec.as_ref();
        let replicas = spec.and_then(|spec| spec.replicas).unwrap_or(1).max(0);
        if is_recreate(deployment) {
            return Budget { replicas, max_surge: 0, max_unavailable: 0, recreate: true };
        }
        let rolling = spec
            .and_then(|spec| spec.strategy.as_ref())
            .and_then(|strategy| strategy.rolling_update.as_ref());
        let quarter = IntOrString::String("25%".to_owned());
        let surge = rolling.and_then(|r| r.max_surge.as_ref()).unwrap_or(&quarter);
        let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref()).unwrap_or(&quarter);
        let max_surge = resolve(surge, replicas, Rounding::Up);
        let mut max_unavailable = resolve(unavailable, replicas, Rounding::Down);
        if max_surge == 0 && max_unavailable == 0 {
            max_unavailable = 1;
        }
        let max_unavailable = max_unavailable.min(replicas);
        Budget { replicas, max_surge, max_unavailable, recreate: false }
    }

    /// Whether a status says that all replicas are updated and available, and no old ones exist.
    pub(super) fn is_complete(&self, deployment: &Deployment, status: &DeploymentStatus) -> bool {
        let is_all = |count: Option<i32>| count.unwrap_or(0) == self.replicas;
        is_all(status.updated_replicas)
            && is_all(status.replicas)
            && is_all(status.available_replicas)
            && status.observed_generation >= deployment.metadata.generation
    }

    /// The greatest number of pods.
    pub(super) fn max_total(&self) -> i32 {
        self.replicas.saturating_add(self.max_surge)
    }

    /// The smallest number of available pods.
    pub(super) fn min_available(&self) -> i32 {
        self.replicas - self.max_unavailable
    }
}

/// The number of pods that a field asks for; 0 if it is negative or invalid.
fn resolve(value: &IntOrString, replicas: i32, rounding: Rounding) -> i32 {
    let scaled = int_or_string::scaled(value, replicas.into(), rounding).unwrap_or(0);
    i32::try_from(scaled.max(0)).unwrap_or(i32::MAX)
}
