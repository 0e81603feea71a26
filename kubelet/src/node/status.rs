//! The Node object and its status. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use jiff::{SignedDuration, Timestamp};
use k8s_cri::v1 as cri;
use k8s_openapi::{
    api::core::v1::{
        ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeCondition, NodeDaemonEndpoints,
        NodeSpec, NodeStatus, NodeSwapStatus, NodeSystemInfo,
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Time},
};
use kontiki_api::{Object, local_volumes::DIRECTORY_ANNOTATION, quota::is_extended_resource};

use crate::{
    devices::Amounts,
    node::{machine::Machine, pressure::Condition},
    options::Options,
    resources::{huge_pages, swap},
    runtime::{features::Features, import::architecture},
};

/// An unchanged status is written again after this long (`nodeStatusReportFrequency`).
const REPORT_FREQUENCY: SignedDuration = SignedDuration::from_mins(5);
/// Limit of images in a node's status (`nodeStatusMaxImages`).
const IMAGES_MAX: usize = 50;

/// The status of the container runtime.
#[derive(Clone, Debug)]
pub struct RuntimeStatus {
    /// `containerd://VERSION`; empty if it does not respond.
    pub version: String,
    /// Its conditions, unless it is unavailable.
    pub conditions: Result<Vec<cri::RuntimeCondition>, RuntimeUnavailable>,
    /// Its images.
    pub images: Vec<cri::Image>,
    /// Its optional features.
    pub features: Features,
}

/// Why the container runtime cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuntimeUnavailable {
    /// It has not responded since the kubelet started.
    NeverResponded,
    /// It responded before, and does not any more.
    Down,
    /// The machine is shutting down.
    ShuttingDown,
}

impl RuntimeUnavailable {
    /// The message, as in Kubernetes.
    fn message(self) -> &'static str {
        match self {
            RuntimeUnavailable::NeverResponded => {
                "container runtime status check may not have completed yet"
            }
            RuntimeUnavailable::Down => "container runtime is down",
            RuntimeUnavailable::ShuttingDown => "node is shutting down",
        }
    }
}

impl Default for RuntimeStatus {
    fn default() -> RuntimeStatus {
        let conditions = Err(RuntimeUnavailable::NeverResponded);
        RuntimeStatus {
            version: String::new(),
            conditions,
            images: Vec::new(),
            features: Features::default(),
        }
    }
}

/// The labels that the kubelet sets on its node.
pub fn default_labels(options: &Options) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::from([
        ("kubernetes.io/hostname".to_owned(), options.node_name.clone()),
        ("kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("kubernetes.io/arch".to_owned(), architecture().to_owned()),
        ("beta.kubernetes.io/os".to_owned(), "linux".to_owned()),
        ("beta.kubernetes.io/arch".to_owned(), architecture().to_owned()),
    ]);
    labels.extend(options.node_labels.clone());
    labels
}

/// The annotations that the kubelet sets on its node. Those without a value are removed.
pub fn annotations(local_volumes: Option<&Path>) -> BTreeMap<String, Option<String>> {
    let directory = local_volumes.map(|directory| directory.display().to_string());
    [(DIRECTORY_ANNOTATION.to_owned(), directory)].into()
}

/// Whether a node lacks an annotation that the kubelet sets, or has another value.
pub fn needs_annotations(node: &Node, wanted: &BTreeMap<String, Option<String>>) -> bool {
    let known = node.metadata.annotations.as_ref();
    wanted.iter().any(|(key, value)| known.and_then(|known| known.get(key)) != value.as_ref())
}

/// The Node object to register.
pub fn registration(
    options: &Options,
    annotations: BTreeMap<String, Option<String>>,
    status: NodeStatus,
) -> Node {
    let mut node = Node {
        spec: Some(NodeSpec {
            taints: Some(options.node_taints.clone()).filter(|taints| !taints.is_empty()),
            ..NodeSpec::default()
        }),
        status: Some(status),
        ..Node::default()
    };
    node.metadata.name = Some(options.node_name.clone());
    node.metadata.labels = Some(default_labels(options));
    let annotations = annotations.into_iter().filter_map(|(key, value)| Some((key, value?)));
    node.metadata.annotations =
        Some(annotations.collect()).filter(|all: &BTreeMap<_, _>| !all.is_empty());
    node
}

/// The current status of the node. `old` is the status that the API server has.
pub fn status(
    options: &Options,
    machine: &Machine,
    runtime: &RuntimeStatus,
    pressure: &BTreeSet<Condition>,
    old: &NodeStatus,
    now: Timestamp,
) -> NodeStatus {
    let (capacity, allocatable) = resources(options, machine, huge_pages::of_this_machine());
    let address = |kind: &str, address: String| NodeAddress { type_: kind.to_owned(), address };
    let mut addresses: Vec<NodeAddress> =
        options.node_addresses.iter().map(|own| address("InternalIP", own.to_string())).collect();
    addresses.push(address("Hostname", options.node_name.clone()));
    let port = i32::from(options.listen.port());
    NodeStatus {
        capacity: Some(capacity),
        allocatable: Some(allocatable),
        addresses: Some(addresses),
        conditions: Some(conditions(runtime, pressure, old, now)),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint { port }),
        }),
        images: Some(images(&runtime.images)).filter(|images| !images.is_empty()),
        // An empty list is needed to replace one that is not.
        runtime_handlers: Some(runtime.features.node_handlers())
            .filter(|all| !all.is_empty() || old.runtime_handlers.is_some()),
        features: Some(runtime.features.node_features()),
        node_info: Some(NodeSystemInfo {
            architecture: architecture().to_owned(),
            boot_id: machine.boot_id.clone(),
            container_runtime_version: runtime.version.clone(),
            kernel_version: machine.kernel_version.clone(),
            kube_proxy_version: String::new(),
            kubelet_version: options.version.clone(),
            machine_id: machine.machine_id.clone(),
            operating_system: "linux".to_owned(),
            os_image: machine.os_image.clone(),
            system_uuid: machine.system_uuid.clone(),
            swap: (swap::capacity() > 0)
                .then(|| NodeSwapStatus { capacity: Some(swap::capacity()) }),
        }),
        ..NodeStatus::default()
    }
}

/// Adds the volumes that must not be detached. `volumesAttached` belongs to the attach-detach
/// controller.
pub fn with_volumes(status: NodeStatus, old: &NodeStatus, in_use: Vec<String>) -> NodeStatus {
    // An empty list is needed to replace one that is not.
    let is_known = !in_use.is_empty() || old.volumes_in_use.is_some();
    NodeStatus {
        volumes_in_use: is_known.then_some(in_use),
        volumes_attached: old.volumes_attached.clone(),
        ..status
    }
}

/// Adds the devices of device plugins. Other extended resources stay, because administrators
/// advertise them in the same place; or they become 0, if the node is a new one.
pub fn with_devices(
    status: NodeStatus,
    old: &NodeStatus,
    devices: &BTreeMap<String, Amounts>,
    keeps_others: bool,
) -> NodeStatus {
    let number = |number: usize| Quantity(number.to_string());
    let others = old.capacity.iter().flatten().filter(|(name, _)| is_extended_resource(name));
    let others = others.map(|(name, amount)| {
        let amount = if keeps_others { amount.clone() } else { number(0) };
        (name.clone(), amount)
    });
    let others: ResourceList = others.collect();
    let add = |own: Option<ResourceList>, amount: fn(&Amounts) -> usize| {
        let mut all = others.clone();
        all.extend(own.into_iter().flatten());
        all.extend(devices.iter().map(|(name, amounts)| (name.clone(), number(amount(amounts)))));
        Some(all)
    };
    NodeStatus {
        capacity: add(status.capacity, |amounts| amounts.capacity),
        allocatable: add(status.allocatable, |amounts| amounts.allocatable),
        ..status
    }
}

/// The node's capacity and allocatable resources.
fn resources(
    options: &Options,
    machine: &Machine,
    pools: &huge_pages::Pools,
) -> (ResourceList, ResourceList) {
    let bytes = |bytes: i64| Quantity(amount(bytes).to_string());
    let cpus = kontiki_api::quantity::Quantity::from_millis;
    let resource_list = |millicpu: i64, memory: i64, disk: i64| -> ResourceList {
        let size = |pool: u64| bytes(i64::try_from(pool).unwrap_or(i64::MAX));
        let pools = pools.iter().map(|(page, pool)| (huge_pages::resource(*page), size(*pool)));
        let plain = [
            ("cpu".to_owned(), Quantity(cpus(millicpu).to_string())),
            ("memory".to_owned(), bytes(memory & !1023)),
            ("pods".to_owned(), Quantity(options.max_pods.to_string())),
            ("ephemeral-storage".to_owned(), bytes(disk)),
        ];
        plain.into_iter().chain(pools).collect()
    };
    let disk = i64::try_from(machine.disk).unwrap_or(i64::MAX);
    let huge_pages = pools.values().sum();
    let left = machine.allocatable(options.reserved(), &options.eviction_hard, huge_pages);
    (
        resource_list(i64::from(machine.cpus) * 1000, machine.memory, disk),
        resource_list(left.millicpu, left.memory, left.ephemeral_storage),
    )
}

type ResourceList = BTreeMap<String, Quantity>;

fn amount(bytes: i64) -> kontiki_api::quantity::Quantity {
    kontiki_api::quantity::Quantity::from_bytes(bytes)
}

fn images(images: &[cri::Image]) -> Vec<ContainerImage> {
    let mut images: Vec<&cri::Image> = images.iter().collect();
    images.sort_by(|a, b| b.size.cmp(&a.size).then(a.repo_tags.cmp(&b.repo_tags)));
    images
        .into_iter()
        .take(IMAGES_MAX)
        .map(|image| ContainerImage {
            names: Some(image.repo_digests.iter().chain(&image.repo_tags).cloned().collect()),
            size_bytes: i64::try_from(image.size).ok(),
        })
        .collect()
}

fn conditions(
    runtime: &RuntimeStatus,
    pressure: &BTreeSet<Condition>,
    old: &NodeStatus,
    now: Timestamp,
) -> Vec<NodeCondition> {
    let pressure =
        |condition: Condition, under_pressure: [&'static str; 2], normal: [&'static str; 2]| {
            let (status, [reason, message]) = if pressure.contains(&condition) {
                ("True", under_pressure)
            } else {
                ("False", normal)
            };
            (condition.name(), status, reason, message.to_owned())
        };
    let (ready, reason, message) = match not_ready(runtime) {
        None => ("True", "KubeletReady", "kubelet is posting ready status".to_owned()),
        Some(message) => ("False", "KubeletNotReady", message),
    };
    let all = [
        pressure(
            Condition::Memory,
            ["KubeletHasInsufficientMemory", "kubelet has insufficient memory available"],
            ["KubeletHasSufficientMemory", "kubelet has sufficient memory available"],
        ),
        pressure(
            Condition::Disk,
            ["KubeletHasDiskPressure", "kubelet has disk pressure"],
            ["KubeletHasNoDiskPressure", "kubelet has no disk pressure"],
        ),
        pressure(
            Condition::Pid,
            ["KubeletHasInsufficientPID", "kubelet has insufficient PID available"],
            ["KubeletHasSufficientPID", "kubelet has sufficient PID available"],
        ),
        ("Ready", ready, reason, message),
    ];
    all.into_iter()
        .map(|(kind, status, reason, message)| {
            let before = old.conditions.iter().flatten().find(|before| before.type_ == kind);
            let since = before.filter(|before| before.status == status);
            let since = since.and_then(|before| before.last_transition_time.clone());
            NodeCondition {
                type_: kind.to_owned(),
                status: status.to_owned(),
                reason: Some(reason.to_owned()),
                message: Some(message),
                last_heartbeat_time: Some(Time(now)),
                last_transition_time: since.or(Some(Time(now))),
            }
        })
        .collect()
}

/// Why the node is not ready, in the format of Kubernetes.
fn not_ready(runtime: &RuntimeStatus) -> Option<String> {
    let conditions = match &runtime.conditions {
        Ok(conditions) => conditions,
        Err(unavailable) => return Some(unavailable.message().to_owned()),
    };
    let mut problems = Vec::new();
    for (kind, title) in [
        ("RuntimeReady", "container runtime not ready"),
        ("NetworkReady", "container runtime network not ready"),
    ] {
        match conditions.iter().find(|condition| condition.r#type == kind) {
            Some(condition) if condition.status => {}
            Some(condition) => problems.push(format!(
                "{title}: {kind}=false reason:{} message:{}",
                condition.reason, condition.message
            )),
            None => problems.push(format!("{title}: {kind} is unknown")),
        }
    }
    (!problems.is_empty())
        .then(|| format!("[{}]", problems.join(", ")))
        .map(|text| if problems.len() == 1 { problems.remove(0) } else { text })
}

/// Whether the API server's copy of the status has to be updated.
pub fn needs_update(old: &NodeStatus, new: &NodeStatus, now: Timestamp) -> bool {
    let stale = old.conditions.iter().flatten().filter(|c| c.type_ == "Ready").all(|ready| {
        ready
            .last_heartbeat_time
            .as_ref()
            .is_none_or(|beat| now.duration_since(beat.0) >= REPORT_FREQUENCY)
    });
    stale || comparable(old, new) != comparable(new, new)
}

/// A status without heartbeats, and without conditions that the kubelet does not own.
fn comparable(status: &NodeStatus, ours: &NodeStatus) -> kontiki_json::Value {
    let mut status = status.clone();
    let is_owned = |condition: &NodeCondition| {
        ours.conditions.iter().flatten().any(|own| own.type_ == condition.type_)
    };
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(is_owned);
        conditions.sort_by(|a, b| a.type_.cmp(&b.type_));
        for condition in conditions {
            condition.last_heartbeat_time = None;
        }
    }
    Node { status: Some(status), ..Node::default() }.to_value()["status"].take()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::reserved::Reserved;

    fn runtime(network: bool) -> RuntimeStatus {
        let condition = |kind: &str, status, reason: &str, message: &str| cri::RuntimeCondition {
            r#type: kind.to_owned(),
            status,
            reason: reason.to_owned(),
            message: message.to_owned(),
        };
        RuntimeStatus {
            version: "containerd://1.6.20".to_owned(),
            conditions: Ok(vec![
                condition("RuntimeReady", true, "", ""),
                condition(
                    "NetworkReady",
                    network,
                    "NetworkPluginNotReady",
                    "Network plugin returns error: cni plugin not initialized",
                ),
            ]),
            ..RuntimeStatus::default()
        }
    }

    #[test]
    fn missing_network_makes_node_unready() {
        assert_eq!(not_ready(&runtime(true)), None);
        assert_eq!(
            not_ready(&runtime(false)).unwrap(),
            "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:Network plugin returns error: cni plugin not initialized"
        );
    }

    #[test]
    fn conditions_show_pressure_and_runtime_state() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let words = |runtime: &RuntimeStatus, pressure: &[Condition]| -> Vec<String> {
            let pressure = pressure.iter().copied().collect();
            let conditions = conditions(runtime, &pressure, &NodeStatus::default(), now);
            conditions
                .into_iter()
                .map(|c| format!("{}={} {}", c.type_, c.status, c.reason.unwrap()))
                .collect()
        };
        assert_eq!(
            words(&runtime(true), &[Condition::Disk, Condition::Pid]),
            [
                "MemoryPressure=False KubeletHasSufficientMemory",
                "DiskPressure=True KubeletHasDiskPressure",
                "PIDPressure=True KubeletHasInsufficientPID",
                "Ready=True KubeletReady",
            ]
        );
        let unavailable =
            |conditions| RuntimeStatus { conditions: Err(conditions), ..runtime(true) };
        assert_eq!(
            words(&unavailable(RuntimeUnavailable::Down), &[])[3],
            "Ready=False KubeletNotReady"
        );
        assert_eq!(
            not_ready(&unavailable(RuntimeUnavailable::Down)).unwrap(),
            "container runtime is down"
        );
    }

    #[test]
    fn devices_replace_what_the_node_had_and_other_extended_resources_stay() {
        let list = |all: &[(&str, &str)]| -> Option<ResourceList> {
            let entry = |(name, amount): &(&str, &str)| {
                ((*name).to_owned(), Quantity((*amount).to_owned()))
            };
            Some(all.iter().map(entry).collect())
        };
        let old = list(&[("cpu", "9"), ("a.b/dongle", "4"), ("a.b/gpu", "8")]);
        let old = NodeStatus { capacity: old, ..NodeStatus::default() };
        let own = list(&[("cpu", "2")]);
        let own = NodeStatus { capacity: own.clone(), allocatable: own, ..NodeStatus::default() };
        let devices = [("a.b/gpu".to_owned(), Amounts { capacity: 8, allocatable: 7 })].into();
        for (keeps_others, dongles) in [(true, "4"), (false, "0")] {
            let status = with_devices(own.clone(), &old, &devices, keeps_others);
            let expected = |gpus| list(&[("cpu", "2"), ("a.b/dongle", dongles), ("a.b/gpu", gpus)]);
            assert_eq!([status.capacity, status.allocatable], [expected("8"), expected("7")]);
        }
    }

    #[test]
    fn allocatable_excludes_what_is_not_for_pods() {
        let identity =
            kontiki_base::tls::Identity { chain_pem: String::new(), key_pem: String::new() };
        let roots = kontiki_base::tls::Roots { pem: String::new() };
        let mut options = Options::new("n", vec![], "/data".into(), identity, roots);
        let machine =
            Machine { cpus: 4, memory: 8 << 30, disk: 100 << 30, ..Machine::read(Path::new("/")) };
        let pools = huge_pages::Pools::from([(2 << 20, 1 << 30)]);
        let (capacity, allocatable) = resources(&options, &machine, &pools);
        let words = |list: &ResourceList| -> Vec<String> {
            list.iter().map(|(name, amount)| format!("{name}={}", amount.0)).collect()
        };
        assert_eq!(
            words(&capacity),
            ["cpu=4", "ephemeral-storage=100Gi", "hugepages-2Mi=1Gi", "memory=8Gi", "pods=110"]
        );
        assert_eq!(
            words(&allocatable),
            ["cpu=4", "ephemeral-storage=90Gi", "hugepages-2Mi=1Gi", "memory=7068Mi", "pods=110"]
        );
        options.system_reserved = Reserved::parse("cpu=100m,memory=68Mi").unwrap();
        options.kube_reserved = Reserved::parse("cpu=400m,ephemeral-storage=10Gi").unwrap();
        let (_, allocatable) = resources(&options, &machine, &pools);
        assert_eq!(
            words(&allocatable),
            [
                "cpu=3500m",
                "ephemeral-storage=80Gi",
                "hugepages-2Mi=1Gi",
                "memory=7000Mi",
                "pods=110"
            ]
        );
    }

    #[test]
    fn status_is_written_on_change_or_old_heartbeat() {
        let now = Timestamp::from_second(1_000_000).unwrap();
        let status = |runtime: &RuntimeStatus, old: &NodeStatus, now| NodeStatus {
            conditions: Some(conditions(runtime, &BTreeSet::new(), old, now)),
            ..NodeStatus::default()
        };
        let first = status(&runtime(false), &NodeStatus::default(), now);
        assert!(needs_update(&NodeStatus::default(), &first, now));
        let later = now + SignedDuration::from_secs(10);
        let second = status(&runtime(false), &first, later);
        assert!(!needs_update(&first, &second, later));
        let third = status(&runtime(true), &first, later);
        assert!(needs_update(&first, &third, later));
        let much_later = now + SignedDuration::from_secs(300);
        assert!(needs_update(&first, &status(&runtime(false), &first, much_later), much_later));
    }
}
