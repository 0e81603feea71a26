//! The health of devices in a pod's status.

use k8s_openapi::api::core::v1::{Pod, PodStatus, ResourceHealth, ResourceStatus};
use kontiki_api::Object;

use crate::manager::{DeviceManager, State};

impl DeviceManager {
    /// Adds the health of each container's devices to a pod's status.
    pub fn add_health(&self, pod: &Pod, status: &mut PodStatus) {
        self.read(|state| state.add_health(pod.uid(), status));
    }
}

impl State {
    fn add_health(&self, uid: &str, status: &mut PodStatus) {
        for container in status.container_statuses.iter_mut().flatten() {
            for (resource, allocation) in self.allocations.for_container(uid, &container.name) {
                let known = self.resources.get(resource).map(|resource| &resource.offer.devices);
                // Devices that are not reported count as healthy, as in Kubernetes.
                let is_healthy =
                    |id: &str| known.and_then(|known| known.get(id)).is_none_or(|it| it.is_healthy);
                let health = |id: &String| ResourceHealth {
                    health: Some(if is_healthy(id) { "Healthy" } else { "Unhealthy" }.to_owned()),
                    resource_id: id.clone(),
                    message: None,
                };
                let resources = Some(allocation.devices.keys().map(health).collect());
                let status = ResourceStatus { name: resource.to_owned(), resources };
                container.allocated_resources_status.get_or_insert_default().push(status);
            }
        }
    }
}
