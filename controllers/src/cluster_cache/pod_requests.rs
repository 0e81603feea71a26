//! What pods request. HorizontalPodAutoscalers compare it with the usage, and early eviction with
//! the room on other nodes.

use std::{collections::BTreeMap, sync::Arc};

use k8s_openapi::apimachinery::pkg::api::resource;
use kontiki_api::{
    quantity::Quantity,
    slim::{Container, PodSpec},
};
use kontiki_client::Interner;

/// Amounts in thousandths, by the name of the resource.
type AmountsByName = BTreeMap<String, i64>;

static TOTALS: Interner<AmountsByName> = Interner::new();

/// Requested amounts in thousandths; `None` for what is not requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amounts {
    pub cpu: Option<i64>,
    /// Bytes.
    pub memory: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerRequests {
    pub name: Box<str>,
    pub amounts: Amounts,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRequests {
    /// The pod-level requests plus overhead; `None` if only containers have requests.
    pub pod: Option<Box<Amounts>>,
    /// The requests of each container, followed by each sidecar.
    pub containers: Box<[ContainerRequests]>,
    /// The room that the pod takes on a node, which is the same for the pods of a workload.
    pub total: Arc<AmountsByName>,
}

impl Amounts {
    fn from_requests(requests: &BTreeMap<String, resource::Quantity>) -> Amounts {
        let amount = |name: &str| Some(Quantity::parse(&requests.get(name)?.0).ok()?.millis());
        Amounts { cpu: amount("cpu"), memory: amount("memory") }
    }

    pub fn get(&self, resource: &str) -> Option<i64> {
        match resource {
            "cpu" => self.cpu,
            "memory" => self.memory,
            _ => None,
        }
    }
}

impl PodRequests {
    pub(super) fn from_spec(spec: &PodSpec) -> PodRequests {
        let pod = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let pod = pod.map(Amounts::from_requests).filter(|amounts| *amounts != Amounts::default());
        let overhead = spec.overhead.as_ref().map(Amounts::from_requests).unwrap_or_default();
        let add = |own: Option<i64>, more: Option<i64>| own.map(|own| own + more.unwrap_or(0));
        let init = spec.init_containers.iter().flatten();
        let sidecars = init.filter(|one| one.restart_policy.as_deref() == Some("Always"));
        PodRequests {
            pod: pod.map(|pod| {
                Box::new(Amounts {
                    cpu: add(pod.cpu, overhead.cpu),
                    memory: add(pod.memory, overhead.memory),
                })
            }),
            containers: spec.containers.iter().chain(sidecars).map(container_requests).collect(),
            total: TOTALS.intern(Some(&total_requests(spec))),
        }
    }
}

/// Adds up a pod's requests as the scheduler does.
fn total_requests(spec: &PodSpec) -> AmountsByName {
    fn requests(container: &Container) -> Option<&BTreeMap<String, resource::Quantity>> {
        container.resources.as_ref()?.requests.as_ref()
    }
    let mut total = AmountsByName::new();
    let mut init_peaks = Vec::new();
    for container in spec.init_containers.iter().flatten() {
        if container.restart_policy.as_deref() == Some("Always") {
            total = sum(total, requests(container));
        } else {
            // An init container runs only beside the sidecars that precede it.
            init_peaks.extend(sum(total.clone(), requests(container)));
        }
    }
    total = spec.containers.iter().map(requests).fold(total, sum);
    for (name, peak) in init_peaks {
        let amount = total.entry(name).or_default();
        *amount = peak.max(*amount);
    }
    let pod_level = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    total.extend(sum(AmountsByName::new(), pod_level));
    sum(total, spec.overhead.as_ref())
}

fn sum(
    mut amounts: AmountsByName,
    requests: Option<&BTreeMap<String, resource::Quantity>>,
) -> AmountsByName {
    for (name, quantity) in requests.into_iter().flatten() {
        let Ok(quantity) = Quantity::parse(&quantity.0) else { continue };
        let amount = amounts.entry(name.clone()).or_default();
        *amount = amount.saturating_add(quantity.millis());
    }
    amounts
}

fn container_requests(container: &Container) -> ContainerRequests {
    let requests = container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    ContainerRequests {
        name: container.name.as_str().into(),
        amounts: requests.map(Amounts::from_requests).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::Object;
    use kontiki_json::json;

    use crate::cluster_cache::{Amounts, CachedPod};

    #[test]
    fn requests_of_containers_sidecars_and_pod_are_kept_in_thousandths() {
        let requests = |cpu: &str| json!({"requests": {"cpu": cpu, "memory": "1Ki", "x/y": "1"}});
        let pod = json!({
            "metadata": {"name": "a"},
            "spec": {
                "containers": [{"name": "c", "resources": requests("250m")}, {"name": "d"}],
                "initContainers": [
                    {"name": "i", "resources": requests("4")},
                    {"name": "s", "resources": requests("1"), "restartPolicy": "Always"},
                ],
                "resources": {"requests": {"cpu": "2"}}, "overhead": {"cpu": "10m"},
            },
        });
        let kept = CachedPod::read(&pod).unwrap().requests;
        assert_eq!(kept.pod.as_deref(), Some(&Amounts { cpu: Some(2_010), memory: None }));
        let containers = kept.containers.iter().map(|one| (&*one.name, one.amounts.cpu));
        assert!(containers.eq([("c", Some(250)), ("d", None), ("s", Some(1_000))]));
        assert_eq!(kept.containers[0].amounts.get("memory"), Some(1_024_000));
        assert_eq!(kept.total["cpu"], 2_010);
        assert_eq!(kept.total["x/y"], 2_000);
    }
}
