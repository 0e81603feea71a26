//! Pods. The STATUS column summarizes phase, reason and container states, as `printPod` upstream.

use jiff::Timestamp;
use kontiki_api::meta;
use kontiki_json::Value;

use super::{Printer, age, age_of, column, wide};

pub(super) const PRINTER: Printer = Printer {
    columns: &[
        column("Name"),
        column("Ready"),
        column("Status"),
        column("Restarts"),
        column("Age"),
        wide("IP"),
        wide("Node"),
        wide("Nominated Node"),
        wide("Readiness Gates"),
    ],
    cells,
};

fn cells(pod: &Value, now: Timestamp) -> Vec<Value> {
    let seen = summarize(pod);
    let or_none = |text: Option<&str>| -> Value {
        text.filter(|text| !text.is_empty()).unwrap_or("<none>").into()
    };
    vec![
        meta::name(pod).into(),
        format!("{}/{}", seen.ready, seen.total).into(),
        seen.status.into(),
        restarts(seen.restarts, seen.last_restart, now).into(),
        age_of(pod, now),
        or_none(pod["status"]["podIPs"][0]["ip"].as_str().or(pod["status"]["podIP"].as_str())),
        or_none(pod["spec"]["nodeName"].as_str()),
        or_none(pod["status"]["nominatedNodeName"].as_str()),
        readiness_gates(pod),
    ]
}

/// The values of the columns.
struct PodSummary<'a> {
    ready: usize,
    total: usize,
    status: String,
    restarts: i64,
    last_restart: Option<&'a str>,
}

fn list<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value[key].as_array().map_or(&[], Vec::as_slice)
}

fn summarize(pod: &Value) -> PodSummary<'_> {
    let (spec, status) = (&pod["spec"], &pod["status"]);
    let phase = status["phase"].as_str().unwrap_or_default();
    let reason = status["reason"].as_str().filter(|reason| !reason.is_empty());
    let mut seen = PodSummary {
        ready: 0,
        total: list(spec, "containers").len(),
        status: reason.unwrap_or(phase).to_owned(),
        restarts: 0,
        last_restart: None,
    };
    let gated = list(status, "conditions").iter().any(|condition| {
        condition["type"] == "PodScheduled" && condition["reason"] == "SchedulingGated"
    });
    if gated {
        "SchedulingGated".clone_into(&mut seen.status);
    }
    let initializing = summarize_init_containers(pod, &mut seen);
    if !initializing || is_initialized(status) {
        summarize_containers(status, &mut seen);
    }
    if meta::is_deleting(pod) {
        if status["reason"] == "NodeLost" {
            "Unknown".clone_into(&mut seen.status);
        } else if !matches!(phase, "Succeeded" | "Failed") {
            "Terminating".clone_into(&mut seen.status);
        }
    }
    seen
}

fn is_initialized(status: &Value) -> bool {
    list(status, "conditions")
        .iter()
        .any(|condition| condition["type"] == "Initialized" && condition["status"] == "True")
}

/// When a container was last terminated.
fn last_finished(container: &Value) -> Option<&str> {
    container["lastState"]["terminated"]["finishedAt"].as_str()
}

/// Summarizes the init containers. Returns whether the pod is still initializing.
fn summarize_init_containers<'a>(pod: &'a Value, seen: &mut PodSummary<'a>) -> bool {
    let containers = list(&pod["spec"], "initContainers");
    let sidecar = |name: &Value| {
        containers.iter().any(|item| item["name"] == *name && item["restartPolicy"] == "Always")
    };
    seen.total += containers.iter().filter(|item| item["restartPolicy"] == "Always").count();
    let mut sidecar_restarts = (0, None);
    let mut waiting = None;
    for (index, container) in list(&pod["status"], "initContainerStatuses").iter().enumerate() {
        let count = container["restartCount"].as_i64().unwrap_or_default();
        seen.restarts += count;
        seen.last_restart = seen.last_restart.max(last_finished(container));
        let keeps_running = sidecar(&container["name"]);
        if keeps_running {
            sidecar_restarts.0 += count;
            sidecar_restarts.1 = sidecar_restarts.1.max(last_finished(container));
        }
        let terminated = &container["state"]["terminated"];
        if terminated.is_object() && terminated["exitCode"].as_i64().unwrap_or_default() == 0 {
            continue;
        }
        if keeps_running && container["started"] == true {
            if container["ready"] == true {
                seen.ready += 1;
            }
            continue;
        }
        if waiting.is_none() {
            waiting = Some(init_container_status(container, index, containers.len()));
            break;
        }
    }
    match waiting {
        Some(status) => {
            seen.status = status;
            true
        }
        None => {
            // After initialization only the restarts of sidecars count.
            (seen.restarts, seen.last_restart) = sidecar_restarts;
            false
        }
    }
}

fn init_container_status(container: &Value, index: usize, total: usize) -> String {
    let (terminated, waiting) = (&container["state"]["terminated"], &container["state"]["waiting"]);
    let reason = |state: &Value| state["reason"].as_str().unwrap_or_default().to_owned();
    if terminated.is_object() {
        return match reason(terminated) {
            reason if reason.is_empty() => format!("Init:{}", exit_reason(terminated)),
            reason => format!("Init:{reason}"),
        };
    }
    match reason(waiting) {
        reason if !reason.is_empty() && reason != "PodInitializing" => format!("Init:{reason}"),
        _ => format!("Init:{index}/{total}"),
    }
}

fn exit_reason(terminated: &Value) -> String {
    match terminated["signal"].as_i64().filter(|signal| *signal != 0) {
        Some(signal) => format!("Signal:{signal}"),
        None => format!("ExitCode:{}", terminated["exitCode"].as_i64().unwrap_or_default()),
    }
}

/// Summarizes the regular containers.
fn summarize_containers<'a>(status: &'a Value, seen: &mut PodSummary<'a>) {
    let mut runs = false;
    for container in list(status, "containerStatuses").iter().rev() {
        seen.restarts += container["restartCount"].as_i64().unwrap_or_default();
        seen.last_restart = seen.last_restart.max(last_finished(container));
        let state = &container["state"];
        let reason = |state: &Value| {
            state["reason"].as_str().filter(|reason| !reason.is_empty()).map(str::to_owned)
        };
        if let Some(reason) = reason(&state["waiting"]) {
            seen.status = reason;
        } else if state["terminated"].is_object() {
            seen.status =
                reason(&state["terminated"]).unwrap_or_else(|| exit_reason(&state["terminated"]));
        } else if state["running"].is_object() && container["ready"] == true {
            runs = true;
            seen.ready += 1;
        }
    }
    // A pod with running containers is not completed.
    if seen.status == "Completed" && runs {
        let ready = list(status, "conditions")
            .iter()
            .any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        seen.status = if ready { "Running" } else { "NotReady" }.to_owned();
    }
}

fn restarts(count: i64, last: Option<&str>, now: Timestamp) -> String {
    match last {
        Some(last) if count > 0 => format!("{count} ({} ago)", age(last, now)),
        _ => count.to_string(),
    }
}

fn readiness_gates(pod: &Value) -> Value {
    let gates = list(&pod["spec"], "readinessGates");
    if gates.is_empty() {
        return "<none>".into();
    }
    let conditions = list(&pod["status"], "conditions");
    let open = gates.iter().filter(|gate| {
        conditions.iter().any(|condition| {
            condition["type"] == gate["conditionType"] && condition["status"] == "True"
        })
    });
    format!("{}/{}", open.count(), gates.len()).into()
}
