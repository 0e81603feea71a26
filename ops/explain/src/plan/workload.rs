//! The pods that a new or changed object would have, as its controller would make them.

use kontiki_api::{int_or_string, int_or_string::Rounding, meta};
use kontiki_command::object::{items, selector_text, text};
use kontiki_json::{Value, json};

use crate::placement::{Replicas, Rollout, Workload};

/// Taints `node.kubernetes.io/NAME` that pods of all DaemonSets tolerate.
const DAEMON_TOLERATIONS: [(&str, &str); 6] = [
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
];

/// `None` if the object has no pods, or if the change does not affect them.
pub(super) fn from_object(live: Option<&Value>, object: &Value) -> Option<Workload> {
    let kind = text(&object["kind"]);
    let group = text(&object["apiVersion"]).rsplit_once('/').map_or("", |(group, _)| group);
    let (template, replicas, rollout) = wanted(group, kind, object)?;
    let mut selector = None;
    let mut replaces = false;
    if let Some(live) = live {
        let (old_template, old_replicas, old_rollout) = wanted(group, kind, live)?;
        // A rollout that was paused may have pods to replace.
        replaces = template != old_template || (rollout.is_some() && old_rollout.is_none());
        replaces &= rollout.is_some() || kind == "CronJob";
        if kind == "Pod" || (!replaces && replicas == old_replicas) {
            return None;
        }
        selector = selector_text(&object["spec"]["selector"]);
    }
    let mut workload = Workload {
        kind: kind.to_owned(),
        name: meta::name(object).to_owned(),
        pod: pod(object, template),
        replicas,
        selector,
        rollout: rollout.filter(|_| replaces),
        claims: Vec::new(),
    };
    add_claims(&mut workload, object);
    (live.is_some() || replicas != Replicas::Count(0)).then_some(workload)
}

/// An object's template, its replicas, and how its controller replaces pods.
fn wanted<'a>(
    group: &str,
    kind: &str,
    object: &'a Value,
) -> Option<(&'a Value, Replicas, Option<Rollout>)> {
    let spec = &object["spec"];
    let number = |value: &Value, default| value.as_u64().map_or(default, |number| number as usize);
    let count = number(&spec["replicas"], 1);
    let strategy = &spec["updateStrategy"];
    let rolling =
        |max_unavailable| (strategy["type"] != "OnDelete").then_some(Rollout { max_unavailable });
    let parallel = |job: &Value| {
        let pods = number(&job["parallelism"], 1).min(number(&job["completions"], usize::MAX));
        Replicas::Count(if spec["suspend"] == true { 0 } else { pods })
    };
    let (template, job) = (&spec["template"], &spec["jobTemplate"]["spec"]);
    let wanted = match (group, kind) {
        ("", "Pod") => (object, Replicas::Count(1), None),
        ("", "ReplicationController") | ("apps", "ReplicaSet") => {
            (template, Replicas::Count(count), None)
        }
        ("apps", "Deployment") => {
            (template, Replicas::Count(count), deployment_rollout(spec, count))
        }
        ("apps", "StatefulSet") => {
            let start = number(&spec["ordinals"]["start"], 0);
            let partition = number(&strategy["rollingUpdate"]["partition"], 0);
            (template, Replicas::Ordinals { start, count, partition }, rolling(1))
        }
        ("apps", "DaemonSet") => {
            let surges =
                scaled(&strategy["rollingUpdate"]["maxSurge"], 100, Rounding::Up) > Some(0);
            (template, Replicas::PerNode, rolling(usize::from(!surges)))
        }
        ("batch", "Job") => (template, parallel(spec), None),
        ("batch", "CronJob") => (&job["template"], parallel(job), None),
        _ => return None,
    };
    Some(wanted).filter(|(template, ..)| template["spec"].is_object())
}

fn deployment_rollout(spec: &Value, replicas: usize) -> Option<Rollout> {
    let strategy = &spec["strategy"];
    let limit = |name: &str, rounding| {
        let given = scaled(&strategy["rollingUpdate"][name], replicas, rounding);
        given.or_else(|| scaled(&"25%".into(), replicas, rounding)).unwrap_or_default()
    };
    let max_unavailable =
        match (limit("maxSurge", Rounding::Up), limit("maxUnavailable", Rounding::Down)) {
            _ if strategy["type"] == "Recreate" => replicas,
            (0, 0) => 1,
            (_, unavailable) => unavailable,
        };
    (spec["paused"] != true).then_some(Rollout { max_unavailable })
}

fn scaled(value: &Value, total: usize, rounding: Rounding) -> Option<usize> {
    let value = int_or_string::from_value(value)?;
    usize::try_from(int_or_string::scaled(&value, i64::try_from(total).ok()?, rounding).ok()?).ok()
}

fn pod(object: &Value, template: &Value) -> Value {
    let mut pod = json!({
        "apiVersion": "v1", "kind": "Pod", "spec": template["spec"],
        "metadata": {
            "namespace": meta::namespace(object),
            "generateName": format!("{}-", meta::name(object)),
            "labels": meta::labels(template).cloned().unwrap_or_default(),
            "annotations": template["metadata"]["annotations"],
        },
    });
    // Constraints select pods of one revision by these labels.
    match text(&object["kind"]) {
        "Deployment" => meta::set_label(&mut pod, "pod-template-hash", "new"),
        "StatefulSet" | "DaemonSet" => meta::set_label(&mut pod, "controller-revision-hash", "new"),
        _ => {}
    }
    if object["kind"] == "DaemonSet" {
        let spec = &mut pod["spec"];
        let network =
            (spec["hostNetwork"] == true).then_some(("network-unavailable", "NoSchedule"));
        let added = DAEMON_TOLERATIONS.into_iter().chain(network).map(|(name, effect)| {
            json!({"key": format!("node.kubernetes.io/{name}"), "operator": "Exists", "effect": effect})
        });
        spec["tolerations"] = items(&spec["tolerations"]).iter().cloned().chain(added).collect();
    }
    pod
}

/// Adds the claims of a StatefulSet's templates and of ephemeral volumes.
fn add_claims(workload: &mut Workload, object: &Value) {
    let namespace = meta::namespace(object);
    let claim = |name: &str, template: &Value| {
        let annotations = &template["metadata"]["annotations"];
        let claim = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": template["spec"],
            "metadata": {"namespace": namespace, "generateName": "claim-", "annotations": annotations},
        });
        (name.to_owned(), claim)
    };
    let mut volumes = items(&workload.pod["spec"]["volumes"]).to_vec();
    for template in items(&object["spec"]["volumeClaimTemplates"]) {
        let name = meta::name(template);
        volumes.retain(|volume| volume["name"] != name);
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        workload.claims.push(claim(name, template));
    }
    for volume in volumes.iter().filter(|volume| volume["ephemeral"].is_object()) {
        let template = &volume["ephemeral"]["volumeClaimTemplate"];
        workload.claims.push(claim(text(&volume["name"]), template));
    }
    workload.pod["spec"]["volumes"] = volumes.into();
}

/// Gives containers their limits as requests where they have none, as the server does for a pod.
pub(super) fn default_requests(pod: &mut Value) {
    for list in ["initContainers", "containers"] {
        let containers = pod["spec"].get_mut(list).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let resources = &container["resources"];
            let Some(mut requests) = resources["limits"].as_object().cloned() else { continue };
            requests.extend(resources["requests"].as_object().cloned().unwrap_or_default());
            container["resources"]["requests"] = requests.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml;

    fn object(kind: &str, image: &str, spec: &str) -> Value {
        let group = if kind == "Job" { "batch" } else { "apps" };
        yaml(&format!(
            "{{apiVersion: {group}/v1, kind: {kind}, metadata: {{name: web}}, spec: {{\
             selector: {{matchLabels: {{app: web}}}}, \
             template: {{spec: {{containers: [{{image: {image}}}]}}}}, {spec}}}}}"
        ))
    }

    #[test]
    fn changes_decide_which_pods_are_made_and_replaced() {
        let none = "strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 10%}}";
        let surge = "updateStrategy: {rollingUpdate: {maxSurge: 1}}";
        // The live object has the image `old`, and the first of the two specs.
        for (kind, image, specs, expected) in [
            ("Deployment", "old", ["", "minReadySeconds: 5"], "-"),
            ("Deployment", "old", ["", "replicas: 3"], "Count(3) None"),
            ("Deployment", "new", ["", "replicas: 3"], "Count(3) Some(0)"),
            ("Deployment", "new", ["", "replicas: 8"], "Count(8) Some(2)"),
            ("Deployment", "new", ["", none], "Count(1) Some(1)"),
            (
                "Deployment",
                "new",
                ["", "replicas: 3, strategy: {type: Recreate}"],
                "Count(3) Some(3)",
            ),
            ("Deployment", "new", ["", "paused: true"], "-"),
            ("ReplicaSet", "new", ["", ""], "-"),
            ("StatefulSet", "new", ["", "updateStrategy: {type: OnDelete}"], "-"),
            ("DaemonSet", "new", ["", ""], "PerNode Some(1)"),
            ("DaemonSet", "new", ["", surge], "PerNode Some(0)"),
            ("Job", "old", ["suspend: true", "parallelism: 5, completions: 2"], "Count(2) None"),
            ("ControllerRevision", "new", ["", ""], "-"),
        ] {
            let found =
                from_object(Some(&object(kind, "old", specs[0])), &object(kind, image, specs[1]));
            let found = found.map_or("-".to_owned(), |workload| {
                assert_eq!(workload.selector.as_deref(), Some("app=web"));
                let unavailable = workload.rollout.map(|rollout| rollout.max_unavailable);
                format!("{:?} {unavailable:?}", workload.replicas)
            });
            assert_eq!(found, expected, "{kind} {specs:?}");
        }
    }

    #[test]
    fn limits_are_the_default_of_requests() {
        let pod = |requests: &str| {
            let resources =
                format!("{{limits: {{cpu: 2, memory: 1Gi}}, requests: {{{requests}}}}}");
            yaml(&format!("{{spec: {{containers: [{{resources: {resources}}}, {{}}]}}}}"))
        };
        let mut defaulted = pod("cpu: 1");
        default_requests(&mut defaulted);
        assert_eq!(defaulted, pod("cpu: 1, memory: 1Gi"));
    }
}
