//! The kinds that kube-state-metrics reports by default, with their stable metrics and the
//! experimental ones that rules and dashboards commonly use.

mod batch;
mod cluster;
mod network;
mod pod;
mod storage;
#[cfg(test)]
mod tests;
mod workloads;

use crate::family::Kind;

/// All kinds that have metrics.
pub static KINDS: &[&Kind] = &[
    &cluster::CERTIFICATE_SIGNING_REQUEST,
    &storage::CONFIG_MAP,
    &batch::CRON_JOB,
    &workloads::DAEMON_SET,
    &workloads::DEPLOYMENT,
    &network::ENDPOINTS,
    &network::ENDPOINT_SLICE,
    &workloads::HORIZONTAL_POD_AUTOSCALER,
    &network::INGRESS,
    &batch::JOB,
    &cluster::LEASE,
    &cluster::LIMIT_RANGE,
    &cluster::MUTATING_WEBHOOK_CONFIGURATION,
    &cluster::NAMESPACE,
    &network::NETWORK_POLICY,
    &cluster::NODE,
    &storage::PERSISTENT_VOLUME,
    &storage::PERSISTENT_VOLUME_CLAIM,
    &pod::POD,
    &workloads::POD_DISRUPTION_BUDGET,
    &workloads::REPLICA_SET,
    &workloads::REPLICATION_CONTROLLER,
    &cluster::RESOURCE_QUOTA,
    &storage::SECRET,
    &network::SERVICE,
    &workloads::STATEFUL_SET,
    &storage::STORAGE_CLASS,
    &cluster::VALIDATING_WEBHOOK_CONFIGURATION,
    &storage::VOLUME_ATTACHMENT,
];
