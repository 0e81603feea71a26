//! Resources of nodes and requests of pods.

use std::{collections::BTreeMap, sync::Arc};

use kontiki_api::{
    k8s_openapi::apimachinery::pkg::api::resource::Quantity,
    quantity,
    quota::CLASS_PREFIX,
    slim::{Container, PodSpec},
};

/// Default requests for scores, so that pods without requests are still spread.
const DEFAULT_MILLI_CPU: i64 = 100;
const DEFAULT_MEMORY: i64 = 200 * 1024 * 1024;

/// Whether a resource may come from a DRA driver.
pub fn is_extended(resource: &str) -> bool {
    let is_native = !resource.contains('/') || resource.contains("kubernetes.io/");
    (!is_native && !resource.starts_with("requests.")) || resource.starts_with(CLASS_PREFIX)
}

/// A resource that a score looks at.
#[derive(Debug)]
pub(crate) enum ResourceName {
    Cpu,
    Memory,
    EphemeralStorage,
    Scalar(String),
}

impl ResourceName {
    pub(crate) fn amount(&self, resources: &Resources) -> i64 {
        match self {
            ResourceName::Cpu => resources.milli_cpu,
            ResourceName::Memory => resources.memory,
            ResourceName::EphemeralStorage => resources.ephemeral_storage,
            ResourceName::Scalar(name) => resources.scalar(name),
        }
    }

    /// Whether this resource counts for a pod. Devices and huge pages must not affect pods that
    /// request none.
    pub(crate) fn matters_to(&self, requested: &Resources) -> bool {
        !matches!(self, ResourceName::Scalar(name) if requested.scalar(name) == 0)
    }
}

/// Amounts by resource. CPU in thousandths, storage in bytes, the rest in units.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub milli_cpu: i64,
    /// Bytes of memory.
    pub memory: i64,
    /// Bytes of local storage.
    pub ephemeral_storage: i64,
    pub pods: i64,
    /// Extended resources and huge pages, by name.
    pub scalars: BTreeMap<Arc<str>, i64>,
}

impl Resources {
    /// Reads a resource list of the API.
    pub fn from_list(list: &BTreeMap<String, Quantity>) -> Resources {
        let mut resources = Resources::default();
        for (name, quantity) in list {
            match name.as_str() {
                "cpu" => resources.milli_cpu = parsed(quantity).millis(),
                "memory" => resources.memory = parsed(quantity).units(),
                "ephemeral-storage" => resources.ephemeral_storage = parsed(quantity).units(),
                "pods" => resources.pods = parsed(quantity).units(),
                other => {
                    resources.scalars.insert(other.into(), parsed(quantity).units());
                }
            }
        }
        resources
    }

    pub fn add(&mut self, other: &Resources) {
        self.combine(other, |mine, theirs| mine.saturating_add(theirs));
    }

    pub fn subtract(&mut self, other: &Resources) {
        self.combine(other, |mine, theirs| mine.saturating_sub(theirs));
    }

    /// Whether a sum may have been cut off at the highest number.
    pub(crate) fn is_saturated(&self) -> bool {
        let amounts = [&self.milli_cpu, &self.memory, &self.ephemeral_storage];
        amounts.into_iter().chain(self.scalars.values()).any(|amount| *amount == i64::MAX)
    }

    /// Raises every amount to at least the other's.
    pub fn raise_to(&mut self, other: &Resources) {
        self.combine(other, i64::max);
    }

    fn combine(&mut self, other: &Resources, operation: impl Fn(i64, i64) -> i64) {
        self.milli_cpu = operation(self.milli_cpu, other.milli_cpu);
        self.memory = operation(self.memory, other.memory);
        self.ephemeral_storage = operation(self.ephemeral_storage, other.ephemeral_storage);
        self.pods = operation(self.pods, other.pods);
        for (name, theirs) in &other.scalars {
            let mine = self.scalars.entry(name.clone()).or_default();
            *mine = operation(*mine, *theirs);
        }
    }

    /// The amount of an extended resource; 0 if absent.
    pub fn scalar(&self, name: &str) -> i64 {
        self.scalars.get(name).copied().unwrap_or_default()
    }
}

/// The requests of a pod, for filters and for scores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodRequests {
    /// The effective requests, with `pods` = 1.
    pub effective: Resources,
    /// CPU and memory with defaults for containers that ask for none.
    pub non_zero: CpuAndMemory,
}

/// CPU and memory as scores count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuAndMemory {
    pub milli_cpu: i64,
    /// Bytes of memory.
    pub memory: i64,
}

impl CpuAndMemory {
    pub(crate) fn plus(self, other: CpuAndMemory) -> CpuAndMemory {
        CpuAndMemory {
            milli_cpu: self.milli_cpu.saturating_add(other.milli_cpu),
            memory: self.memory.saturating_add(other.memory),
        }
    }

    /// Whether a sum may have been cut off at the highest number.
    pub(crate) fn is_saturated(self) -> bool {
        self.milli_cpu == i64::MAX || self.memory == i64::MAX
    }
}

impl PodRequests {
    /// The requests of a pod: the sum of containers and sidecars or, if larger, the peak during
    /// initialization (an init container with the sidecars before it), plus overhead. Pod-level
    /// requests replace those of the containers.
    pub fn from_spec(spec: &PodSpec) -> PodRequests {
        let overhead = spec.overhead.as_ref().map(Resources::from_list).unwrap_or_default();
        let pod_level = spec.resources.as_ref().and_then(|r| r.requests.as_ref());
        let total = |defaults: Option<&Resources>| {
            let mut sum = aggregate(spec, defaults);
            if let Some(list) = pod_level {
                let stated = Resources::from_list(list);
                if list.contains_key("cpu") {
                    sum.milli_cpu = stated.milli_cpu;
                }
                if list.contains_key("memory") {
                    sum.memory = stated.memory;
                }
            }
            sum.add(&overhead);
            sum
        };
        let mut effective = total(None);
        effective.pods = 1;
        let defaults = Resources {
            milli_cpu: DEFAULT_MILLI_CPU,
            memory: DEFAULT_MEMORY,
            ..Resources::default()
        };
        let scored = total(Some(&defaults));
        PodRequests {
            effective,
            non_zero: CpuAndMemory { milli_cpu: scored.milli_cpu, memory: scored.memory },
        }
    }
}

/// Invalid quantities count as zero. The API server does not admit them.
fn parsed(quantity: &Quantity) -> quantity::Quantity {
    quantity::Quantity::parse(&quantity.0).unwrap_or_default()
}

fn aggregate(spec: &PodSpec, defaults: Option<&Resources>) -> Resources {
    let mut running = Resources::default();
    for container in &spec.containers {
        running.add(&requests(container, defaults));
    }
    let mut sidecars = Resources::default();
    let mut start_peak = Resources::default();
    for container in spec.init_containers.iter().flatten() {
        let own = requests(container, defaults);
        if container.restart_policy.as_deref() == Some("Always") {
            sidecars.add(&own);
            start_peak.raise_to(&sidecars);
        } else {
            let mut moment = sidecars.clone();
            moment.add(&own);
            start_peak.raise_to(&moment);
        }
    }
    running.add(&sidecars);
    running.raise_to(&start_peak);
    running
}

fn requests(container: &Container, defaults: Option<&Resources>) -> Resources {
    let list = container.resources.as_ref().and_then(|r| r.requests.as_ref());
    let mut own = list.map(Resources::from_list).unwrap_or_default();
    if let Some(defaults) = defaults {
        if !list.is_some_and(|l| l.contains_key("cpu")) {
            own.milli_cpu = defaults.milli_cpu;
        }
        if !list.is_some_and(|l| l.contains_key("memory")) {
            own.memory = defaults.memory;
        }
    }
    own
}

#[cfg(test)]
mod tests {
    use kontiki_api::{Object, slim::Pod};
    use kontiki_json::{Value, json};

    use super::*;

    fn effective(spec: &Value) -> (i64, i64) {
        let pod = Pod::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod");
        let requests = PodRequests::from_spec(&pod.spec.expect("a spec"));
        (requests.effective.milli_cpu, requests.non_zero.milli_cpu)
    }

    fn container(cpu: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu}}})
    }

    #[test]
    fn scores_use_default_requests() {
        assert_eq!(
            effective(&json!({"containers": [container("1"), {"name": "d"}]})),
            (1000, 1100)
        );
    }

    #[test]
    fn init_container_peak_counts() {
        let mut sidecar = container("300m");
        sidecar["restartPolicy"] = json!("Always");
        let spec = json!({
            "initContainers": [container("500m"), sidecar, container("1")],
            "containers": [container("200m")],
        });
        assert_eq!(effective(&spec), (1300, 1300));
    }

    #[test]
    fn overhead_and_pod_level_requests_count() {
        let spec = json!({
            "overhead": {"cpu": "50m"},
            "resources": {"requests": {"cpu": "2"}},
            "containers": [container("200m")],
        });
        assert_eq!(effective(&spec), (2050, 2050));
    }
}
