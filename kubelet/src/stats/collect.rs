//! Finds what runs on the node and reads its figures.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::errors::error_chain;
use kontiki_kubelet_core::{PodWorkers, labels, spec::PodExt};

use super::{
    CgroupStats, ContainerUsage, Measured, PodUsage, Usage,
    block_io::{self, Devices},
    cgroup, machine, network,
};
use crate::{
    node::context::Context,
    resources::{
        cgroup::Version,
        hierarchy::{Hierarchy, container_cgroup},
    },
};

/// Measures everything; `None` if the runtime does not respond. There are no CPU rates yet.
pub(super) async fn usage(context: &Context) -> Option<Usage> {
    let runtime = &context.runtime;
    let (sandboxes, containers) =
        match tokio::try_join!(runtime.sandboxes(None), runtime.containers(None)) {
            Ok(lists) => lists,
            Err(error) => {
                tracing::warn!("cannot measure resource usage: {}", error_chain(&error));
                return None;
            }
        };
    let pods = pods(&context.cgroups(), context.workers.pods(), sandboxes, containers);
    let system = system_cgroups(context);
    let root = context.cgroups().all_pods();
    let measure = move || {
        block_io::start_counting(Version::detect(), &root);
        read(system, pods)
    };
    // The task is cancelled only when the process stops.
    let mut usage = tokio::task::spawn_blocking(measure).await.ok()?;
    ask_runtime(context, &mut usage).await;
    Some(usage)
}

/// The pods with a ready sandbox, and their running containers, before they are measured.
fn pods(
    hierarchy: &Hierarchy,
    known: Vec<Arc<Pod>>,
    sandboxes: Vec<cri::PodSandbox>,
    containers: Vec<cri::Container>,
) -> Vec<PodUsage> {
    let known: BTreeMap<String, Arc<Pod>> =
        known.into_iter().map(|pod| (pod.uid().to_owned(), pod)).collect();
    let uid = |labels: &std::collections::HashMap<String, String>| {
        labels.get(labels::POD_UID).cloned().unwrap_or_default()
    };
    let ready = sandboxes.into_iter().filter(|s| s.state() == cri::PodSandboxState::SandboxReady);
    let mut pods: BTreeMap<String, PodUsage> = BTreeMap::new();
    for sandbox in ready {
        let uid = uid(&sandbox.labels);
        let Some(pod) = known.get(&uid).cloned() else { continue };
        let total = Measured::new(hierarchy.pod(&pod), time(sandbox.created_at));
        let (interfaces, containers) = (Vec::new(), Vec::new());
        pods.insert(uid, PodUsage { pod, sandbox: sandbox.id, total, interfaces, containers });
    }
    for container in containers {
        let Some(pod) = pods.get_mut(&uid(&container.labels)) else { continue };
        if container.state() == cri::ContainerState::ContainerRunning {
            let name = container.labels.get(labels::CONTAINER_NAME).cloned().unwrap_or_default();
            let cgroup = container_cgroup(&pod.total.cgroup, &container.id);
            let usage = Measured::new(cgroup, time(container.created_at));
            pod.containers.push(ContainerUsage { name, id: container.id, usage });
        }
    }
    let mut pods: Vec<PodUsage> = pods.into_values().collect();
    pods.iter_mut().for_each(|pod| pod.containers.sort_by(|a, b| a.name.cmp(&b.name)));
    let key = |one: &PodUsage| {
        (one.pod.namespace().to_owned(), one.pod.name().to_owned(), one.total.started)
    };
    pods.sort_by_cached_key(key);
    pods
}

fn time(nanoseconds: i64) -> Option<Timestamp> {
    Timestamp::from_nanosecond(nanoseconds.into()).ok()
}

/// The cgroups of processes outside pods, by upstream's names.
fn system_cgroups(context: &Context) -> Vec<(&'static str, String)> {
    let own = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let mut all = vec![("pods", context.cgroups().all_pods())];
    all.extend(own_cgroup(&own).map(|cgroup| ("kubelet", cgroup.to_owned())));
    if context.options.containerd_endpoint.is_none() {
        all.push(("runtime", context.cgroups().runtime()));
    }
    all
}

/// The cgroup in `/proc/self/cgroup` that memory is counted in; `None` for the root.
fn own_cgroup(text: &str) -> Option<&str> {
    let mut lines = text.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let is_memory = |controllers: &str| controllers.split(',').any(|name| name == "memory");
    let unified = text.lines().count() == 1;
    let found = lines.find(|(controllers, _)| is_memory(controllers) || unified);
    found.map(|(_, cgroup)| cgroup).filter(|cgroup| *cgroup != "/")
}

/// Reads all figures from the kernel.
fn read(system: Vec<(&'static str, String)>, mut pods: Vec<PodUsage>) -> Usage {
    let version = Version::detect();
    let mut devices = Devices::default();
    let mut measure = |group: &mut Measured| {
        group.record(cgroup::read(version, &group.cgroup));
        group.disks = devices.read(version, &group.cgroup);
    };
    for pod in &mut pods {
        measure(&mut pod.total);
        pod.containers.iter_mut().for_each(|container| measure(&mut container.usage));
        if !pod.pod.is_host_network() {
            let sandbox = container_cgroup(&pod.total.cgroup, &pod.sandbox);
            let process = cgroup::processes(version, &sandbox).first().copied();
            pod.interfaces =
                process.map(|process| network::read(&process.to_string())).unwrap_or_default();
        }
    }
    let system = system.into_iter().filter_map(|(name, cgroup)| {
        let mut group = Measured::new(cgroup, None);
        measure(&mut group);
        group.stats.cpu.map(|_| (name, group))
    });
    let system = system.collect();
    let (stats, started) = machine::read();
    let mut node = Measured::new("/".to_owned(), started);
    node.record(stats);
    node.disks = devices.read(version, "/");
    Usage { window: None, node, interfaces: network::read("self"), system, pods }
}

/// Asks the runtime about containers that do not run in their cgroup, but in a virtual machine.
async fn ask_runtime(context: &Context, usage: &mut Usage) {
    let mut missing: BTreeMap<String, &mut Measured> = usage
        .containers_mut()
        .filter(|container| container.usage.stats.cpu.is_none())
        .map(|container| (container.id.clone(), &mut container.usage))
        .collect();
    if missing.is_empty() {
        return;
    }
    let all = cri::ListContainerStatsRequest::default();
    let stats = context.runtime.list_container_stats(all).await.map(|reply| reply.stats);
    for stats in stats.unwrap_or_default() {
        let id = stats.attributes.as_ref().map(|attributes| attributes.id.clone());
        if let Some(group) = id.and_then(|id| missing.remove(&id)) {
            group.record(from_cri(&stats));
        }
    }
}

fn from_cri(stats: &cri::ContainerStats) -> CgroupStats {
    let (cpu, memory) = (stats.cpu.unwrap_or_default(), stats.memory.unwrap_or_default());
    let number = |value: Option<cri::UInt64Value>| value.map(|value| value.value);
    CgroupStats {
        cpu: number(cpu.usage_core_nano_seconds),
        memory: number(memory.usage_bytes),
        working_set: number(memory.working_set_bytes),
        rss: number(memory.rss_bytes),
        page_faults: number(memory.page_faults),
        major_page_faults: number(memory.major_page_faults),
        swap: stats.swap.and_then(|swap| number(swap.swap_usage_bytes)),
        ..CgroupStats::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::hierarchy::Driver;

    #[test]
    fn running_containers_are_grouped_by_pod() {
        let pod = |uid: &str, name: &str| {
            let mut pod = Pod::default();
            (pod.metadata.uid, pod.metadata.name) = (Some(uid.to_owned()), Some(name.to_owned()));
            Arc::new(pod)
        };
        let labels = |uid: &str, name: &str| {
            let labels = [(labels::POD_UID, uid), (labels::CONTAINER_NAME, name)];
            labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
        };
        let sandbox = |uid: &str, state: cri::PodSandboxState| cri::PodSandbox {
            id: format!("s-{uid}"),
            labels: labels(uid, ""),
            state: state.into(),
            ..cri::PodSandbox::default()
        };
        let container = |uid: &str, name: &str, state: cri::ContainerState| cri::Container {
            id: format!("c-{name}"),
            labels: labels(uid, name),
            state: state.into(),
            ..cri::Container::default()
        };
        let (ready, running) =
            (cri::PodSandboxState::SandboxReady, cri::ContainerState::ContainerRunning);
        let found = pods(
            &Hierarchy::new(Driver::Cgroupfs, "/kubepods"),
            vec![pod("1", "web"), pod("2", "db"), pod("3", "old")],
            vec![
                sandbox("1", ready),
                sandbox("2", ready),
                sandbox("3", cri::PodSandboxState::SandboxNotready),
                sandbox("unknown", ready),
            ],
            vec![
                container("1", "web", running),
                container("1", "init", cri::ContainerState::ContainerExited),
                container("1", "proxy", running),
                container("3", "old", running),
            ],
        );
        let lines: Vec<String> = found
            .iter()
            .map(|pod| {
                let names = pod.containers.iter().map(|one| one.usage.cgroup.as_str());
                format!("{} {:?}", pod.pod.name(), names.collect::<Vec<_>>())
            })
            .collect();
        assert_eq!(
            lines,
            [
                "db []",
                "web [\"/kubepods/besteffort/pod1/c-proxy\", \"/kubepods/besteffort/pod1/c-web\"]"
            ]
        );
    }

    #[test]
    fn own_cgroup_is_found_in_both_versions() {
        let one = "4:cpu,cpuacct:/a\n3:memory:/system.slice/kontiki.service\n0::/b\n";
        assert_eq!(own_cgroup(one), Some("/system.slice/kontiki.service"));
        assert_eq!(own_cgroup("0::/system.slice/x\n"), Some("/system.slice/x"));
        assert_eq!(own_cgroup("0::/\n"), None);
        assert_eq!(own_cgroup("3:memory:/\n0::/b\n"), None);
    }
}
