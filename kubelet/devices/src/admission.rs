//! Allocates devices when a pod arrives. Any failure rejects the pod, with the messages of
//! Kubernetes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_api::Object;
use kontiki_kubelet_core::{
    resources::{limits, quantity},
    spec::PodExt,
};
use tokio::time::{Instant, timeout_at};

use crate::{
    DeviceManager, Error,
    allocations::{Allocation, Key},
    choice::{self, Candidates, Demand},
    manager::State,
    plugin::Plugin,
};

/// How long a pod waits for devices that are about to be free, and for a plugin that restarts. The
/// scheduler counts the devices of an ended pod as free before its node has cleaned up.
const PATIENCE: Duration = Duration::from_secs(30);

impl DeviceManager {
    pub async fn allocate(&self, pod: &Pod) -> Result<(), Error> {
        for container in pod.init_containers().iter().chain(&pod.pod_spec().containers) {
            allocate_for(self, pod, container).await?;
        }
        Ok(())
    }
}

/// Allocates the devices of a container that has none yet.
pub(crate) async fn allocate_for(
    manager: &DeviceManager,
    pod: &Pod,
    container: &Container,
) -> Result<(), Error> {
    for (resource, amount) in limits(container) {
        let wanted = quantity::value(&amount.0).and_then(|wanted| usize::try_from(wanted).ok());
        let Some(wanted) = wanted.filter(|wanted| *wanted > 0) else { continue };
        if !is_claimed(pod, &container.name, &resource) {
            Request { pod, container: &container.name, resource: &resource, wanted }
                .allocate(manager)
                .await?;
        }
    }
    Ok(())
}

/// Whether the scheduler has made a claim for this resource, so that a DRA driver provides it.
fn is_claimed(pod: &Pod, container: &str, resource: &str) -> bool {
    let status = pod.status.as_ref().and_then(|s| s.extended_resource_claim_status.as_ref());
    let mut mappings = status.iter().flat_map(|status| &status.request_mappings);
    mappings.any(|one| one.container_name == container && one.resource_name == resource)
}

/// A number of devices for a container.
#[derive(Clone, Copy)]
struct Request<'a> {
    pod: &'a Pod,
    container: &'a str,
    resource: &'a str,
    wanted: usize,
}

impl Request<'_> {
    async fn allocate(self, manager: &DeviceManager) -> Result<(), Error> {
        let lock = manager.read(|state| {
            // Skip resources that no device plugin provides.
            let resource = state.resources.get(self.resource)?;
            (!state.allocations.0.contains_key(&self.key())).then_some(resource.lock.clone())
        });
        let Some(lock) = lock else { return Ok(()) };
        let _guard = lock.lock().await;
        let (candidates, plugin) = self.wait_for_candidates(manager).await?;
        let preferred = plugin.preferred(&candidates).await?;
        let chosen = candidates.choose(&preferred);
        let response = plugin.allocate(&chosen).await?;
        let devices = manager.read(|State { resources, .. }| {
            let known = resources.get(self.resource).map(|resource| &resource.offer.devices);
            let nodes = |id: &String| Some(known?.get(id)?.numa_nodes.clone());
            let with_nodes = |id: String| (id.clone(), nodes(&id).unwrap_or_default());
            chosen.into_iter().map(with_nodes).collect::<BTreeMap<_, _>>()
        });
        manager.record(self.key(), Allocation { devices, response }).await
    }

    fn key(self) -> Key {
        Key {
            pod: self.pod.uid().to_owned(),
            container: self.container.to_owned(),
            resource: self.resource.to_owned(),
        }
    }

    /// Returns the candidate devices. If there are too few, waits while more may soon become
    /// available.
    async fn wait_for_candidates(
        self,
        manager: &DeviceManager,
    ) -> Result<(Candidates, Arc<Plugin>), Error> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let changed = manager.changed();
            let problem = match manager.read(|state| self.candidates(state)) {
                Ok(found) => return Ok(found),
                Err(problem) => problem,
            };
            if !self.may_succeed_soon(manager) || timeout_at(deadline, changed).await.is_err() {
                return Err(problem);
            }
        }
    }

    fn candidates(self, state: &State) -> Result<(Candidates, Arc<Plugin>), Error> {
        let unregistered = || Error::Unregistered { resource: self.resource.to_owned() };
        let resource = state.resources.get(self.resource).ok_or_else(unregistered)?;
        let demand = Demand {
            resource: self.resource,
            wanted: self.wanted,
            healthy: resource.offer.healthy(),
            in_use: state.allocations.in_use(self.resource),
            reusable: state.allocations.reusable(self.pod, self.container, self.resource),
        };
        let candidates = choice::candidates(&demand)?;
        Ok((candidates, resource.plugin.clone().ok_or_else(unregistered)?))
    }

    fn may_succeed_soon(self, manager: &DeviceManager) -> bool {
        let (gone_since, holders) = manager.read(|state| {
            let resource = state.resources.get(self.resource);
            let gone_since = resource.and_then(|resource| resource.offer.gone_since);
            (gone_since, state.allocations.holders(self.resource))
        });
        let is_ending = |uid: &String| manager.node.workers.is_ending(uid);
        gone_since.is_some_and(|since| since.elapsed() < PATIENCE) || holders.iter().any(is_ending)
    }
}
