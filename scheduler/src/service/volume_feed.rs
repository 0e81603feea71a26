//! Watches of the storage objects. Their stores are empty in clusters without any.

use std::sync::Arc;

use kontiki_api::k8s_openapi::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim},
    storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment},
};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, store::Progress};
use tokio::sync::Notify;

use super::feed::{Projection, Watched};
use crate::{
    cache::SchedulerCache,
    volumes::{
        csi::{Attachment, Capacity, Driver, VolumeLimits},
        objects::{Claim, Class, Volume},
    },
};

macro_rules! projections {
    ($($fields:ident of $object:ident;)*) => {$(
        impl Projection for $fields {
            type Source = $object;
            fn project(object: &$object) -> $fields {
                $fields::new(object)
            }
        }
    )*};
}

projections! {
    Attachment of VolumeAttachment;
    Capacity of CSIStorageCapacity;
    Claim of PersistentVolumeClaim;
    Class of StorageClass;
    Driver of CSIDriver;
    Volume of PersistentVolume;
    VolumeLimits of CSINode;
}

pub(super) struct VolumeFeed {
    attachments: Watched<Attachment>,
    capacities: Watched<Capacity>,
    claims: Watched<Claim>,
    classes: Watched<Class>,
    drivers: Watched<Driver>,
    limits: Watched<VolumeLimits>,
    volumes: Watched<Volume>,
}

impl VolumeFeed {
    pub(super) fn start(client: &Client, wake: &Arc<Notify>, tasks: &Tasks) -> VolumeFeed {
        VolumeFeed {
            attachments: Watched::start(client, wake, tasks),
            capacities: Watched::start(client, wake, tasks),
            claims: Watched::start(client, wake, tasks),
            classes: Watched::start(client, wake, tasks),
            drivers: Watched::start(client, wake, tasks),
            limits: Watched::start(client, wake, tasks),
            volumes: Watched::start(client, wake, tasks),
        }
    }

    /// The stores of all watches.
    pub(super) fn stores(&self) -> [Box<dyn Progress>; 7] {
        [
            Box::new(self.attachments.store.clone()),
            Box::new(self.capacities.store.clone()),
            Box::new(self.claims.store.clone()),
            Box::new(self.classes.store.clone()),
            Box::new(self.drivers.store.clone()),
            Box::new(self.limits.store.clone()),
            Box::new(self.volumes.store.clone()),
        ]
    }

    /// Applies the changes since the last call.
    pub(super) fn apply(&self, cache: &mut SchedulerCache) {
        for (key, class) in self.classes.take() {
            cache.set_class(&key.name, class);
        }
        for (key, claim) in self.claims.take() {
            cache.set_claim(&key, claim);
        }
        for (key, volume) in self.volumes.take() {
            cache.set_volume(&key.name, volume);
        }
        for (key, driver) in self.drivers.take() {
            cache.set_driver(&key.name, driver);
        }
        for (key, capacity) in self.capacities.take() {
            cache.set_capacity(&key, capacity);
        }
        for (key, limits) in self.limits.take() {
            cache.set_volume_limits(&key.name, limits);
        }
        for (key, attachment) in self.attachments.take() {
            cache.set_attachment(&key.name, attachment);
        }
    }
}
