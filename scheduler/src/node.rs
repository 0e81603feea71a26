//! The fields of a node that scheduling needs, and its pods.

use std::{collections::BTreeMap, sync::Arc};

use kontiki_api::{
    Object,
    k8s_openapi::api::core::v1::{Node, Taint},
    local_volumes, replicated_volumes,
};

use crate::{
    pod::{ClaimKey, HostPort, PodInfo, PodKey},
    resources::{CpuAndMemory, Resources},
    selector::Labels,
};

/// The label with a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";

/// The labels with a node's region and zone, current and deprecated.
const ZONE_LABELS: [(&str, &str); 2] = [
    ("topology.kubernetes.io/region", ZONE),
    ("failure-domain.beta.kubernetes.io/region", "failure-domain.beta.kubernetes.io/zone"),
];

/// The scheduling-relevant fields of a Node object.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeAttributes {
    pub labels: Labels,
    pub taints: Vec<Taint>,
    /// `spec.unschedulable`.
    pub unschedulable: bool,
    pub allocatable: Resources,
    /// The images on the node, with their sizes.
    pub images: BTreeMap<Arc<str>, i64>,
    /// Whether its kubelet makes volumes of the StorageClass `local`.
    pub makes_local_volumes: bool,
    /// The bytes that new copies of replicated volumes may take, unless it can hold none.
    pub room_for_copies: Option<u64>,
}

impl NodeAttributes {
    pub fn new(node: &Node) -> NodeAttributes {
        let status = node.status.as_ref();
        let spec = node.spec.as_ref();
        let images = status.and_then(|s| s.images.as_ref());
        let annotations = node.metadata().annotations.as_ref();
        let directory = annotations.and_then(|a| a.get(local_volumes::DIRECTORY_ANNOTATION));
        NodeAttributes {
            labels: node.metadata().labels.clone().unwrap_or_default(),
            taints: spec.and_then(|s| s.taints.clone()).unwrap_or_default(),
            unschedulable: spec.and_then(|s| s.unschedulable).unwrap_or_default(),
            allocatable: status
                .and_then(|s| s.allocatable.as_ref().or(s.capacity.as_ref()))
                .map(Resources::from_list)
                .unwrap_or_default(),
            images: images
                .into_iter()
                .flatten()
                .flat_map(|image| {
                    let size = image.size_bytes.unwrap_or_default();
                    image.names.iter().flatten().map(move |n| (Arc::from(n.as_str()), size))
                })
                .collect(),
            makes_local_volumes: directory.is_some_and(|path| path.starts_with('/')),
            room_for_copies: replicated_volumes::room(node),
        }
    }

    /// Region and zone as `REGION:ZONE`; empty without both.
    pub fn zone(&self) -> String {
        for (region, zone) in ZONE_LABELS {
            let (region, zone) = (self.labels.get(region), self.labels.get(zone));
            if region.is_some() || zone.is_some() {
                let text = |label: Option<&String>| label.cloned().unwrap_or_default();
                return format!("{}:{}", text(region), text(zone));
            }
        }
        String::new()
    }
}

/// A copy of the attributes that every cycle reads, stored inline for cache locality. In a large
/// cluster, following each node's pointer to its attributes would take most of a cycle.
#[derive(Clone, Debug, Default)]
pub struct NodeSummary {
    pub allocatable: Resources,
    /// `spec.unschedulable`.
    pub unschedulable: bool,
    /// Whether it has any taint.
    pub is_tainted: bool,
}

/// A node with its pods.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    /// Its index in the snapshot.
    pub slot: usize,
    pub name: Arc<str>,
    /// Its attributes; `None` if pods are bound to a node that does not exist.
    pub attributes: Option<Arc<NodeAttributes>>,
    /// A copy of what every cycle reads of the attributes.
    pub summary: NodeSummary,
    /// The sum of its pods' requests.
    pub requested: Resources,
    /// The sum of requests for scores, with defaults for pods without requests.
    pub non_zero_requested: CpuAndMemory,
    /// Its bound and assumed pods.
    pub pods: Vec<Arc<PodInfo>>,
    /// Host ports of its pods.
    pub ports: Vec<HostPort>,
    /// PersistentVolumeClaims of its pods, once for each pod.
    pub claims: Vec<ClaimKey>,
}

impl NodeInfo {
    /// A node without a Node object.
    pub(crate) fn placeholder(slot: usize, name: Arc<str>) -> NodeInfo {
        NodeInfo {
            slot,
            name,
            attributes: None,
            summary: NodeSummary::default(),
            requested: Resources::default(),
            non_zero_requested: CpuAndMemory::default(),
            pods: Vec::new(),
            ports: Vec::new(),
            claims: Vec::new(),
        }
    }

    /// The node's attributes. Candidates always have them.
    pub fn attributes(&self) -> &NodeAttributes {
        self.attributes.as_ref().expect("candidates are nodes that are present")
    }

    pub fn taints(&self) -> &[Taint] {
        if self.summary.is_tainted { &self.attributes().taints } else { &[] }
    }

    /// Sets the attributes and returns the former ones.
    pub(crate) fn set_attributes(
        &mut self,
        new: Arc<NodeAttributes>,
    ) -> Option<Arc<NodeAttributes>> {
        self.summary = NodeSummary {
            allocatable: new.allocatable.clone(),
            unschedulable: new.unschedulable,
            is_tainted: !new.taints.is_empty(),
        };
        self.attributes.replace(new)
    }

    pub(crate) fn add(&mut self, pod: Arc<PodInfo>) {
        self.requested.add(pod.requested());
        self.non_zero_requested = self.non_zero_requested.plus(pod.requests.non_zero);
        self.ports.extend(pod.host_ports.iter().cloned());
        self.claims.extend(pod.claim_keys().cloned());
        self.pods.push(pod);
    }

    pub(crate) fn remove(&mut self, key: &PodKey) -> Option<Arc<PodInfo>> {
        let index = self.pods.iter().position(|pod| pod.key == *key)?;
        let pod = self.pods.swap_remove(index);
        self.subtract_requests(&pod);
        for port in &pod.host_ports {
            if let Some(index) = self.ports.iter().position(|p| p == port) {
                self.ports.swap_remove(index);
            }
        }
        for claim in pod.claim_keys() {
            if let Some(index) = self.claims.iter().position(|key| key == claim) {
                self.claims.swap_remove(index);
            }
        }
        Some(pod)
    }

    /// A sum that has reached the highest number has lost its excess, so it is added up again.
    /// Pods that name their node can request that much.
    fn subtract_requests(&mut self, removed: &PodInfo) {
        if self.requested.is_saturated() || self.non_zero_requested.is_saturated() {
            self.requested = Resources::default();
            self.non_zero_requested = CpuAndMemory::default();
            for pod in &self.pods {
                self.requested.add(pod.requested());
                self.non_zero_requested = self.non_zero_requested.plus(pod.requests.non_zero);
            }
        } else {
            self.requested.subtract(removed.requested());
            self.non_zero_requested.milli_cpu -= removed.requests.non_zero.milli_cpu;
            self.non_zero_requested.memory -= removed.requests.non_zero.memory;
        }
    }
}
