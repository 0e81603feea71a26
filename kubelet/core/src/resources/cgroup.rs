//! The versions of cgroups, and the resources of containers.

use k8s_cri::v1::LinuxContainerResources;
use k8s_openapi::api::core::v1::{Container, Pod};
use kontiki_api::{Object, quota::ComputeResources};

use super::{Resources, huge_pages, inherit, memory, millicpu, pod_level, qos_class, requests};
use crate::spec::{PodExt, is_sidecar};

/// The scheduling period in which quotas are counted.
pub const PERIOD_MICROSECONDS: i64 = 100_000;
const MINIMUM_QUOTA: i64 = 1_000;
pub const MINIMUM_SHARES: i64 = 2;
const MAXIMUM_SHARES: i64 = 262_144;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// One hierarchy per controller.
    V1,
    /// One hierarchy for all controllers.
    V2,
}

impl Version {
    /// The version mounted at `/sys/fs/cgroup`.
    pub fn detect() -> Version {
        let unified = std::path::Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        if unified { Version::V2 } else { Version::V1 }
    }

    /// The directories of a cgroup, given the names in `/sys/fs/cgroup`.
    pub fn directories(self, cgroup: &str, hierarchies: &[String]) -> Vec<std::path::PathBuf> {
        let root = std::path::Path::new("/sys/fs/cgroup");
        let below = cgroup.trim_start_matches('/');
        match self {
            Version::V2 => vec![root.join(below)],
            Version::V1 => hierarchies.iter().map(|name| root.join(name).join(below)).collect(),
        }
    }
}

pub fn cpu_shares(millicpu: i64) -> i64 {
    (millicpu.saturating_mul(1024) / 1000).clamp(MINIMUM_SHARES, MAXIMUM_SHARES)
}

/// CPU quota for milli-CPUs, in microseconds per period.
pub fn cpu_quota(millicpu: i64) -> i64 {
    (millicpu.saturating_mul(PERIOD_MICROSECONDS) / 1000).max(MINIMUM_QUOTA)
}

/// The resources of a container for the runtime. `node_memory` is the node's memory in bytes.
pub fn container_resources(
    pod: &Pod,
    container: &Container,
    node_memory: i64,
) -> LinuxContainerResources {
    let version = Version::detect();
    LinuxContainerResources {
        hugepage_limits: huge_pages::limits(&limits(pod, container), huge_pages::host_pools()),
        ..resources_for(version, pod, container, node_memory)
    }
}

/// A container without a limit gets that of its pod: programs size their heaps and thread pools by
/// the limits of their own cgroup.
fn limits(pod: &Pod, container: &Container) -> Resources {
    inherit(container.resources.as_ref(), pod_level(pod)).limits.unwrap_or_default()
}

fn resources_for(
    version: Version,
    pod: &Pod,
    container: &Container,
    node_memory: i64,
) -> LinuxContainerResources {
    let (requests, limits) = (requests(container), limits(pod, container));
    let quota = millicpu(&limits).filter(|limit| *limit > 0).map(cpu_quota);
    // An OOM kill ends all processes of the container, as in Kubernetes. A partly killed container
    // might not work.
    let together = ("memory.oom.group".to_owned(), "1".to_owned());
    LinuxContainerResources {
        unified: (version == Version::V2).then_some(together).into_iter().collect(),
        cpu_shares: cpu_shares(millicpu(&requests).unwrap_or(0)),
        cpu_period: if quota.is_some() { PERIOD_MICROSECONDS } else { 0 },
        cpu_quota: quota.unwrap_or(0),
        memory_limit_in_bytes: memory(&limits).unwrap_or(0),
        oom_score_adj: oom_score_adj(pod, container, node_memory),
        ..LinuxContainerResources::default()
    }
}

/// The OOM score of a container, as in Kubernetes.
fn oom_score_adj(pod: &Pod, container: &Container, node_memory: i64) -> i64 {
    if pod.pod_spec().priority_class_name.as_deref() == Some("system-node-critical") {
        return -997;
    }
    match qos_class(pod) {
        "Guaranteed" => -997,
        "BestEffort" => 1000,
        _ => {
            let requested = protected_memory(pod, container);
            let share = i128::from(requested) * 1000 / i128::from(node_memory.max(1));
            (1000 - i64::try_from(share).unwrap_or(1000)).clamp(3, 999)
        }
    }
}

/// The memory that protects a container of a Burstable pod from OOM kills: its request, and its
/// part of the pod's request that exceeds those of the containers. Sidecars are protected at least
/// as much as the containers.
fn protected_memory(pod: &Pod, container: &Container) -> i64 {
    let requested = |container: &Container| memory(&requests(container)).unwrap_or(0);
    let (main, init) = (&pod.pod_spec().containers, pod.init_containers());
    let of_pod = pod.pod_spec().resources.as_ref().and_then(|r| r.requests.as_ref());
    let of_pod = of_pod.and_then(memory).filter(|memory| *memory > 0);
    let shared = of_pod.map_or(0, |of_pod| {
        let spec = &pod.to_value()["spec"];
        let of_containers =
            ComputeResources::for_containers(spec).requests.get("memory").map_or(0, |q| q.units());
        let count = i64::try_from(main.len() + init.len()).unwrap_or(i64::MAX).max(1);
        (of_pod - of_containers) / count
    });
    let is_sidecar = init.iter().any(|one| one.name == container.name && is_sidecar(one));
    let least = main.iter().map(requested).min().filter(|_| is_sidecar).unwrap_or(0);
    requested(container).max(least) + shared
}

#[cfg(test)]
mod tests {
    use k8s_openapi::{
        api::core::v1::{PodSpec, ResourceRequirements},
        apimachinery::pkg::api::resource::Quantity,
    };

    use super::*;
    use crate::resources::hierarchy::{Driver, Hierarchy};

    fn pod(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> Pod {
        let map = |list: &[(&str, &str)]| {
            Some(list.iter().map(|(k, v)| ((*k).to_owned(), Quantity((*v).to_owned()))).collect())
        };
        let resources = ResourceRequirements {
            requests: map(requests),
            limits: map(limits),
            ..ResourceRequirements::default()
        };
        let container = Container { resources: Some(resources), ..Container::default() };
        let mut pod = Pod {
            spec: Some(PodSpec { containers: vec![container], ..PodSpec::default() }),
            ..Pod::default()
        };
        pod.metadata.uid = Some("u1".to_owned());
        pod
    }

    #[test]
    fn cgroup_path_depends_on_qos_class() {
        let both = [("cpu", "100m"), ("memory", "64Mi")];
        for (pod, path) in [
            (pod(&both, &both), "/n1/kubepods/podu1"),
            (pod(&[], &both), "/n1/kubepods/podu1"),
            (pod(&both, &[]), "/n1/kubepods/burstable/podu1"),
            (pod(&[], &[]), "/n1/kubepods/besteffort/podu1"),
        ] {
            assert_eq!(Hierarchy::new(Driver::Cgroupfs, "/n1/kubepods/").pod(&pod), path);
        }
    }

    #[test]
    fn pod_resources_determine_qos_class() {
        let both = [("cpu", "100m"), ("memory", "64Mi")];
        for (requests, limits, class) in [
            (&both[..], &both[..], "Guaranteed"),
            (&[], &both, "Guaranteed"),
            (&both, &[], "Burstable"),
            (&[], &both[..1], "Burstable"),
            (&[], &[], "BestEffort"),
        ] {
            let mut whole = pod(&[], &[]);
            let resources = pod(requests, limits).pod_spec().containers[0].resources.clone();
            whole.spec.as_mut().unwrap().resources = resources;
            assert_eq!(qos_class(&whole), class, "{requests:?} {limits:?}");
        }
    }

    #[test]
    fn limits_become_shares_quotas_and_bytes() {
        let pod = pod(&[("cpu", "250m"), ("memory", "1Gi")], &[("cpu", "1"), ("memory", "2Gi")]);
        let container = &pod.pod_spec().containers[0];
        let resources = container_resources(&pod, container, 4 << 30);
        assert_eq!(resources.cpu_shares, 256);
        assert_eq!((resources.cpu_quota, resources.cpu_period), (100_000, 100_000));
        assert_eq!(resources.memory_limit_in_bytes, 2 << 30);
        assert_eq!(resources.oom_score_adj, 750);
    }

    #[test]
    fn oom_kills_whole_container_on_cgroup_v2() {
        let pod = pod(&[], &[]);
        let unified =
            |version| resources_for(version, &pod, &pod.pod_spec().containers[0], 1 << 30).unified;
        assert!(unified(Version::V1).is_empty());
        assert_eq!(unified(Version::V2).get("memory.oom.group").map(String::as_str), Some("1"));
    }

    #[test]
    fn pod_memory_request_lowers_oom_scores() {
        let mut pod = pod(&[("memory", "1Gi")], &[]);
        let spec = pod.spec.as_mut().unwrap();
        spec.containers[0].name = "web".to_owned();
        let sidecar = Container {
            name: "proxy".to_owned(),
            restart_policy: Some("Always".to_owned()),
            ..Container::default()
        };
        spec.init_containers = Some(vec![sidecar]);
        let scores = |pod: &Pod| {
            let all = pod.init_containers().iter().chain(&pod.pod_spec().containers);
            all.map(|one| oom_score_adj(pod, one, 8 << 30)).collect::<Vec<_>>()
        };
        assert_eq!(scores(&pod), [875, 875], "a sidecar has the score of the container");
        let memory = [("memory".to_owned(), Quantity("3Gi".to_owned()))].into();
        let resources =
            ResourceRequirements { requests: Some(memory), ..ResourceRequirements::default() };
        pod.spec.as_mut().unwrap().resources = Some(resources);
        assert_eq!(scores(&pod), [750, 750], "2 GiB of the pod are shared by two");
    }

    #[test]
    fn cgroup_directories_for_both_versions() {
        let names = ["cpu".to_owned(), "memory".to_owned()];
        let directories = |version: Version| -> Vec<String> {
            let directories = version.directories("/kubepods/podu1", &names);
            directories.iter().map(|directory| directory.display().to_string()).collect()
        };
        assert_eq!(directories(Version::V2), ["/sys/fs/cgroup/kubepods/podu1"]);
        assert_eq!(
            directories(Version::V1),
            ["/sys/fs/cgroup/cpu/kubepods/podu1", "/sys/fs/cgroup/memory/kubepods/podu1"]
        );
    }

    #[test]
    fn only_node_critical_pods_are_protected_like_guaranteed_ones() {
        for (class, expected) in [("system-node-critical", -997), ("system-cluster-critical", 1000)]
        {
            let mut pod = pod(&[], &[]);
            pod.spec.as_mut().unwrap().priority_class_name = Some(class.to_owned());
            assert_eq!(oom_score_adj(&pod, &pod.pod_spec().containers[0], 1 << 30), expected);
        }
    }
}
