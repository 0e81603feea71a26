//! Which nodes pods fit, by template and node.

use k8s_openapi::api::apps::v1::DaemonSet;
use kontiki_api::Object;
use kontiki_json::{Value, json};

use crate::{
    daemonset::fit::{Fit, Requirements},
    testing,
};

fn fit(spec: &Value, node: &str) -> Fit {
    let mut spec = spec.clone();
    spec["containers"] = json!([]);
    let set = json!({"metadata": {"name": "web"}, "spec": {
        "selector": {}, "template": {"spec": spec},
    }});
    let set = DaemonSet::read(&set).unwrap();
    let cache = testing::cache(&format!("node n1 {node}"));
    Requirements::new(&set).fit(cache.nodes.iter().next().unwrap())
}

#[test]
fn nodes_are_chosen_by_name_labels_and_affinity() {
    let affinity = |terms: Value| {
        json!({"affinity": {"nodeAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms},
        }}})
    };
    let zone = |values: Value| json!({"matchExpressions": [{"key": "zone", "operator": "In", "values": values}]});
    let named = json!({"matchFields": [
        {"key": "metadata.name", "operator": "NotIn", "values": ["n1"]},
    ]});
    for (spec, expected) in [
        (json!({}), Fit::Runs),
        (json!({"nodeName": "n1"}), Fit::Runs),
        (json!({"nodeName": "n2"}), Fit::Rejects),
        (json!({"nodeSelector": {"zone": "a"}}), Fit::Runs),
        (json!({"nodeSelector": {"zone": "a", "disk": "ssd"}}), Fit::Rejects),
        (affinity(json!([zone(json!(["b"])), zone(json!(["a"]))])), Fit::Runs),
        (affinity(json!([zone(json!(["b"]))])), Fit::Rejects),
        (affinity(json!([named])), Fit::Rejects),
        (affinity(json!([])), Fit::Rejects),
    ] {
        assert_eq!(fit(&spec, "labels=zone:a"), expected, "{spec}");
    }
}

#[test]
fn taints_keep_new_pods_away_or_running_ones_as_well() {
    let tolerating = |key: &str| json!({"tolerations": [{"key": key, "operator": "Exists"}]});
    let host_network = json!({"hostNetwork": true});
    for (spec, taints, expected) in [
        (json!({}), "a:PreferNoSchedule", Fit::Runs),
        (json!({}), "a:NoSchedule", Fit::Keeps),
        (json!({}), "a:NoSchedule,b:NoExecute", Fit::Rejects),
        (tolerating("a"), "a:NoSchedule,a:NoExecute", Fit::Runs),
        (tolerating("a"), "a:NoExecute,b:NoSchedule", Fit::Keeps),
        (json!({}), "node.kubernetes.io/not-ready:NoExecute", Fit::Runs),
        (json!({}), "node.kubernetes.io/not-ready:NoSchedule", Fit::Keeps),
        (json!({}), "node.kubernetes.io/unreachable:NoExecute", Fit::Runs),
        (json!({}), "node.kubernetes.io/unschedulable:NoSchedule", Fit::Runs),
        (json!({}), "node.kubernetes.io/disk-pressure:NoSchedule", Fit::Runs),
        (json!({}), "node.kubernetes.io/memory-pressure:NoSchedule", Fit::Runs),
        (json!({}), "node.kubernetes.io/pid-pressure:NoSchedule", Fit::Runs),
        (json!({}), "node.kubernetes.io/network-unavailable:NoSchedule", Fit::Keeps),
        (host_network, "node.kubernetes.io/network-unavailable:NoSchedule", Fit::Runs),
    ] {
        assert_eq!(fit(&spec, &format!("taints={taints}")), expected, "{spec} on {taints}");
    }
}
