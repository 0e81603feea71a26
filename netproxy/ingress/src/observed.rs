//! The observed objects, and what has changed of them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use k8s_openapi::api::{
    core::v1::{Node, Service as KubeService},
    discovery::v1::EndpointSlice,
};
use kontiki_api::Object;
use kontiki_client::{ObjectKey, Store};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The label with the Service of an EndpointSlice.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// Objects that the service proxy watches as well.
#[derive(Clone, Default)]
pub struct Objects {
    pub services: Store<KubeService>,
    pub slices: Store<EndpointSlice>,
    pub nodes: Store<Node>,
}

/// What has changed since it was last served.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) pending: Mutex<Pending>,
    pub(crate) changed: Notify,
    slices: Mutex<HashMap<ObjectKey, BTreeMap<ObjectKey, Arc<EndpointSlice>>>>,
}

#[derive(Default)]
pub(crate) struct Pending {
    /// Ingresses, their classes or certificates, or which nodes serve.
    pub(crate) plan: bool,
    /// Services that have changed themselves.
    pub(crate) services: BTreeSet<ObjectKey>,
    /// Services with other endpoints.
    pub(crate) endpoints: BTreeSet<ObjectKey>,
    /// The highest resource version of the changed EndpointSlices.
    pub(crate) revision: u64,
}

impl Changes {
    /// Everything has to be planned again.
    pub(crate) fn plan(&self) {
        self.pending.lock().plan = true;
        self.changed.notify_one();
    }

    /// Adds, updates or removes an EndpointSlice.
    pub(crate) fn set_slice(
        &self,
        key: &ObjectKey,
        old: Option<&EndpointSlice>,
        new: Option<&Arc<EndpointSlice>>,
    ) {
        let revision = new.and_then(|new| new.metadata.resource_version.as_ref()?.parse().ok());
        let (old, new) =
            (old.and_then(service_of), new.and_then(|new| Some((service_of(new)?, new))));
        let mut slices = self.slices.lock();
        if let Some(service) = &old
            && let Some(known) = slices.get_mut(service)
        {
            known.remove(key);
            if known.is_empty() {
                slices.remove(service);
            }
        }
        let mut changed: BTreeSet<ObjectKey> = old.into_iter().collect();
        if let Some((service, slice)) = new {
            slices.entry(service.clone()).or_default().insert(key.clone(), slice.clone());
            changed.insert(service);
        }
        drop(slices);
        let mut pending = self.pending.lock();
        pending.endpoints.append(&mut changed);
        pending.revision = pending.revision.max(revision.unwrap_or(0));
        self.changed.notify_one();
    }

    pub(crate) fn slices(&self, service: &ObjectKey) -> Vec<Arc<EndpointSlice>> {
        self.slices.lock().get(service).into_iter().flat_map(BTreeMap::values).cloned().collect()
    }
}

fn service_of(slice: &EndpointSlice) -> Option<ObjectKey> {
    let name = slice.metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    Some(ObjectKey::new(slice.namespace(), name.clone()))
}
