//! Pods and their containers.

use kontiki_api::meta;
use kontiki_json::Value;

use crate::{
    family::{
        CREATED, DELETED, Kind, OWNER, add_resources, add_status_of, at, condition, custom, each,
        field, flag, info, items, number, one_of, text,
    },
    samples::Samples,
};

/// Where a pod has the specs and the statuses of its containers, or of its init containers.
type Lists = (&'static str, &'static str);

const MAIN: Lists = ("spec.containers", "status.containerStatuses");
const INIT: Lists = ("spec.initContainers", "status.initContainerStatuses");

const PHASES: &[&str] = &["Pending", "Succeeded", "Failed", "Unknown", "Running"];
const REASONS: [&str; 8] = [
    "Evicted",
    "NodeAffinity",
    "NodeLost",
    "PreemptionByScheduler",
    "SchedulingGated",
    "Shutdown",
    "TerminationByKubelet",
    "UnexpectedAdmissionError",
];

/// A family with a sample of each container: its name, a function with its last argument, its help.
macro_rules! containers {
    ($suffix:literal, $add:ident($lists:ident, $argument:literal), $help:literal) => {
        custom($suffix, $help, |pod, samples| $add(pod, $lists, $argument, samples))
    };
}

#[rustfmt::skip]
pub(super) static POD: Kind = Kind::new(("", "pods"), "pod", &[
    CREATED,
    DELETED,
    OWNER,
    custom("_info", "1, with the pod's node, addresses and controller.", pod_info),
    custom("_ips", "1 for each address of the pod.", addresses),
    field("_start_time", "status.startTime"),
    custom("_completion_time", "When the last container ended.", completion_time),
    info("_restart_policy", &[("type", "spec.restartPolicy")]),
    info("_scheduler", &[("name", "spec.schedulerName")]),
    info("_service_account", &[("service_account", "spec.serviceAccountName")]),
    field("_overhead_cpu_cores", "spec.overhead.cpu"),
    field("_overhead_memory_bytes", "spec.overhead.memory"),
    each("_tolerations", "spec.tolerations", &[
        ("key", "key"), ("operator", "operator"), ("value", "value"), ("effect", "effect"),
        ("toleration_seconds", "tolerationSeconds"),
    ]),
    custom("_spec_volumes_persistentvolumeclaims_info", "1 for each claim.",
        |pod, samples| claims(pod, |_| true, samples)),
    custom("_spec_volumes_persistentvolumeclaims_readonly", "Whether a claim is read-only.",
        |pod, samples| claims(pod, |source| source["readOnly"] == true, samples)),
    one_of("_status_phase", ("phase", "status.phase"), PHASES),
    one_of("_status_qos_class", ("qos_class", "status.qosClass"),
        &["BestEffort", "Burstable", "Guaranteed"]),
    custom("_status_reason", "1 for each reason in the pod's status.", reasons),
    custom("_status_ready", "1 for the status of the condition Ready.",
        |pod, samples| add_status_of(pod, "Ready", samples)),
    custom("_status_scheduled", "1 for the status of the condition PodScheduled.",
        |pod, samples| add_status_of(pod, "PodScheduled", samples)),
    custom("_status_unschedulable", "1 while no node is found for the pod.", unschedulable),
    custom("_status_scheduled_time", "When the pod was scheduled.",
        |pod, samples| true_since(pod, "PodScheduled", samples)),
    custom("_status_initialized_time", "When the init containers had ended.",
        |pod, samples| true_since(pod, "Initialized", samples)),
    custom("_status_container_ready_time", "When all containers became ready.",
        |pod, samples| true_since(pod, "ContainersReady", samples)),
    custom("_status_ready_time", "When the pod became ready.",
        |pod, samples| true_since(pod, "Ready", samples)),

    containers!("_container_info", images(MAIN, false), "1, with the image and the id."),
    containers!("_container_resource_limits", resources(MAIN, "limits"), "Limits."),
    containers!("_container_resource_requests", resources(MAIN, "requests"), "Requests."),
    custom("_container_state_started", "When the container started.", started),
    containers!("_container_status_ready", value(MAIN, "ready"), "Whether it is ready."),
    containers!("_container_status_restarts_total", value(MAIN, "restartCount"), "Restarts."),
    containers!("_container_status_running", has(MAIN, "state.running"), "Whether it runs."),
    containers!("_container_status_waiting", has(MAIN, "state.waiting"), "Whether it waits."),
    containers!("_container_status_terminated", has(MAIN, "state.terminated"), "Whether it ended."),
    containers!("_container_status_waiting_reason", reason(MAIN, "state.waiting"), "Why it waits."),
    containers!("_container_status_terminated_reason", reason(MAIN, "state.terminated"),
        "Why it ended."),
    containers!("_container_status_last_terminated_reason", reason(MAIN, "lastState.terminated"),
        "Why it ended before."),
    containers!("_container_status_last_terminated_exitcode",
        value(MAIN, "lastState.terminated.exitCode"), "Its exit code when it ended before."),
    containers!("_container_status_last_terminated_timestamp",
        value(MAIN, "lastState.terminated.finishedAt"), "When it ended before."),

    containers!("_init_container_info", images(INIT, true), "1, with the image and the id."),
    containers!("_init_container_resource_limits", resources(INIT, "limits"), "Limits."),
    containers!("_init_container_resource_requests", resources(INIT, "requests"), "Requests."),
    containers!("_init_container_status_ready", value(INIT, "ready"), "Whether it is ready."),
    containers!("_init_container_status_restarts_total", value(INIT, "restartCount"), "Restarts."),
    containers!("_init_container_status_running", has(INIT, "state.running"), "Whether it runs."),
    containers!("_init_container_status_waiting", has(INIT, "state.waiting"), "Whether it waits."),
    containers!("_init_container_status_terminated", has(INIT, "state.terminated"),
        "Whether it ended."),
    containers!("_init_container_status_waiting_reason", reason(INIT, "state.waiting"),
        "Why it waits."),
    containers!("_init_container_status_terminated_reason", reason(INIT, "state.terminated"),
        "Why it ended."),
    containers!("_init_container_status_last_terminated_reason",
        reason(INIT, "lastState.terminated"), "Why it ended before."),
])
.named_by(&[("pod", "metadata.name"), ("uid", "metadata.uid")]);

fn pod_info(pod: &Value, samples: &mut Samples) {
    let controller = meta::controller_of(pod).unwrap_or(&Value::Null);
    let labels = [
        ("host_ip", text(pod, "status.hostIP")),
        ("pod_ip", text(pod, "status.podIP")),
        ("node", text(pod, "spec.nodeName")),
        ("created_by_kind", text(controller, "kind")),
        ("created_by_name", text(controller, "name")),
        ("priority_class", text(pod, "spec.priorityClassName")),
        ("host_network", flag(pod, "spec.hostNetwork")),
    ];
    samples.add(&labels, 1);
}

fn addresses(pod: &Value, samples: &mut Samples) {
    for ip in items(pod, "status.podIPs").iter().map(|entry| text(entry, "ip")) {
        samples.add(&[("ip", ip), ("ip_family", if ip.contains(':') { "6" } else { "4" })], 1);
    }
}

fn completion_time(pod: &Value, samples: &mut Samples) {
    let statuses = items(pod, MAIN.1).iter();
    let ends = statuses.filter_map(|status| number(status, "state.terminated.finishedAt"));
    samples.add_some(&[], ends.reduce(f64::max));
}

fn claims(pod: &Value, value: fn(&Value) -> bool, samples: &mut Samples) {
    for volume in items(pod, "spec.volumes") {
        let (name, source) = (text(volume, "name"), &volume["persistentVolumeClaim"]);
        let (claim, ephemeral) = match source["claimName"].as_str() {
            Some(claim) => (claim.to_owned(), "false"),
            None if volume["ephemeral"].is_null() => continue,
            None => (format!("{}-{name}", meta::name(pod)), "true"),
        };
        let labels =
            [("volume", name), ("persistentvolumeclaim", &claim), ("ephemeral", ephemeral)];
        samples.add(&labels, value(source));
    }
}

fn reasons(pod: &Value, samples: &mut Samples) {
    let own = text(pod, "status.reason");
    let mut given = vec![own];
    given.extend(items(pod, "status.conditions").iter().map(|one| text(one, "reason")));
    given.extend(items(pod, MAIN.1).iter().map(|one| text(one, "state.terminated.reason")));
    let other = (!own.is_empty() && !REASONS.contains(&own)).then_some("Other");
    for reason in REASONS.into_iter().filter(|reason| given.contains(reason)).chain(other) {
        samples.add(&[("reason", reason)], 1);
    }
}

fn unschedulable(pod: &Value, samples: &mut Samples) {
    if condition(pod, "PodScheduled").is_some_and(|scheduled| scheduled["status"] == "False") {
        samples.add(&[], 1);
    }
}

fn true_since(pod: &Value, kind: &str, samples: &mut Samples) {
    let holds = condition(pod, kind).filter(|condition| condition["status"] == "True");
    samples.add_some(&[], holds.and_then(|condition| number(condition, "lastTransitionTime")));
}

fn images(pod: &Value, (specs, statuses): Lists, with_policy: bool, samples: &mut Samples) {
    for status in items(pod, statuses) {
        let spec = items(pod, specs).iter().find(|spec| spec["name"] == status["name"]);
        let Some(spec) = spec else { continue };
        let labels = [
            ("container", text(status, "name")),
            ("image_spec", text(spec, "image")),
            ("image", text(status, "image")),
            ("image_id", text(status, "imageID")),
            ("container_id", text(status, "containerID")),
            ("restart_policy", if with_policy { text(spec, "restartPolicy") } else { "" }),
        ];
        samples.add(&labels, 1);
    }
}

fn resources(pod: &Value, (specs, _): Lists, field: &str, samples: &mut Samples) {
    for spec in items(pod, specs) {
        let labels = [("container", text(spec, "name")), ("node", text(pod, "spec.nodeName"))];
        add_resources(&labels, &spec["resources"][field], samples);
    }
}

fn started(pod: &Value, samples: &mut Samples) {
    value(pod, MAIN, "state.running.startedAt", samples);
    value(pod, MAIN, "state.terminated.startedAt", samples);
}

fn value(pod: &Value, (_, statuses): Lists, path: &str, samples: &mut Samples) {
    for status in items(pod, statuses) {
        samples.add_some(&[("container", text(status, "name"))], number(status, path));
    }
}

fn has(pod: &Value, (_, statuses): Lists, path: &str, samples: &mut Samples) {
    for status in items(pod, statuses) {
        samples.add(&[("container", text(status, "name"))], !at(status, path).is_null());
    }
}

fn reason(pod: &Value, (_, statuses): Lists, path: &str, samples: &mut Samples) {
    for status in items(pod, statuses).iter().filter(|status| !at(status, path).is_null()) {
        let reason = text(at(status, path), "reason");
        samples.add(&[("container", text(status, "name")), ("reason", reason)], 1);
    }
}
