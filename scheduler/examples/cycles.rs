//! Measures scheduling cycles per second without an API server, for profiling.
//!
//! `cargo run --release -p kontiki-scheduler --example cycles -- [NODES] [PODS]`

use std::{
    io::Write,
    sync::Arc,
    time::{Duration, Instant},
};

use kontiki_api::{
    Object,
    k8s_openapi::api::{
        core::v1::{Node, PersistentVolume, PersistentVolumeClaim},
        resource::v1::{DeviceClass, ResourceClaim, ResourceSlice},
        storage::v1::StorageClass,
    },
    slim::Pod,
};
use kontiki_client::ObjectKey;
use kontiki_json::{Value, json};
use kontiki_scheduler::{
    cache::SchedulerCache,
    cycle::{CycleInput, schedule},
    devices,
    node::NodeAttributes,
    pod::PodInfo,
    volumes::objects::{Claim, Class, Volume},
};

fn main() -> std::io::Result<()> {
    let mut numbers = std::env::args().skip(1).filter_map(|text| text.parse::<usize>().ok());
    let nodes = numbers.next().unwrap_or(5_000);
    let pods = numbers.next().unwrap_or(10_000);
    let shapes = [
        "plain",
        "owned",
        "spread",
        "anti-affinity",
        "affinity",
        "provisioned",
        "disks",
        "devices",
    ];
    for shape in shapes {
        let seconds = place_all(nodes, pods, shape);
        let rate = f64::from(u32::try_from(pods).unwrap_or(u32::MAX)) / seconds;
        writeln!(std::io::stdout(), "{nodes} nodes, {pods} pods, {shape}: {rate:.0} pods/s")?;
    }
    Ok(())
}

fn place_all(nodes: usize, pods: usize, shape: &str) -> f64 {
    let mut cluster = SchedulerCache::default();
    for index in 0..nodes {
        let name = format!("node-{index:05}");
        let object = json!({
            "metadata": {
                "name": name,
                "labels": {
                    "kubernetes.io/hostname": name,
                    "topology.kubernetes.io/zone": format!("zone-{}", index % 3),
                },
            },
            "status": { "allocatable": { "cpu": "32", "memory": "128Gi", "pods": "110" } },
        });
        let node = Node::from_value(object).expect("a node");
        cluster.set_node(&name, Arc::new(NodeAttributes::new(&node)));
    }
    if matches!(shape, "provisioned" | "disks") {
        add_claims(&mut cluster, nodes, pods, shape);
    }
    if shape == "devices" {
        add_devices(&mut cluster, nodes, pods);
    }
    let waiting: Vec<Arc<PodInfo>> = (0..pods).map(|index| Arc::new(pod(index, shape))).collect();
    let began = Instant::now();
    let mut start = 0;
    for pod in waiting {
        cluster.snapshot.prepare(&pod);
        let tie_break = u64::try_from(start).expect("an index fits");
        let input = CycleInput { start, tie_break };
        let output = schedule(&pod, &cluster.snapshot, input);
        start = (start + output.evaluated) % nodes;
        cluster.assume(pod, output.decision.expect("there is room"), Duration::ZERO);
        cluster.take_changes();
    }
    began.elapsed().as_secs_f64()
}

/// A claim for each pod and, for `disks`, a volume on one of the nodes.
fn add_claims(cluster: &mut SchedulerCache, nodes: usize, pods: usize, shape: &str) {
    let class = json!({
        "metadata": { "name": "disks" }, "volumeBindingMode": "WaitForFirstConsumer",
        "provisioner": if shape == "disks" { "kubernetes.io/no-provisioner" } else { "disks" },
    });
    let class = StorageClass::from_value(class).expect("a class");
    cluster.set_class("disks", Some(Arc::new(Class::new(&class))));
    for index in 0..pods {
        let name = format!("data-{index}");
        let claim = json!({
            "metadata": { "name": name, "namespace": "default", "uid": name },
            "spec": {
                "storageClassName": "disks",
                "resources": { "requests": { "storage": "1Gi" } },
            },
        });
        let claim = PersistentVolumeClaim::from_value(claim).expect("a claim");
        let key = ObjectKey::new("default", &name);
        cluster.set_claim(&key, Some(Arc::new(Claim::new(&claim))));
        if shape != "disks" {
            continue;
        }
        let host = json!({
            "key": "kubernetes.io/hostname", "operator": "In",
            "values": [format!("node-{:05}", index % nodes)],
        });
        let terms = json!([{ "matchExpressions": [host] }]);
        let volume = json!({
            "metadata": { "name": name },
            "spec": {
                "storageClassName": "disks", "capacity": { "storage": "1Gi" },
                "nodeAffinity": { "required": { "nodeSelectorTerms": terms } },
            },
            "status": { "phase": "Available" },
        });
        let volume = PersistentVolume::from_value(volume).expect("a volume");
        cluster.set_volume(&name, Some(Arc::new(Volume::new(&volume))));
    }
    cluster.take_changes();
}

/// Eight devices for each node, and a claim for each pod.
fn add_devices(cluster: &mut SchedulerCache, nodes: usize, pods: usize) {
    let selector = json!({ "cel": { "expression": "device.driver == 'gpu.example.com'" } });
    let class = json!({ "metadata": { "name": "gpu" }, "spec": { "selectors": [selector] } });
    let class = devices::requests::Class::new(&DeviceClass::from_value(class).expect("a class"));
    cluster.set_device_class("gpu", Some(Arc::new(class)));
    for index in 0..nodes {
        let node = format!("node-{index:05}");
        let device = |index: usize| {
            json!({
                "name": format!("gpu-{index}"),
                "attributes": { "model": { "string": "a100" }, "index": { "int": index } },
                "capacity": { "memory": { "value": "40Gi" } },
            })
        };
        let slice = json!({
            "metadata": { "name": node },
            "spec": {
                "driver": "gpu.example.com", "nodeName": node,
                "pool": { "name": node, "generation": 1, "resourceSliceCount": 1 },
                "devices": (0..8).map(device).collect::<Vec<Value>>(),
            },
        });
        let slice = ResourceSlice::from_value(slice).expect("a slice");
        let slice = devices::slices::Slice::new(&slice);
        cluster.set_resource_slice(&node, Some(Arc::new(slice)));
    }
    for index in 0..pods {
        let name = format!("gpu-{index}");
        let request = json!({ "name": "gpu", "exactly": { "deviceClassName": "gpu" } });
        let claim = json!({
            "metadata": { "name": name, "namespace": "default", "uid": name },
            "spec": { "devices": { "requests": [request] } },
        });
        let claim = ResourceClaim::from_value(claim).expect("a claim");
        let claim = devices::claims::Claim::new(&claim);
        cluster.set_resource_claim(&ObjectKey::new("default", &name), Some(Arc::new(claim)));
    }
    cluster.take_changes();
}

fn pod(index: usize, shape: &str) -> PodInfo {
    let group = format!("group-{}", index / 100);
    let selector = json!({ "matchLabels": { "app": group } });
    let term = |key: &str| json!([{ "topologyKey": key, "labelSelector": selector }]);
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let mut spec = json!({
        "containers": [{
            "name": "c",
            "resources": { "requests": { "cpu": "100m", "memory": "128Mi" } },
        }],
    });
    let mut owners: Vec<Value> = Vec::new();
    match shape {
        "owned" => owners.push(json!({
            "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": group, "uid": group,
            "controller": true,
        })),
        "spread" => {
            spec["topologySpreadConstraints"] = json!([{
                "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
                "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector,
            }]);
        }
        "anti-affinity" => {
            spec["affinity"]["podAntiAffinity"][required] = term("kubernetes.io/hostname");
        }
        "provisioned" | "disks" => {
            let claim = json!({ "claimName": format!("data-{index}") });
            spec["volumes"] = json!([{ "name": "data", "persistentVolumeClaim": claim }]);
        }
        "devices" => {
            let claim = format!("gpu-{index}");
            spec["resourceClaims"] = json!([{ "name": "gpu", "resourceClaimName": claim }]);
        }
        "affinity" => {
            spec["affinity"]["podAffinity"][required] = term("topology.kubernetes.io/zone");
        }
        _ => {}
    }
    let object = json!({
        "metadata": {
            "name": format!("pod-{index}"), "namespace": "default", "uid": index.to_string(),
            "labels": { "app": group }, "ownerReferences": owners,
        },
        "spec": spec,
    });
    PodInfo::new(&Pod::from_value(object).expect("a pod"))
}
