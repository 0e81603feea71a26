use super::*;
use crate::{
    placement::{Rollout, other_scheduler},
    yaml,
};

/// Nodes `a` and `b` with two CPUs each, and pods with one CPU as `NAME@NODE`.
fn cluster(pods: &[&str]) -> Simulator {
    let mut simulator = Simulator::new(Simulation::default());
    for name in ["a", "b"] {
        let node = format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{id: {name}}}}}, \
             status: {{allocatable: {{cpu: '2', pods: '9'}}}}}}"
        );
        simulator.add(&yaml(&node)).unwrap();
    }
    for (name, node) in pods.iter().filter_map(|pod| pod.split_once('@')) {
        let mut pod = read(&pod("")).unwrap();
        (pod.key.name, pod.uid) = (name.into(), name.into());
        (pod.owner, pod.node_name) = (Some("old".into()), Some(node.into()));
        simulator.simulation.bind(&pod, node);
    }
    simulator
}

fn pod(spec: &str) -> Value {
    yaml(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{namespace: shop, labels: {{app: web}}}}, \
         spec: {{containers: [{{name: c, resources: {{requests: {{cpu: '1'}}}}}}], {spec}}}}}"
    ))
}

fn workload(replicas: Replicas, max_unavailable: Option<usize>, spec: &str) -> Workload {
    Workload {
        kind: "Deployment".to_owned(),
        name: "web".to_owned(),
        pod: pod(spec),
        replicas,
        selector: Some("app=web".to_owned()),
        rollout: max_unavailable.map(|max_unavailable| Rollout { max_unavailable }),
        claims: Vec::new(),
    }
}

fn summary(placement: &Placement) -> String {
    let Placement { kept, deleted, nodes, unschedulable, .. } = placement;
    let nodes: String = nodes.iter().map(|(node, pods)| node.repeat(*pods)).collect();
    format!("kept {kept}, deleted {deleted}, new [{nodes}], unschedulable {unschedulable}")
}

#[test]
fn pods_are_replaced_in_the_order_of_their_controller() {
    use Replicas::{Count, PerNode};
    let set = |count, partition| Replicas::Ordinals { start: 0, count, partition };
    let two: &[&str] = &["web-0@a", "web-1@a"];
    let full: &[&str] = &["web-0@a", "web-1@a", "web-2@b", "web-3@b"];
    for (running, replicas, max_unavailable, expected) in [
        (&[][..], Count(2), None, "kept 0, deleted 0, new [ab], unschedulable 0"),
        (two, Count(7), None, "kept 2, deleted 0, new [bb], unschedulable 3"),
        (two, Count(1), None, "kept 1, deleted 1, new [], unschedulable 0"),
        (two, Count(2), Some(0), "kept 0, deleted 2, new [ab], unschedulable 0"),
        // No room for the first new pod, and no old one may go before it runs.
        (full, Count(4), Some(0), "kept 4, deleted 0, new [], unschedulable 4"),
        (full, Count(4), Some(1), "kept 0, deleted 4, new [aabb], unschedulable 0"),
        (two, set(3, 0), None, "kept 2, deleted 0, new [b], unschedulable 0"),
        (full, set(4, 3), Some(1), "kept 3, deleted 1, new [b], unschedulable 0"),
        (full, set(1, 0), None, "kept 1, deleted 3, new [], unschedulable 0"),
        (&["x@a"], PerNode, None, "kept 1, deleted 0, new [b], unschedulable 0"),
        (&["x@a"], PerNode, Some(1), "kept 0, deleted 1, new [ab], unschedulable 0"),
        (two, PerNode, Some(0), "kept 2, deleted 0, new [b], unschedulable 1"),
    ] {
        let placement = cluster(running).place(&workload(replicas, max_unavailable, "")).unwrap();
        assert_eq!(summary(&placement), expected, "{running:?} {replicas:?} {max_unavailable:?}");
    }
}

#[test]
fn pods_of_higher_priority_preempt() {
    let mut cluster = cluster(&["x@a", "y@a"]);
    let mut important = workload(Replicas::Count(1), None, "priority: 9, nodeSelector: {id: a}");
    important.selector = None;
    let placement = cluster.place(&important).unwrap();
    assert_eq!((placement.scheduled(), placement.victims), (1, vec!["shop/y".to_owned()]));
}

#[test]
fn each_node_has_its_reason_with_amounts() {
    let placement = cluster(&["x@a", "y@a"]).place_pod(&pod("nodeSelector: {id: a}")).unwrap();
    let expected = [
        "a: Insufficient cpu (requests 1, free 0 of 2)",
        "b: node(s) didn't match Pod's node affinity/selector",
    ];
    assert_eq!(placement.rejection_lines(), expected);
}

#[test]
fn new_claims_count_as_bound_if_their_class_provisions_at_once() {
    for (class, expected) in [("fast", 2), ("missing", 0)] {
        let mut cluster = cluster(&[]);
        let fast = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, \
                    provisioner: example.com/csi}";
        cluster.add(&yaml(fast)).unwrap();
        let mut set = workload(Replicas::Count(2), None, "volumes: [{name: data}]");
        let claim = format!(
            "{{apiVersion: v1, kind: PersistentVolumeClaim, spec: {{storageClassName: {class}}}}}"
        );
        set.claims.push(("data".to_owned(), yaml(&claim)));
        assert_eq!(cluster.place(&set).unwrap().scheduled(), expected, "{class}");
    }
}

#[test]
fn pods_beyond_the_limit_are_counted_and_not_scheduled() {
    let mut cluster = cluster(&[]);
    cluster.pods = PODS_MAX - 1;
    let placement = cluster.place(&workload(Replicas::Count(2_000_000_000), None, "")).unwrap();
    assert_eq!((placement.scheduled(), placement.skipped), (1, 1_999_999_999));
}

#[test]
fn workloads_are_placed_by_their_profile() {
    let config = "
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
profiles:
- schedulerName: only-b
  pluginConfig:
  - name: NodeAffinity
    args: {addedAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [
      {matchExpressions: [{key: id, operator: In, values: [b]}]}]}}}
";
    for (replicas, spec, other, expected) in [
        (Replicas::Count(2), "schedulerName: only-b", None, "new [bb], unschedulable 0"),
        (Replicas::PerNode, "schedulerName: only-b", None, "new [b], unschedulable 1"),
        (Replicas::Count(2), "", Some("default-scheduler"), "new [], unschedulable 0"),
    ] {
        let mut simulator = cluster(&[]);
        let profiles = kontiki_scheduler::Config::parse(config).unwrap().profiles;
        simulator.simulation.set_profiles(profiles);
        let placement = simulator.place(&workload(replicas, None, spec)).unwrap();
        assert_eq!(summary(&placement), format!("kept 0, deleted 0, {expected}"));
        assert_eq!(other_scheduler(&pod(spec), placement.has_profile), other);
    }
}
