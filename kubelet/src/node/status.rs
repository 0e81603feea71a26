//! The Node object and its status. Pure.

mod conditions;
mod metadata;
mod resources;

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, Node, NodeCondition, NodeDaemonEndpoints, NodeStatus,
    NodeSwapStatus, NodeSystemInfo,
};
use kontiki_api::Object;

use self::{conditions::conditions, resources::resources};
pub use self::{
    conditions::{RuntimeStatus, RuntimeUnavailable},
    metadata::{annotations, default_labels, needs_annotations, registration},
    resources::with_devices,
};
use crate::{
    node::{machine::Machine, pressure::Condition},
    options::Options,
    resources::{huge_pages, swap},
    runtime::import::architecture,
};

/// An unchanged status is written again after this long on average (`nodeStatusReportFrequency`).
const REPORT_FREQUENCY: SignedDuration = SignedDuration::from_mins(5);
/// Limit of images in a node's status (`nodeStatusMaxImages`).
const IMAGES_MAX: usize = 50;

/// The current status of the node. `old` is the status that the API server has.
pub fn status(
    options: &Options,
    machine: &Machine,
    runtime: &RuntimeStatus,
    pressure: &BTreeSet<Condition>,
    old: &NodeStatus,
    now: Timestamp,
) -> NodeStatus {
    let (capacity, allocatable) = resources(options, machine, huge_pages::host_pools());
    let stored = old.addresses.as_deref().unwrap_or_default();
    let addresses = options.cloud.addresses(&options.node_name, &options.node_addresses, stored);
    let port = i32::from(options.listen.port());
    NodeStatus {
        capacity: Some(capacity),
        allocatable: Some(allocatable),
        addresses: Some(addresses),
        conditions: Some(conditions(runtime, pressure, old, now)),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port }),
        }),
        images: Some(images(&runtime.images)).filter(|images| !images.is_empty()),
        // Clearing a previously reported list takes an explicit empty list.
        runtime_handlers: Some(runtime.features.node_handlers())
            .filter(|all| !all.is_empty() || old.runtime_handlers.is_some()),
        features: Some(runtime.features.node_features()),
        node_info: Some(NodeSystemInfo {
            architecture: architecture().to_owned(),
            boot_id: machine.boot_id.clone(),
            container_runtime_version: runtime.version.clone(),
            kernel_version: machine.kernel_version.clone(),
            kube_proxy_version: String::new(),
            kubelet_version: options.version.clone(),
            machine_id: machine.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: machine.os_image.clone(),
            system_uuid: machine.system_uuid.clone(),
            swap: (swap::capacity() > 0)
                .then(|| NodeSwapStatus { capacity: Some(swap::capacity()) }),
        }),
        ..NodeStatus::default()
    }
}

/// Adds the volumes that must not be detached. `volumesAttached` belongs to the attach-detach
/// controller.
pub fn with_volumes(status: NodeStatus, old: &NodeStatus, in_use: Vec<String>) -> NodeStatus {
    // Clearing a previously reported list takes an explicit empty list.
    let is_known = !in_use.is_empty() || old.volumes_in_use.is_some();
    NodeStatus {
        volumes_in_use: is_known.then_some(in_use),
        volumes_attached: old.volumes_attached.clone(),
        ..status
    }
}

fn images(images: &[cri::Image]) -> Vec<ContainerImage> {
    let mut images: Vec<&cri::Image> = images.iter().collect();
    images.sort_by(|a, b| b.size.cmp(&a.size).then(a.repo_tags.cmp(&b.repo_tags)));
    images
        .into_iter()
        .take(IMAGES_MAX)
        .map(|image| ContainerImage {
            names: Some(image.repo_digests.iter().chain(&image.repo_tags).cloned().collect()),
            size_bytes: i64::try_from(image.size).ok(),
        })
        .collect()
}

/// Draws the time after which an unchanged status is written again. It varies as widely as in
/// Kubernetes, so that nodes that have started together do not write together.
pub fn random_lifetime() -> SignedDuration {
    REPORT_FREQUENCY.mul_f64(rand::random_range(0.5..1.5))
}

/// Whether the API server's copy of the status has to be updated.
pub fn needs_update(
    old: &NodeStatus,
    new: &NodeStatus,
    lifetime: SignedDuration,
    now: Timestamp,
) -> bool {
    let stale = old.conditions.iter().flatten().filter(|c| c.type_ == "Ready").all(|ready| {
        ready.last_heartbeat_time.as_ref().is_none_or(|beat| now.duration_since(beat.0) >= lifetime)
    });
    stale || comparable(old, new) != comparable(new, new)
}

/// A status without heartbeats, and without conditions that the kubelet does not own.
fn comparable(status: &NodeStatus, ours: &NodeStatus) -> kontiki_json::Value {
    let mut status = status.clone();
    let is_owned = |condition: &NodeCondition| {
        ours.conditions.iter().flatten().any(|own| own.type_ == condition.type_)
    };
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(is_owned);
        conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
        for condition in conditions {
            condition.last_heartbeat_time = None;
        }
    }
    Node { status: Some(status), ..Node::default() }.to_value()["status"].take()
}
