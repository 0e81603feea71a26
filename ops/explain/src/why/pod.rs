//! Why a pod has no node, does not start, or is not ready.

use kontiki_api::meta;
use kontiki_command::object::{condition, is_true, items, text};
use kontiki_json::Value;
use kontiki_replacement::{ReplacementCause, ReplacementReason, local_data};

use super::{
    claim, container,
    facts::{CLAIMS, Facts, Lookup},
    node,
    report::{Cause, Explanation, name, reason_and_message, reference, through},
};
use crate::placement::other_scheduler;

/// The maximum number of groups of similar pods that are explained for one object.
const GROUPS_MAX: usize = 4;

/// A part of every reason that is about a volume.
const VOLUME: &str = "olume";

/// Parts of the scheduler's reasons, and what helps against each.
const REMEDIES: [(&str, &str); 14] = [
    ("no nodes available", "add a node with `kontiki agent`"),
    ("Insufficient", "lower the pod's requests, or add a node"),
    ("Too many pods", "add a node"),
    ("untolerated taint", "repair the tainted nodes, or add a toleration"),
    ("were unschedulable", "uncordon a node"),
    ("node affinity/selector", "label a node, or change the pod's nodeSelector or node affinity"),
    ("affinity rules", "relax the pod affinity or anti-affinity, or add a node"),
    ("missing required label", "give nodes the label that is the constraint's topologyKey"),
    ("topology spread", "raise maxSkew, or add a node to the domain that lacks one"),
    ("free ports", "use another hostPort, or add a node"),
    (
        "a pod uses on the other node",
        "let it run beside the pod that uses its claim, or end that pod",
    ),
    (
        "a volume that is not current",
        "bring the node of the current copy back; `kontiki why` on the claim names it",
    ),
    (
        VOLUME,
        "make room where the pod's volumes are, or if their node is lost, run `kontiki volume recover NODE`",
    ),
    ("laim", "check the pod's claims, and the drivers that serve them"),
];

pub(super) fn explain(facts: &Facts, pod: &Value) -> Explanation {
    let (status, node) = (&pod["status"], text(&pod["spec"]["nodeName"]));
    match text(&status["phase"]) {
        "Succeeded" => Explanation::fine("has completed"),
        "Failed" => Explanation::new("has failed", failure(facts, pod)),
        _ if node.is_empty() => {
            let mut causes = claim_causes(facts, pod);
            if causes.is_empty() {
                causes = scheduling_causes(facts, pod);
            }
            let age = facts.since(&pod["metadata"]["creationTimestamp"]);
            Explanation::new(format!("has had no node for {age}"), causes)
        }
        _ if awaits_replacement(facts, pod) => {
            let mut causes = node::outage(facts, node);
            causes.push(if local_data::has_empty_dir_on_disk(pod) {
                Cause::new(
                    "it is kept for the data in its emptyDir, until its toleration expires",
                    "bring the node back, or delete the pod to give that data up",
                )
            } else {
                Cause::new(
                    "it is kept until its replacement has a node, or its toleration expires",
                    "run `kontiki why` on its workload to see what the replacement lacks",
                )
            });
            Explanation::new(format!("is on the lost node {node}"), causes)
        }
        _ if only_seems_ready(facts, pod) => {
            Explanation::new(format!("is on the lost node {node}"), node::outage(facts, node))
        }
        _ if is_true(pod, "Ready") => Explanation::fine(format!("is ready on node {node}")),
        _ => {
            let mut causes = node::outage(facts, node);
            if causes.is_empty() {
                causes = container::causes(facts, pod);
            }
            if causes.is_empty() {
                causes.push(unmet_condition(pod));
            }
            Explanation::new(format!("is not ready on node {node}"), causes)
        }
    }
}

/// Returns whether a replacement was requested because the pod's node is lost, as it still is.
fn awaits_replacement(facts: &Facts, pod: &Value) -> bool {
    let cause =
        meta::annotation(pod, ReplacementCause::ANNOTATION).and_then(ReplacementCause::parse);
    cause.is_some_and(|cause| cause.reason == ReplacementReason::Unreachable)
        && !node::outage(facts, text(&pod["spec"]["nodeName"])).is_empty()
}

/// Returns whether a pod still shows Ready although its node is unreachable.
pub(super) fn only_seems_ready(facts: &Facts, pod: &Value) -> bool {
    is_true(pod, "Ready")
        && node::unreachable_names(facts).contains(&text(&pod["spec"]["nodeName"]))
}

/// The causes of those pods that are not ready. One pod stands for all in the same state.
pub(super) fn causes_of_all(facts: &Facts, pods: &[&Value]) -> Vec<Cause> {
    let mut groups: Vec<(String, &Value, usize)> = Vec::new();
    let is_fine = |pod: &Value| {
        (is_true(pod, "Ready") && !only_seems_ready(facts, pod))
            || pod["status"]["phase"] == "Succeeded"
    };
    for pod in pods.iter().copied().filter(|pod| !is_fine(pod) || meta::is_deleting(pod)) {
        let state = summary(pod);
        match groups.iter_mut().find(|(known, ..)| *known == state) {
            Some((_, _, others)) => *others += 1,
            None => groups.push((state, pod, 0)),
        }
    }
    // Pods that have ended or are ending explain least.
    groups.sort_by_key(|(_, pod, _)| meta::is_deleting(pod) || pod["status"]["phase"] == "Failed");
    let mut all: Vec<Cause> = Vec::new();
    for (_, pod, others) in groups.into_iter().take(GROUPS_MAX) {
        let step = if others == 0 { name(pod) } else { format!("{} and {others} more", name(pod)) };
        all.extend(through(&step, super::explain(facts, pod).causes));
    }
    all
}

/// Equal for pods that probably have the same causes.
fn summary(pod: &Value) -> String {
    let status = &pod["status"];
    let scheduled = condition(pod, "PodScheduled").map(|condition| text(&condition["message"]));
    let containers: Vec<String> = container::statuses(pod).map(container::summary).collect();
    let (phase, reason) = (&status["phase"], &status["reason"]);
    format!("{} {phase} {reason} {scheduled:?} {containers:?}", meta::is_deleting(pod))
}

/// Why the scheduler has not bound a pod.
pub(super) fn scheduling_causes(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let spec = &pod["spec"];
    let gates: Vec<&str> =
        items(&spec["schedulingGates"]).iter().map(|gate| text(&gate["name"])).collect();
    if !gates.is_empty() {
        return vec![Cause::new(
            format!("it has the scheduling gates {}", gates.join(", ")),
            "check the controller that is to remove them, or remove spec.schedulingGates",
        )];
    }
    let recorded =
        condition(pod, "PodScheduled").map_or("", |condition| text(&condition["message"]));
    // Keep only the first sentence. The rest is about preemption.
    let recorded = recorded.split_once(". ").map_or(recorded, |(filters, _)| filters);
    let placement = facts.placement(pod);
    let has_profile = placement.as_ref().and_then(|placement| placement.has_profile);
    if let Some(scheduler) = other_scheduler(pod, has_profile) {
        let message = format!("its scheduler {scheduler} has not bound it");
        let remedy = "check that this scheduler runs, or remove spec.schedulerName";
        return vec![Cause::new(message, remedy).with([recorded])];
    }
    if let Some(node) = pod["status"]["nominatedNodeName"].as_str() {
        let message = format!("it waits for the pods that it has preempted on node {node}");
        return vec![Cause::new(message, "wait for the end of their grace period")];
    }
    let cause = match placement {
        Some(now) if now.unschedulable > 0 => {
            unschedulable(&now.message).with(now.rejection_lines())
        }
        None if !recorded.is_empty() => unschedulable(recorded),
        placement => {
            let node = placement.and_then(|placement| placement.nodes.into_keys().next());
            let fits = node.map(|node| format!("it fits node {node}"));
            Cause::new(
                "the scheduler has not bound it yet",
                "if that lasts, check that a server runs the scheduler (--disable), and run `kontiki doctor`",
            )
            .with(fits.into_iter().chain(facts.warnings(pod)))
        }
    };
    vec![cause]
}

fn unschedulable(message: &str) -> Cause {
    // The nodes without a copy of a replicated volume are not what keeps the pod waiting.
    let is_about_copies = message.contains("a copy of a volume");
    let applies = |part: &str| message.contains(part) && !(is_about_copies && part == VOLUME);
    let matching = REMEDIES.iter().filter(|(part, _)| applies(part));
    let mut remedy = matching.map(|(_, remedy)| *remedy).collect::<Vec<_>>().join("; or ");
    if remedy.is_empty() {
        remedy.push_str("change the pod or a node so that these reasons no longer hold");
    }
    Cause::new(message.trim_end_matches('.'), remedy)
}

/// Claims that keep a pod from being scheduled. Those that wait for the pod's node do not.
fn claim_causes(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let mut causes = Vec::new();
    for claim in claim::names_of(pod) {
        match facts.get(CLAIMS, meta::namespace(pod), &claim) {
            Lookup::Found(found) => {
                causes.extend(through(&name(found), claim::obstacles(facts, found)))
            }
            Lookup::Missing => causes.push(Cause::new(
                format!("the PersistentVolumeClaim {claim} does not exist"),
                "create it in the pod's namespace, or correct the name in the pod's volumes",
            )),
            Lookup::Unknown => {}
        }
    }
    causes
}

fn failure(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let status = &pod["status"];
    let remedy = match text(&status["reason"]) {
        "" => return container::causes(facts, pod),
        "Evicted" if text(&status["message"]).contains("lost the replicated volume") => {
            "let a new pod start where the volume now is; a controller does that by itself"
                .to_owned()
        }
        "Evicted" => {
            "raise its requests or limits to what it uses, or free the node's resources".to_owned()
        }
        "DeadlineExceeded" => "raise spec.activeDeadlineSeconds".to_owned(),
        _ => {
            format!("a failed pod is not restarted; replace it: kontiki delete {}", reference(pod))
        }
    };
    vec![Cause::new(reason_and_message(status), remedy)]
}

/// Explains why a pod is not ready although its containers are.
fn unmet_condition(pod: &Value) -> Cause {
    let gates =
        items(&pod["spec"]["readinessGates"]).iter().map(|gate| text(&gate["conditionType"]));
    let unmet: Vec<&str> = gates.filter(|gate| !is_true(pod, gate)).collect();
    if !unmet.is_empty() {
        let message = format!("its readiness gates {} are not True", unmet.join(", "));
        return Cause::new(message, "check the controller that sets these conditions");
    }
    let node = text(&pod["spec"]["nodeName"]);
    Cause::new("its node does not report it as ready", format!("kontiki why node/{node}"))
        .with(condition(pod, "Ready").map(reason_and_message))
}
