//! Why the containers of a pod on a node are not ready.

use kontiki_command::{
    object::{items, text},
    render::count,
};
use kontiki_json::Value;

use super::{
    claim,
    facts::Facts,
    report::{Cause, reason_and_message, reference},
};

/// Reasons of events that keep all containers from starting, and their remedies.
const POD_EVENTS: [(&str, &str); 6] = [
    ("FailedMount", "create what the volume refers to, or check its driver on the node"),
    ("FailedMapVolume", "check the volume's driver on the node"),
    (
        "FailedAttachVolume",
        "check the volume's driver, and whether another node still has the volume",
    ),
    ("FailedPrepareDynamicResources", "check the DRA driver on the node"),
    (
        "NetworkNotReady",
        "with --pod-network none, install a network plugin; else read the node's log",
    ),
    ("FailedCreatePodSandBox", "run `kontiki doctor` on the node, and read its log"),
];

/// The statuses of init containers, then those of the others.
pub(super) fn statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    let status = &pod["status"];
    items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]))
}

/// Returns a key that groups containers which probably have the same cause, regardless of their
/// phase in the retry cycle.
pub(super) fn summary(status: &Value) -> String {
    let reason = text(&status["state"]["waiting"]["reason"]);
    let state = match reason {
        _ if status["ready"] == true => "ready",
        "ErrImagePull" | "ImagePullBackOff" => "image",
        "" | "CrashLoopBackOff" if last_end(status).is_some() => "ended",
        _ => reason,
    };
    format!("{} {} {state}", status["name"], status["image"])
}

fn last_end(status: &Value) -> Option<&Value> {
    status["state"].get("terminated").or(status["lastState"].get("terminated"))
}

pub(super) fn causes(facts: &Facts, pod: &Value) -> Vec<Cause> {
    let unready: Vec<&Value> = statuses(pod).filter(|status| status["ready"] != true).collect();
    let containers = unready.iter().map(|status| Container { facts, pod, status });
    let causes: Vec<Cause> = containers.filter_map(|container| container.cause()).collect();
    let is_waiting = |status: &&Value| status["state"]["waiting"].is_object();
    if !causes.is_empty() || !(unready.iter().any(is_waiting) || statuses(pod).next().is_none()) {
        return causes;
    }
    let unmountable = claim::unmountable(facts, pod);
    if !unmountable.is_empty() {
        return unmountable;
    }
    let events = facts.events(pod);
    let blocking = events.iter().find_map(|event| {
        let (_, remedy) = POD_EVENTS.iter().find(|(reason, _)| event["reason"] == *reason)?;
        Some(Cause::new(reason_and_message(event), *remedy))
    });
    let node = text(&pod["spec"]["nodeName"]);
    let starting = || {
        Cause::new(
            "the kubelet has not started its containers yet",
            format!("wait; if that lasts, run `kontiki doctor` on node {node}, and read its log"),
        )
        .with(events.first().map(|event| format!("last event: {}", reason_and_message(event))))
    };
    vec![blocking.unwrap_or_else(starting)]
}

struct Container<'a> {
    facts: &'a Facts,
    pod: &'a Value,
    status: &'a Value,
}

impl Container<'_> {
    fn name(&self) -> &str {
        text(&self.status["name"])
    }

    /// Its spec, and whether it is an init container.
    fn spec(&self) -> (&Value, bool) {
        let find = |list: &str| {
            items(&self.pod["spec"][list]).iter().find(|one| one["name"] == self.name())
        };
        match find("initContainers") {
            Some(spec) => (spec, true),
            None => (find("containers").unwrap_or(&Value::Null), false),
        }
    }

    fn logs(&self, flags: &str) -> String {
        format!("kontiki logs {} -c {}{flags}", reference(self.pod), self.name())
    }

    /// The message of its latest event that begins with one of these texts.
    fn event(&self, beginnings: &[&str]) -> Option<&str> {
        let field = format!("{{{}}}", self.name());
        let events = self.facts.events(self.pod).into_iter();
        let own =
            events.filter(|event| text(&event["involvedObject"]["fieldPath"]).ends_with(&field));
        let mut messages = own.map(|event| text(&event["message"]));
        messages.find(|message| beginnings.iter().any(|start| message.starts_with(start)))
    }

    /// `None` if it has completed, or waits for the pod or for another container.
    fn cause(&self) -> Option<Cause> {
        let (name, state) = (self.name(), &self.status["state"]);
        let (waiting, image) = (&state["waiting"], text(&self.spec().0["image"]));
        let message = text(&waiting["message"]);
        Some(match text(&waiting["reason"]) {
            "ContainerCreating" | "PodInitializing" => return None,
            "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" => Cause::new(
                format!("the image {image} of container {name} cannot be pulled"),
                "check its name and tag, the pod's imagePullSecrets, and that the node reaches the registry",
            )
            .with([self.event(&["Failed to pull image"]).unwrap_or(message)]),
            "ErrImageNeverPull" => Cause::new(
                format!("the image {image} of container {name} is not on the node, and may not be pulled"),
                "import it on the node, or change imagePullPolicy",
            ),
            "CreateContainerConfigError" => Cause::new(
                format!("container {name} cannot be configured: {message}"),
                "create what it refers to, or correct its env or securityContext",
            ),
            "CrashLoopBackOff" => self.ended(last_end(self.status).unwrap_or(&Value::Null)),
            "" if state["running"].is_object() => self.running(),
            "" => {
                let end = state.get("terminated")?;
                let restarts = self.pod["spec"]["restartPolicy"] == "Always" && !self.spec().1;
                (end["exitCode"] != 0 || restarts).then(|| self.ended(end))?
            }
            _ => Cause::new(
                format!("container {name} cannot be started: {}", reason_and_message(waiting)),
                "correct its command, mounts or hooks",
            ),
        })
    }

    fn ended(&self, end: &Value) -> Cause {
        let (name, code) = (self.name(), &end["exitCode"]);
        let restarts = self.status["restartCount"].as_u64().unwrap_or_default() as usize;
        let history = format!(
            "last ended {} ago, after {}",
            self.facts.since(&end["finishedAt"]),
            count(restarts, "restart")
        );
        let logs = self.logs(if self.status["state"]["terminated"].is_object() {
            ""
        } else {
            " --previous"
        });
        let probe = self.event(&["Liveness probe", "Startup probe"]);
        let was_killed = self.event(&[&format!("Container {name} failed")]).is_some();
        let cause = match text(&end["reason"]) {
            "OOMKilled" => {
                let limit = self.spec().0["resources"]["limits"]["memory"].as_str();
                let what = limit.map_or("the node's memory".to_owned(), |limit| {
                    format!("its memory limit of {limit}")
                });
                let remedy = "give it more memory, or make it use less";
                Cause::new(format!("container {name} was killed for exceeding {what}"), remedy)
            }
            "StartError" => {
                Cause::new(format!("container {name} cannot be started"), "correct its command")
            }
            _ if was_killed && probe.is_some() => Cause::new(
                format!("container {name} is restarted because its probe fails"),
                format!("correct the probe or give it more time, or read the log: {logs}"),
            )
            .with(probe),
            _ if *code == 0 => Cause::new(
                format!("container {name} exits with code 0, and is restarted"),
                "give it a command that keeps running, or run it as a Job",
            ),
            _ => Cause::new(
                format!("container {name} exits with code {code}"),
                format!("read its log: {logs}"),
            ),
        };
        cause.with([text(&end["message"]), &history])
    }

    fn running(&self) -> Cause {
        let (name, (spec, is_init)) = (self.name(), self.spec());
        let since = self.facts.since(&self.status["state"]["running"]["startedAt"]);
        if is_init && spec["restartPolicy"] != "Always" {
            let message = format!("init container {name} has been running for {since}");
            return Cause::new(message, format!("see what it waits for: {}", self.logs("")));
        }
        let probe = if self.status["started"] == false { "Startup" } else { "Readiness" };
        Cause::new(
            format!(
                "container {name} has run for {since}, and does not pass its {} probe",
                probe.to_lowercase()
            ),
            format!("check the probe's port and path, or read the log: {}", self.logs("")),
        )
        .with(self.event(&[&format!("{probe} probe")]))
    }
}
