//! The resource requests and limits of containers and pods.

use kontiki_json::Value;

use super::{ResourceList, parse_list};

/// Requests and limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComputeResources {
    pub requests: ResourceList,
    pub limits: ResourceList,
}

impl ComputeResources {
    /// From the field `resources` of a container or claim.
    pub fn from_resources(resources: &Value) -> ComputeResources {
        ComputeResources {
            requests: parse_list(&resources["requests"]),
            limits: parse_list(&resources["limits"]),
        }
    }

    /// The requirements of the containers of a pod: the sum of containers and sidecars, or that of
    /// an init container while it runs, whichever is larger.
    pub fn for_containers(spec: &Value) -> ComputeResources {
        let mut sum = ComputeResources::default();
        let list = |field: &str| spec[field].as_array().into_iter().flatten();
        for container in list("containers") {
            sum.add(&ComputeResources::from_resources(&container["resources"]));
        }
        let (mut sidecars, mut init) = (ComputeResources::default(), ComputeResources::default());
        for container in list("initContainers") {
            let mut own = ComputeResources::from_resources(&container["resources"]);
            if container["restartPolicy"] == "Always" {
                sum.add(&own);
                sidecars.add(&own);
                init.max(&sidecars);
            } else {
                own.add(&sidecars);
                init.max(&own);
            }
        }
        sum.max(&init);
        sum
    }

    /// The requirements of a pod. Pod-level resources replace those of the containers, and the
    /// overhead of the RuntimeClass is added.
    pub fn for_pod(spec: &Value) -> ComputeResources {
        let mut requirements = ComputeResources::for_containers(spec);
        let pod_level = ComputeResources::from_resources(&spec["resources"]);
        requirements.requests.extend(pod_level.requests);
        requirements.limits.extend(pod_level.limits);
        for (name, amount) in parse_list(&spec["overhead"]) {
            if let Some(limit) = requirements.limits.get_mut(&name) {
                *limit += amount;
            }
            *requirements.requests.entry(name).or_default() += amount;
        }
        requirements
    }

    fn add(&mut self, other: &ComputeResources) {
        for (own, other) in self.zip(other) {
            for (name, amount) in other {
                *own.entry(name.clone()).or_default() += *amount;
            }
        }
    }

    fn max(&mut self, other: &ComputeResources) {
        for (own, other) in self.zip(other) {
            for (name, amount) in other {
                let entry = own.entry(name.clone()).or_insert(*amount);
                *entry = (*entry).max(*amount);
            }
        }
    }

    fn zip<'a>(
        &'a mut self,
        other: &'a ComputeResources,
    ) -> [(&'a mut ResourceList, &'a ResourceList); 2] {
        [(&mut self.requests, &other.requests), (&mut self.limits, &other.limits)]
    }
}
