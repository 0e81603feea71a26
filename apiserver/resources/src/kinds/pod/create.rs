//! Preparation of new pods: the condition of gated pods, and `matchLabelKeys`.
//!
//! Affinity terms and spread constraints may name label keys instead of values. As upstream, the
//! pod's own values are added to their label selectors, so that readers need only the selector.

use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_json::{Value, json};

use crate::kinds::value;

const RULES: [&str; 2] = ["affinity", "topologySpreadConstraints"];
const AFFINITIES: [&str; 2] = ["podAffinity", "podAntiAffinity"];

pub(super) fn prepare(pod: &mut Value, now: Timestamp) {
    set_gated_condition(pod, now);
    let has_rules = |spec: &Value| RULES.iter().any(|rules| spec.get(rules).is_some());
    if has_rules(&pod["spec"]) {
        let labels = pod["metadata"].get("labels").cloned().unwrap_or_default();
        apply_match_label_keys(&mut pod["spec"], &labels);
    }
}

fn set_gated_condition(pod: &mut Value, now: Timestamp) {
    if value::items_mut(&mut pod["spec"], "schedulingGates").next().is_none() {
        return;
    }
    let condition = json!({
        "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
        "message": "Scheduling is blocked due to non-empty scheduling gates",
        "lastProbeTime": null, "lastTransitionTime": meta::time(now),
    });
    value::set(&mut pod["status"], "conditions", json!([condition]));
}

fn apply_match_label_keys(spec: &mut Value, labels: &Value) {
    for constraint in value::items_mut(spec, "topologySpreadConstraints") {
        add_label_expressions(constraint, "matchLabelKeys", "In", labels);
    }
    let Some(affinity) = value::child_mut(spec, "affinity") else { return };
    for kind in AFFINITIES {
        let Some(rules) = value::child_mut(affinity, kind) else { continue };
        for term in value::items_mut(rules, "requiredDuringSchedulingIgnoredDuringExecution") {
            apply_to_affinity_term(term, labels);
        }
        for weighted in value::items_mut(rules, "preferredDuringSchedulingIgnoredDuringExecution") {
            if let Some(term) = value::child_mut(weighted, "podAffinityTerm") {
                apply_to_affinity_term(term, labels);
            }
        }
    }
}

fn apply_to_affinity_term(term: &mut Value, labels: &Value) {
    add_label_expressions(term, "matchLabelKeys", "In", labels);
    add_label_expressions(term, "mismatchLabelKeys", "NotIn", labels);
}

/// Adds the pod's labels with these keys to the label selector of a term. A term without a selector
/// matches no pod and is left alone.
fn add_label_expressions(rule: &mut Value, keys: &str, operator: &str, labels: &Value) {
    let keys = rule[keys].as_array().cloned().unwrap_or_default();
    let own = keys.iter().filter_map(|key| Some((key, labels.get(key.as_str()?)?)));
    let requirements: Vec<Value> = own
        .map(|(key, value)| json!({"key": key, "operator": operator, "values": [value]}))
        .collect();
    if requirements.is_empty() {
        return;
    }
    let Some(selector) = value::child_mut(rule, "labelSelector") else { return };
    match selector.get_mut("matchExpressions").and_then(Value::as_array_mut) {
        Some(expressions) => expressions.extend(requirements),
        None => value::set(selector, "matchExpressions", requirements),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn match_label_keys_extend_label_selectors() {
        let rule = |keys: Value| {
            let mut rule = json!({"labelSelector": {"matchLabels": {"app": "web"}}});
            kontiki_api::patch::merge(&mut rule, &keys);
            rule
        };
        let mut pod = json!({
            "metadata": {"labels": {"app": "web", "hash": "1"}},
            "status": {},
            "spec": {
                "topologySpreadConstraints": [
                    rule(json!({"matchLabelKeys": ["hash", "none"]})),
                    {"matchLabelKeys": ["hash"]},
                ],
                "affinity": {"podAntiAffinity": {
                    "requiredDuringSchedulingIgnoredDuringExecution":
                        [rule(json!({"matchLabelKeys": ["app"], "mismatchLabelKeys": ["hash"]}))],
                    "preferredDuringSchedulingIgnoredDuringExecution":
                        [{"podAffinityTerm": rule(json!({"matchLabelKeys": ["hash"]}))}],
                }},
            },
        });
        prepare(&mut pod, Timestamp::UNIX_EPOCH);
        assert_eq!(pod["metadata"]["labels"], json!({"app": "web", "hash": "1"}));
        assert_eq!(pod["status"], json!({}));
        let constraints = &pod["spec"]["topologySpreadConstraints"];
        let hash = json!({"key": "hash", "operator": "In", "values": ["1"]});
        assert_eq!(constraints[0]["labelSelector"]["matchExpressions"], json!([hash]));
        assert!(constraints[1].get("labelSelector").is_none());
        let rules = &pod["spec"]["affinity"]["podAntiAffinity"];
        assert_eq!(
            rules["requiredDuringSchedulingIgnoredDuringExecution"][0]["labelSelector"]["matchExpressions"],
            json!([
                {"key": "app", "operator": "In", "values": ["web"]},
                {"key": "hash", "operator": "NotIn", "values": ["1"]},
            ])
        );
        let preferred = &rules["preferredDuringSchedulingIgnoredDuringExecution"][0];
        let selector = &preferred["podAffinityTerm"]["labelSelector"];
        assert_eq!(selector["matchExpressions"], json!([hash]));
    }

    #[test]
    fn gated_pods_get_a_scheduling_condition() {
        let mut pod = json!({
            "metadata": {}, "status": {"phase": "Pending"},
            "spec": {"schedulingGates": [{"name": "example.com/g"}]},
        });
        prepare(&mut pod, Timestamp::UNIX_EPOCH);
        assert_eq!(
            pod["status"]["conditions"],
            json!([{
                "type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
                "message": "Scheduling is blocked due to non-empty scheduling gates",
                "lastProbeTime": null, "lastTransitionTime": "1970-01-01T00:00:00Z",
            }])
        );
    }
}
