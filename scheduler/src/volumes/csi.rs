//! The fields of CSI objects that scheduling needs, read once from the API objects.

use std::{collections::BTreeMap, sync::Arc};

use kontiki_api::{
    k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, VolumeAttachment},
    selector::Selector,
};

use super::objects::bytes;
use crate::selector::compile;

/// How many volumes of each driver can be attached to a node. Drivers without a limit are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VolumeLimits(pub BTreeMap<Arc<str>, usize>);

impl VolumeLimits {
    /// Reads the limits of a CSINode.
    pub fn new(node: &CSINode) -> VolumeLimits {
        let limit = |count: i32| usize::try_from(count).unwrap_or_default();
        let drivers = node.spec.drivers.iter().filter_map(|driver| {
            let count = driver.allocatable.as_ref()?.count?;
            Some((driver.name.as_str().into(), limit(count)))
        });
        VolumeLimits(drivers.collect())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Driver {
    /// Whether its free space is known (`spec.storageCapacity`).
    pub reports_capacity: bool,
}

impl Driver {
    pub fn new(driver: &CSIDriver) -> Driver {
        Driver { reports_capacity: driver.spec.storage_capacity == Some(true) }
    }
}

/// A CSIStorageCapacity: the free space for volumes of a class on some nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub class: Arc<str>,
    /// Bytes of the largest volume that can be provisioned.
    pub largest: Option<i64>,
    /// Labels of the nodes.
    pub nodes: Selector,
}

impl Capacity {
    pub fn new(capacity: &CSIStorageCapacity) -> Capacity {
        let largest = capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref());
        Capacity {
            class: capacity.storage_class_name.as_str().into(),
            largest: largest.map(bytes),
            nodes: compile(capacity.node_topology.as_ref()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub node: Arc<str>,
    pub driver: Arc<str>,
    pub volume: Option<Arc<str>>,
}

impl Attachment {
    pub fn new(attachment: &VolumeAttachment) -> Attachment {
        let spec = &attachment.spec;
        Attachment {
            node: spec.node_name.as_str().into(),
            driver: spec.attacher.as_str().into(),
            volume: spec.source.persistent_volume_name.as_deref().map(Arc::from),
        }
    }
}
