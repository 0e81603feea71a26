//! A measured node for tests: two pods, one of them with two containers.

use k8s_openapi::api::core::v1::{Container, PodSpec};
use kontiki_kubelet_core::disk_usage::{Availability, DirectoryUsage};

use super::*;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// A group with this many seconds of CPU time and KiB of memory.
fn group(cgroup: &str, amount: u64) -> Measured {
    let mut group = Measured::new(cgroup.to_owned(), Some(at(1000)));
    group.at = at(2000);
    group.nanocores = Some(amount * 1_000_000);
    group.stats = CgroupStats {
        cpu: Some(amount * 1_000_000_000),
        memory: Some(amount * 2048),
        working_set: Some(amount * 1024),
        processes: Some(amount),
        ..CgroupStats::default()
    };
    group
}

fn pod(name: &str, containers: &[(&str, u64)]) -> PodUsage {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some("shop".to_owned());
    pod.metadata.name = Some(name.to_owned());
    pod.metadata.uid = Some(format!("uid-{name}"));
    let declared = containers.iter().map(|(name, _)| Container {
        name: (*name).to_owned(),
        image: Some("web:1".to_owned()),
        ..Container::default()
    });
    pod.spec = Some(PodSpec { containers: declared.collect(), ..PodSpec::default() });
    let traffic = |bytes| Traffic { bytes, ..Traffic::default() };
    let eth0 = Interface { name: "eth0".to_owned(), received: traffic(7), sent: traffic(8) };
    PodUsage {
        pod: Arc::new(pod),
        sandbox: format!("pause-{name}"),
        total: group(&format!("/kubepods/{name}"), containers.iter().map(|(_, a)| a).sum()),
        interfaces: vec![eth0],
        containers: containers
            .iter()
            .map(|(one, amount)| ContainerUsage {
                name: (*one).to_owned(),
                id: format!("{one}1"),
                usage: group(&format!("/kubepods/{name}/{one}1"), *amount),
            })
            .collect(),
    }
}

pub(crate) fn usage() -> Usage {
    Usage {
        window: Some(Duration::from_secs(15)),
        node: group("/", 9),
        interfaces: Vec::new(),
        system: vec![("pods", group("/kubepods", 8))],
        pods: vec![pod("a", &[("proxy", 1), ("web", 2)]), pod("b", &[("web", 4)])],
    }
}

pub(crate) fn disks() -> DiskUsage {
    let used = |bytes| DirectoryUsage { bytes, inodes: 1 };
    let of = |available| Availability { available, capacity: 100 };
    let disk = FileSystem { bytes: of(60), inodes: of(90), used: used(40) };
    DiskUsage {
        at: at(2000),
        node: Some(disk),
        images: Some(disk),
        layers: [("web1".to_owned(), used(5))].into(),
        logs: [("web1".to_owned(), used(6))].into(),
        empty_dirs: [("uid-b".to_owned(), used(7))].into(),
    }
}
