//! Whether the labels and taints of a node allow a new pod. The scheduler checks them too, but pods
//! created with `nodeName` bypass it. Pure.

use k8s_openapi::api::core::v1::{Node, NodeSelector, Pod, Taint};
use kontiki_api::{
    Object,
    selector::{NodeTerm, labels},
    taints,
};
use kontiki_kubelet_core::spec::PodExt;

use super::Rejection;

/// What a node has against a pod. The default allows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Mismatch {
    /// The pod's node selector or required node affinity excludes the node.
    pub affinity: bool,
    /// The pod does not tolerate a `NoExecute` taint of the node.
    pub taint: bool,
}

impl Mismatch {
    pub fn between(pod: &Pod, node: &Node) -> Mismatch {
        Mismatch { affinity: !selects(pod, node), taint: has_untolerated_taint(pod, node) }
    }

    pub fn is_empty(self) -> bool {
        self == Mismatch::default()
    }

    pub fn affinity_rejection(self) -> Option<Rejection> {
        let problem = "node(s) didn't match Pod's node affinity/selector";
        self.affinity.then(|| failed_predicate("NodeAffinity", problem))
    }

    pub fn taint_rejection(self) -> Option<Rejection> {
        let problem = "node(s) had taints that the pod didn't tolerate";
        self.taint.then(|| failed_predicate("TaintToleration", problem))
    }
}

/// Returns whether the pod has a node selector or a required node affinity.
pub fn restricts_nodes(pod: &Pod) -> bool {
    pod.pod_spec().node_selector.is_some() || required_affinity(pod).is_some()
}

fn failed_predicate(name: &'static str, problem: &str) -> Rejection {
    Rejection { reason: name, message: format!("Predicate {name} failed: {problem}") }
}

fn required_affinity(pod: &Pod) -> Option<&NodeSelector> {
    let affinity = pod.pod_spec().affinity.as_ref()?.node_affinity.as_ref()?;
    affinity.required_during_scheduling_ignored_during_execution.as_ref()
}

fn selects(pod: &Pod, node: &Node) -> bool {
    let node_labels = &node.metadata.labels;
    let selector = pod.pod_spec().node_selector.as_ref();
    selector.is_none_or(|pairs| labels::contain(node_labels, pairs))
        && required_affinity(pod).is_none_or(|required| {
            let mut terms = required.node_selector_terms.iter().map(NodeTerm::new);
            terms.any(|term| term.matches(node.name(), node_labels))
        })
}

fn has_untolerated_taint(pod: &Pod, node: &Node) -> bool {
    let is_tolerated = |taint: &Taint| {
        let mut tolerations = pod.pod_spec().tolerations.iter().flatten();
        tolerations.any(|toleration| taints::tolerates(toleration, taint))
    };
    let all = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    all.filter(|taint| taint.effect == "NoExecute")
        // A node that returns from an outage gets its pods before these taints are removed.
        .filter(|taint| ![taints::NOT_READY, taints::UNREACHABLE].contains(&taint.key.as_str()))
        .any(|taint| !is_tolerated(taint))
}

#[cfg(test)]
mod tests {
    use kontiki_json::{Value, json};

    use super::*;

    fn mismatch(mut spec: Value, taints: &Value) -> Mismatch {
        spec["containers"] = json!([]);
        let pod = Pod::from_value(json!({ "spec": spec })).unwrap();
        let metadata = json!({"name": "n1", "labels": {"zone": "a", "disk": "ssd"}});
        let node = json!({"metadata": metadata, "spec": {"taints": taints}});
        Mismatch::between(&pod, &Node::from_value(node).unwrap())
    }

    #[test]
    fn selector_and_one_required_term_must_match() {
        let required = |terms: Value| {
            json!({"affinity": {"nodeAffinity": {
                "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms},
            }}})
        };
        let is_in =
            |key: &str, value: &str| json!([{"key": key, "operator": "In", "values": [value]}]);
        let zone = |zone: &str| json!({"matchExpressions": is_in("zone", zone)});
        let named = |name: &str| json!({"matchFields": is_in("metadata.name", name)});
        let preferred = json!({"affinity": {"nodeAffinity": {
            "preferredDuringSchedulingIgnoredDuringExecution": [
                {"weight": 1, "preference": zone("b")},
            ],
        }}});
        let mut both = required(json!([zone("a")]));
        both["nodeSelector"] = json!({"disk": "hdd"});
        for (spec, is_excluded) in [
            (json!({}), false),
            (json!({"nodeSelector": {}}), false),
            (json!({"nodeSelector": {"zone": "a", "disk": "ssd"}}), false),
            (json!({"nodeSelector": {"zone": "b"}}), true),
            (json!({"nodeSelector": {"zone": "a", "gpu": ""}}), true),
            (required(json!([zone("b"), zone("a")])), false),
            (required(json!([zone("b")])), true),
            (required(json!([named("n1")])), false),
            (required(json!([named("n2")])), true),
            (required(json!([{}])), true),
            (preferred, false),
            (both, true),
        ] {
            let expected = Mismatch { affinity: is_excluded, taint: false };
            assert_eq!(mismatch(spec.clone(), &json!([])), expected, "{spec}");
        }
    }

    #[test]
    fn only_no_execute_taints_that_are_not_from_outages_count() {
        let for_a_while = json!({"key": "gpu", "operator": "Exists", "tolerationSeconds": 1});
        for (key, effect, tolerations, is_excluded) in [
            ("gpu", "NoExecute", json!([]), true),
            ("gpu", "NoExecute", json!([{"key": "other", "operator": "Exists"}]), true),
            ("gpu", "NoExecute", json!([for_a_while]), false),
            ("gpu", "NoSchedule", json!([]), false),
            (taints::NOT_READY, "NoExecute", json!([]), false),
            (taints::UNREACHABLE, "NoExecute", json!([]), false),
        ] {
            let spec = json!({ "tolerations": tolerations });
            let found = mismatch(spec, &json!([{"key": key, "effect": effect}]));
            let expected = Mismatch { affinity: false, taint: is_excluded };
            assert_eq!(found, expected, "{key}:{effect} {tolerations}");
        }
    }
}
