//! Why an object that was deleted still exists.

use kontiki_api::{local_volumes, meta, replicated_volumes::COPY_PREFIX};
use kontiki_command::{
    object::{items, text},
    render::some_of,
};
use kontiki_json::Value;

use super::{
    claim,
    facts::Facts,
    node,
    report::{Cause, Explanation, name, reference},
};

/// Finalizers of Kubernetes and Kontiki, what each waits for, and the remedy.
const FINALIZERS: [(&str, &str, &str); 7] = [
    ("foregroundDeletion", "its dependents are deleted first", "ask why they remain"),
    ("orphan", "its dependents are released first", "wait; if that lasts, run `kontiki doctor`"),
    (
        "kubernetes.io/pv-protection",
        "it is bound to a claim",
        "delete the claim in its spec.claimRef",
    ),
    ("kubernetes.io/vac-protection", "volumes or claims use it", "give them another class"),
    (
        local_volumes::FINALIZER,
        "its node has not removed the data yet",
        "check that its node is ready",
    ),
    (
        "resource.kubernetes.io/delete-protection",
        "its devices are allocated",
        "delete the pods in its status.reservedFor",
    ),
    (
        "batch.kubernetes.io/job-tracking",
        "its Job has not counted it yet",
        "wait; if that lasts, run `kontiki doctor`",
    ),
];

pub(super) fn explain(facts: &Facts, object: &Value) -> Explanation {
    let mut causes = match text(&object["kind"]) {
        "Pod" => pod_causes(facts, object),
        "Namespace" => namespace_causes(object),
        _ => Vec::new(),
    };
    for finalizer in meta::finalizers(object) {
        causes.push(finalizer_cause(facts, object, finalizer));
    }
    if causes.is_empty() {
        causes.push(Cause::new(
            "its removal is not finished",
            "wait; if that lasts, run `kontiki doctor`",
        ));
    }
    Explanation::new("is being deleted", causes)
}

fn pod_causes(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let (metadata, node) = (&pod["metadata"], text(&pod["spec"]["nodeName"]));
    // The kubelet sets the grace period to 0 once it has stopped the pod.
    if node.is_empty() || metadata["deletionGracePeriodSeconds"] == 0 {
        return Vec::new();
    }
    let outage = node::outage(facts, node);
    if !outage.is_empty() {
        return outage;
    }
    let end = &metadata["deletionTimestamp"];
    let cause = match meta::parse_time(text(end)) {
        Some(time) if time > facts.now => Cause::new(
            format!("its containers have until {} to stop", text(end)),
            "wait; a container that ends on SIGTERM stops sooner",
        ),
        _ => Cause::new(
            format!(
                "its grace period ended {} ago, and node {node} has not removed it",
                facts.since(end)
            ),
            format!("run `kontiki doctor` on {node}, and read its log"),
        )
        .with(facts.warnings(pod)),
    };
    vec![cause]
}

fn namespace_causes(namespace: &Value) -> Vec<Cause> {
    let conditions = items(&namespace["status"]["conditions"]).iter();
    let of_condition = |condition: &Value| {
        let remedy = match text(&condition["type"]) {
            "NamespaceDeletionDiscoveryFailure" => "repair or delete that APIService".to_owned(),
            "NamespaceFinalizersRemaining" => {
                "check the controllers of these finalizers".to_owned()
            }
            _ => format!("ask why they remain: kontiki why TYPE/NAME -n {}", meta::name(namespace)),
        };
        Cause::new(text(&condition["message"]), remedy)
    };
    conditions.filter(|condition| condition["status"] == "True").map(of_condition).collect()
}

fn finalizer_cause(facts: &Facts, object: &Value, finalizer: &str) -> Cause {
    if finalizer == "kubernetes.io/pvc-protection" {
        let pods: Vec<String> =
            claim::users(facts, object).into_iter().flatten().map(name).collect();
        return Cause::new("pods still use it", "delete these pods").with([some_of(&pods)]);
    }
    if let Some(node) = finalizer.strip_prefix(COPY_PREFIX) {
        return Cause::new(
            format!("node {node} has not given up its copy yet"),
            format!("check that {node} is ready; if it is gone for good, delete its Node"),
        );
    }
    if let Some((_, why, remedy)) = FINALIZERS.iter().find(|(known, ..)| *known == finalizer) {
        return Cause::new(format!("{why} (finalizer {finalizer})"), *remedy);
    }
    let member = format!("v:{}", Value::from(finalizer));
    let entries = items(&object["metadata"]["managedFields"]).iter();
    let owners = entries
        .filter(|entry| entry["fieldsV1"]["f:metadata"]["f:finalizers"].get(&member).is_some());
    let since = facts.since(&object["metadata"]["deletionTimestamp"]);
    Cause::new(
        format!("the finalizer {finalizer} has not been removed for {since}"),
        format!(
            "check its controller; if that is gone for good, remove the finalizer, which skips its \
             clean-up: kubectl edit {}",
            reference(object)
        ),
    )
    .with(owners.map(|entry| format!("added by {}", text(&entry["manager"]))))
}
