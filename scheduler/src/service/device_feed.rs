//! Watches of ResourceClaims, DeviceClasses and ResourceSlices. Their stores are empty in clusters
//! without any.

use std::sync::Arc;

use kontiki_api::k8s_openapi::{
    api::resource::v1::{DeviceClass, ResourceClaim, ResourceSlice},
    jiff::Timestamp,
};
use kontiki_base::tasks::Tasks;
use kontiki_client::{Client, store::Progress};
use tokio::sync::Notify;

use super::feed::{Projection, Watched};
use crate::{
    cache::SchedulerCache,
    devices::{claims::Claim, requests::Class, slices::Slice},
};

impl Projection for Claim {
    type Source = ResourceClaim;
    fn project(claim: &ResourceClaim) -> Claim {
        Claim::new(claim)
    }
}

impl Projection for Class {
    type Source = DeviceClass;
    fn project(class: &DeviceClass) -> Class {
        Class::new(class)
    }
}

impl Projection for Slice {
    type Source = ResourceSlice;
    fn project(slice: &ResourceSlice) -> Slice {
        Slice::new(slice)
    }
}

pub(super) struct DeviceFeed {
    pub(super) claims: Watched<Claim>,
    classes: Watched<Class>,
    slices: Watched<Slice>,
}

impl DeviceFeed {
    pub(super) fn start(client: &Client, wake: &Arc<Notify>, tasks: &Tasks) -> DeviceFeed {
        DeviceFeed {
            claims: Watched::start(client, wake, tasks),
            classes: Watched::start(client, wake, tasks),
            slices: Watched::start(client, wake, tasks),
        }
    }

    /// The stores of all watches.
    pub(super) fn stores(&self) -> [Box<dyn Progress>; 3] {
        [
            Box::new(self.claims.store.clone()),
            Box::new(self.classes.store.clone()),
            Box::new(self.slices.store.clone()),
        ]
    }

    /// Applies the changes since the last call.
    pub(super) fn apply(&self, cache: &mut SchedulerCache) {
        for (key, class) in self.classes.take() {
            cache.set_device_class(&key.name, class);
        }
        for (key, slice) in self.slices.take() {
            cache.set_resource_slice(&key.name, slice);
        }
        for (key, claim) in self.claims.take() {
            cache.set_resource_claim(&key, claim);
        }
        cache.snapshot.devices_mut().set_time(Timestamp::now());
    }
}
