//! Why a PersistentVolumeClaim is not bound.

use kontiki_api::{local_volumes::SELECTED_NODE, meta};
use kontiki_command::object::{items, text};
use kontiki_json::Value;

use super::{
    copies,
    facts::{CLAIMS, CLASSES, Facts, Lookup, PODS, VOLUMES},
    node,
    report::{Cause, Explanation, name, reason_and_message, through},
};

/// `scheduling` explains why a pod has no node.
pub(super) fn explain(
    facts: &Facts,
    claim: &Value,
    scheduling: fn(&Facts, &Value) -> Vec<Cause>,
) -> Explanation {
    if claim["status"]["phase"] == "Bound" {
        let name = text(&claim["spec"]["volumeName"]);
        // A claim that was converted or restored does not show that it is replicated.
        if let Some(volume) = facts.volume_of(claim)
            && let Some(explanation) = copies::explain(facts, volume)
        {
            return explanation;
        }
        return Explanation::fine(format!("is bound to the volume {name}"));
    }
    let mut causes = obstacles(facts, claim);
    if causes.is_empty() {
        causes = match users(facts, claim).as_deref() {
            Some([]) => vec![Cause::new(
                "its StorageClass binds a claim when a pod uses it, and no pod does",
                "create a pod that uses it",
            )],
            Some([pod, ..]) if pod["spec"]["nodeName"].is_string() => through(
                &name(pod),
                vec![Cause::new(
                    "its pod was created with spec.nodeName, so the scheduler selects no node for the claim",
                    "give the pod a nodeSelector in place of spec.nodeName",
                )],
            ),
            Some([pod, ..]) => through(&name(pod), scheduling(facts, pod)),
            None => Vec::new(),
        };
    }
    Explanation::new("is not bound", causes)
}

/// Explains why the bound claims of a pod on a node cannot be mounted, if their volumes show it.
pub(super) fn unmountable(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let causes = |claim: String| {
        let Lookup::Found(claim) = facts.get(CLAIMS, meta::namespace(pod), &claim) else {
            return None;
        };
        Some(through(&name(claim), vec![copies::obstacle(facts.volume_of(claim)?)?]))
    };
    names_of(pod).into_iter().filter_map(causes).flatten().collect()
}

/// The names of the claims that a pod uses.
pub(super) fn names_of(pod: &Value) -> Vec<String> {
    let claim = |volume: &Value| match volume["persistentVolumeClaim"]["claimName"].as_str() {
        Some(name) => Some(name.to_owned()),
        None => volume
            .get("ephemeral")
            .map(|_| format!("{}-{}", meta::name(pod), text(&volume["name"]))),
    };
    items(&pod["spec"]["volumes"]).iter().filter_map(claim).collect()
}

/// The pods that use a claim.
pub(super) fn users<'a>(facts: &'a Facts, claim: &Value) -> Option<Vec<&'a Value>> {
    let uses = |pod: &&Value| names_of(pod).iter().any(|name| name == meta::name(claim));
    Some(facts.list(PODS, meta::namespace(claim), "")?.iter().filter(uses).collect())
}

/// Why a claim gets no volume; nothing if it has one, or waits for a pod to be scheduled.
pub(super) fn obstacles(facts: &Facts, claim: &Value) -> Vec<Cause> {
    let volume = text(&claim["spec"]["volumeName"]);
    let class = text(&claim["spec"]["storageClassName"]);
    let cause = match text(&claim["status"]["phase"]) {
        "Bound" => return Vec::new(),
        "Lost" => Cause::new(
            format!("its volume {volume} is gone, or is bound to another claim"),
            "create the PersistentVolume again if its data still exists; otherwise replace the claim",
        ),
        _ if !volume.is_empty() => wanted_volume(facts, claim, volume),
        _ if class.is_empty() => Cause::new(
            "it has no StorageClass, and no free PersistentVolume matches it",
            "create it again with a storageClassName, or create a volume of its size and access modes",
        ),
        _ => return provisioning(facts, claim, class),
    };
    vec![cause]
}

fn wanted_volume(facts: &Facts, claim: &Value, name: &str) -> Cause {
    match facts.get(VOLUMES, "", name) {
        Lookup::Missing => Cause::new(
            format!("the PersistentVolume {name} that it names does not exist"),
            "create that volume, or create the claim again without spec.volumeName",
        ),
        Lookup::Found(volume) if volume["status"]["phase"] == "Released" => Cause::new(
            format!("the PersistentVolume {name} is still reserved for a deleted claim"),
            "if its data may be used again, remove spec.claimRef from the volume",
        ),
        _ => Cause::new(
            format!("it cannot be bound to the PersistentVolume {name} that it names"),
            "use a free volume with its class, size and access modes",
        )
        .with(facts.warnings(claim)),
    }
}

fn provisioning(facts: &Facts, claim: &Value, class: &str) -> Vec<Cause> {
    let selected = meta::annotation(claim, SELECTED_NODE);
    let events = facts.events(claim);
    let latest = events.first().copied().unwrap_or(&Value::Null);
    let provisioner = match facts.get(CLASSES, "", class) {
        Lookup::Missing => {
            let classes = facts.list(CLASSES, "", "").unwrap_or_default();
            let names: Vec<&str> = classes.iter().map(meta::name).collect();
            let cause = Cause::new(
                format!("the StorageClass {class} does not exist"),
                "create it, or create the claim again with another class",
            );
            let known = (!names.is_empty()).then(|| format!("there are: {}", names.join(", ")));
            return vec![cause.with(known)];
        }
        Lookup::Found(class) => {
            let waits = class["volumeBindingMode"] == "WaitForFirstConsumer" && selected.is_none();
            if waits && latest["type"] != "Warning" {
                return Vec::new();
            }
            format!("the provisioner {}", text(&class["provisioner"]))
        }
        Lookup::Unknown if text(&latest["reason"]).starts_with("WaitFor") => return Vec::new(),
        Lookup::Unknown => format!("the provisioner of the StorageClass {class}"),
    };
    let outage = selected.map(|node| node::outage(facts, node)).unwrap_or_default();
    if !outage.is_empty() {
        return outage;
    }
    let warning = events.iter().copied().find(|event| event["type"] == "Warning");
    let cause = Cause::new(
        format!("{provisioner} has not made a volume for it"),
        "check that the provisioner runs and supports the claim, and read its log",
    );
    vec![cause.with([reason_and_message(warning.unwrap_or(latest))])]
}
