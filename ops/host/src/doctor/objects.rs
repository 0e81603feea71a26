//! Judges the cluster's objects. Objects with the same problem are one finding.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kontiki_api::{
    Object, k8s_openapi::api::core::v1::PersistentVolume, local_volumes::SELECTED_NODE, meta,
    pod_network::DROPPED_CONDITION, taints::UNREACHABLE,
};
use kontiki_command::{
    node_certificate,
    object::{condition, is_true, items, text},
    render::{count, some_of},
};
use kontiki_heartbeat::Fault;
use kontiki_json::Value;
use kontiki_replication::{Copies, Risk, Unpaired};

use super::{members::SKEW_MAX, report::Finding};

/// Seconds after which something that is waiting counts as stuck.
const PATIENCE: i64 = 300;
/// Seconds by which the last heartbeat of a ready node may seem old: longer than a grace period.
const HEARTBEAT_AGE_MAX: i64 = 300;

/// Says what is wrong with an object, in words that follow "2 pods".
pub(super) type Problem = fn(&Value, Timestamp) -> Option<&'static str>;

/// Objects by their problem.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<String, Group>);

struct Group {
    kind: String,
    names: Vec<String>,
    /// The `kontiki why` command for the group's first object.
    why: String,
}

impl Groups {
    pub(super) fn add(&mut self, problem: &str, object: &Value) {
        let (kind, name) = (text(&object["kind"]).to_lowercase(), meta::name(object));
        let (shown, why) = match meta::namespace(object) {
            "" => (name.to_owned(), format!("kontiki why {kind}/{name}")),
            namespace => {
                (format!("{namespace}/{name}"), format!("kontiki why {kind}/{name} -n {namespace}"))
            }
        };
        let group =
            self.0.entry(problem.to_owned()).or_insert(Group { kind, names: Vec::new(), why });
        group.names.push(shown);
    }

    pub(super) fn warnings(&self) -> Vec<Finding> {
        self.findings(Finding::warning, None)
    }

    fn findings(&self, new: fn(String, String) -> Finding, remedy: Option<&str>) -> Vec<Finding> {
        let finding = |(problem, Group { kind, names, why }): (&String, &Group)| {
            let message = format!("{} {problem}: {}", count(names.len(), kind), some_of(names));
            new(message, remedy.unwrap_or(why).to_owned())
        };
        self.0.iter().map(finding).collect()
    }
}

fn age(time: &Value, now: Timestamp) -> i64 {
    meta::parse_time(text(time)).map_or(0, |time| now.as_second() - time.as_second())
}

fn is_long_ago(object: &Value, field: &str, now: Timestamp) -> bool {
    age(&object["metadata"][field], now) > PATIENCE
}

pub(super) fn pod_problem(pod: &Value, now: Timestamp) -> Option<&'static str> {
    if meta::is_deleting(pod) {
        return namespace_problem(pod, now);
    }
    let status = &pod["status"];
    if is_true(pod, "Ready") || matches!(text(&status["phase"]), "Succeeded" | "Failed") {
        return None;
    }
    let containers =
        items(&status["initContainerStatuses"]).iter().chain(items(&status["containerStatuses"]));
    let mut reasons = containers.map(|container| text(&container["state"]["waiting"]["reason"]));
    let failing = reasons.find_map(|reason| match reason {
        "CrashLoopBackOff" => Some("in a crash loop"),
        "ErrImagePull" | "ImagePullBackOff" | "InvalidImageName" | "ErrImageNeverPull" => {
            Some("without an image")
        }
        "CreateContainerConfigError" | "CreateContainerError" | "RunContainerError" => {
            Some("with a container that cannot start")
        }
        _ => None,
    });
    let since = condition(pod, "Ready")
        .map_or(&pod["metadata"]["creationTimestamp"], |ready| &ready["lastTransitionTime"]);
    // Gates are there to make a pod wait.
    let is_late = age(since, now) > PATIENCE && items(&pod["spec"]["schedulingGates"]).is_empty();
    let late = if pod["spec"]["nodeName"].is_string() {
        "not ready for over 5 minutes"
    } else {
        "without a node for over 5 minutes"
    };
    failing.or(is_late.then_some(late))
}

pub(super) fn claim_problem(claim: &Value, now: Timestamp) -> Option<&'static str> {
    // A claim without these annotations may just be waiting for its first pod.
    let is_provisioned = [SELECTED_NODE, "volume.kubernetes.io/storage-provisioner"]
        .iter()
        .any(|key| meta::annotation(claim, key).is_some());
    match text(&claim["status"]["phase"]) {
        "Lost" => Some("with a lost volume"),
        "Pending" if is_provisioned && is_long_ago(claim, "creationTimestamp", now) => {
            Some("without a volume for over 5 minutes")
        }
        _ => namespace_problem(claim, now),
    }
}

pub(super) fn volume_problem(volume: &Value, _: Timestamp) -> Option<&'static str> {
    let volume =
        PersistentVolume::read(volume).ok().filter(|_| volume["status"]["phase"] == "Bound")?;
    Some(match Unpaired::of(&volume) {
        Some(Unpaired::Damaged) => "with a damaged record of its copies",
        Some(Unpaired::Unconverted) => "waiting for a second copy",
        None => match Copies::of(&volume)?.risk()? {
            Risk::Behind => "with only one current copy",
            Risk::Unknown => "with copies that have not met since a restore",
        },
    })
}

pub(super) fn namespace_problem(object: &Value, now: Timestamp) -> Option<&'static str> {
    is_long_ago(object, "deletionTimestamp", now).then_some("terminating for over 5 minutes")
}

pub(super) fn api_service(service: &Value) -> Option<Finding> {
    let backend = service["spec"].get("service").filter(|backend| backend.is_object())?;
    let available = condition(service, "Available").filter(|_| !is_true(service, "Available"))?;
    let (name, namespace) = (meta::name(service), text(&backend["namespace"]));
    Some(Finding::error(
        format!("the aggregated API {name} is not available: {}", text(&available["message"])),
        format!(
            "kontiki why service/{} -n {namespace}; or kontiki delete apiservice/{name}",
            text(&backend["name"])
        ),
    ))
}

pub(super) fn webhook_without_endpoints(
    webhook: &Value,
    namespace: &str,
    service: &str,
) -> Finding {
    let message = format!(
        "the Service {namespace}/{service} of the webhook {} has no ready endpoint",
        text(&webhook["name"])
    );
    let remedy = format!(
        "kontiki why service/{service} -n {namespace}; or delete the webhook's configuration"
    );
    match text(&webhook["failurePolicy"]) {
        "Ignore" => Finding::warning(format!("{message}, so it is skipped"), remedy),
        _ => {
            Finding::error(format!("{message}, so the writes that it matches are refused"), remedy)
        }
    }
}

/// Collects the problems of nodes. Leases must be added before Nodes.
pub(super) struct Nodes {
    version: String,
    now: Timestamp,
    /// Seconds since each node's last heartbeat, whose time is by the node's clock.
    heartbeats: BTreeMap<String, i64>,
    not_ready: Groups,
    expired: Groups,
    pressure: Groups,
    versions: Groups,
    clocks: Groups,
    dropped: Groups,
    /// The remedy reported by the first node whose pod traffic is dropped.
    dropped_remedy: Option<String>,
}

impl Nodes {
    /// `version` is the response of `/version`.
    pub(super) fn new(version: &Value, now: Timestamp) -> Nodes {
        let [not_ready, expired, pressure, versions, clocks, dropped] = Default::default();
        let version = text(&version["gitVersion"]).to_owned();
        Nodes {
            version,
            now,
            heartbeats: BTreeMap::new(),
            not_ready,
            expired,
            pressure,
            versions,
            clocks,
            dropped,
            dropped_remedy: None,
        }
    }

    /// Records a node's heartbeat. `elapsed` is the number of seconds since `self.now`.
    pub(super) fn add_lease(&mut self, lease: &Value, elapsed: i64) {
        self.heartbeats.insert(
            meta::name(lease).to_owned(),
            age(&lease["spec"]["renewTime"], self.now) + elapsed,
        );
    }

    pub(super) fn add(&mut self, node: &Value) {
        if !is_true(node, "Ready") {
            if node_certificate::has_expired(node, self.now) {
                self.expired.add("with an expired certificate", node);
            }
            return self.not_ready.add("not ready", node);
        }
        // A lost machine gets this taint within seconds, long before its condition changes.
        if items(&node["spec"]["taints"]).iter().any(|taint| taint["key"] == UNREACHABLE) {
            return self.not_ready.add("unreachable", node);
        }
        if let Some(fault) = Fault::from_json(node) {
            return self.not_ready.add(&format!("with {}", fault.description()), node);
        }
        for kind in ["DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable"] {
            if is_true(node, kind) {
                self.pressure.add(&format!("with {kind}"), node);
            }
        }
        if let Some(found) = condition(node, DROPPED_CONDITION).filter(|c| c["status"] == "True") {
            self.dropped.add(&format!("with {DROPPED_CONDITION}"), node);
            let remedy = || format!("on {}, {}", meta::name(node), text(&found["message"]));
            self.dropped_remedy.get_or_insert_with(remedy);
        }
        let version = text(&node["status"]["nodeInfo"]["kubeletVersion"]);
        if !version.is_empty() && version != self.version {
            self.versions.add(&format!("at {version}, and the server at {}", self.version), node);
        }
        match self.heartbeats.get(meta::name(node)) {
            Some(age) if *age < -SKEW_MAX => {
                self.clocks.add("with a clock ahead of the server's", node)
            }
            Some(age) if *age > HEARTBEAT_AGE_MAX => {
                self.clocks.add("with a clock behind the server's", node)
            }
            _ => {}
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        [
            self.not_ready.findings(Finding::error, None),
            self.expired.findings(Finding::error, Some(node_certificate::REMEDY)),
            self.dropped.findings(Finding::error, self.dropped_remedy.as_deref()),
            self.pressure.warnings(),
            self.versions.findings(Finding::warning, Some("finish the upgrade")),
            self.clocks.findings(
                Finding::warning,
                Some("synchronize the clocks: timedatectl set-ntp true"),
            ),
        ]
        .concat()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::report::lines, *};
    use crate::yaml;

    const OLD: &str = "'2026-01-01T00:00:00Z'";
    const RECENT: &str = "'2026-01-01T00:09:00Z'";

    fn now() -> Timestamp {
        "2026-01-01T00:10:00Z".parse().unwrap()
    }

    #[test]
    fn waiting_is_a_problem_after_five_minutes_and_failing_at_once() {
        let (pod, claim): (Problem, Problem) = (pod_problem, claim_problem);
        let volume: Problem = volume_problem;
        let annotated = |annotation: &str| format!("annotations: {{{annotation}}}");
        let damaged = annotated("pv.kubernetes.io/provisioned-by: kontiki.dev/replicated");
        let cloned = annotated("kontiki.dev/replicate: clone");
        let bound = "status: {phase: Bound}";
        let crashing =
            "status: {containerStatuses: [{state: {waiting: {reason: CrashLoopBackOff}}}]}";
        let ready = |status: &str, since: &str| {
            format!(
                "spec: {{nodeName: a}}, status: {{conditions: [{{type: Ready, status: '{status}', lastTransitionTime: {since}}}]}}"
            )
        };
        let (old, recent) =
            (format!("creationTimestamp: {OLD}"), format!("creationTimestamp: {RECENT}"));
        let selected = format!("{old}, annotations: {{{SELECTED_NODE}: a}}");
        for (problem, metadata, rest, expected) in [
            (pod, &recent, "", None),
            (pod, &old, "", Some("without a node for over 5 minutes")),
            (pod, &old, "spec: {schedulingGates: [{name: a}]}", None),
            (pod, &old, "status: {phase: Succeeded}", None),
            (pod, &recent, crashing, Some("in a crash loop")),
            (pod, &old, &ready("True", OLD), None),
            (pod, &old, &ready("False", RECENT), None),
            (pod, &old, &ready("False", OLD), Some("not ready for over 5 minutes")),
            (pod, &format!("deletionTimestamp: {OLD}"), "", Some("terminating for over 5 minutes")),
            (claim, &old, "status: {phase: Pending}", None),
            (
                claim,
                &selected,
                "status: {phase: Pending}",
                Some("without a volume for over 5 minutes"),
            ),
            (claim, &recent, "status: {phase: Lost}", Some("with a lost volume")),
            (volume, &old, bound, None),
            (volume, &damaged, bound, Some("with a damaged record of its copies")),
            (volume, &damaged, "status: {phase: Released}", None),
            (volume, &cloned, bound, Some("waiting for a second copy")),
        ] {
            let object = yaml(&format!("{{metadata: {{{metadata}}}, {rest}}}"));
            assert_eq!(problem(&object, now()), expected, "{object}");
        }
    }

    #[test]
    fn nodes_with_the_same_problem_are_one_finding() {
        let mut nodes = Nodes::new(&yaml("gitVersion: v2"), now());
        for (name, renewed, condition, version) in [
            ("a", RECENT, "Ready", "v2"),
            ("b", OLD, "DiskPressure", "v1"),
            ("c", OLD, "Other", "v2"),
            ("d", "'2026-01-01T00:11:00Z'", "Ready", "v1"),
        ] {
            nodes.add_lease(
                &yaml(&format!("{{metadata: {{name: {name}}}, spec: {{renewTime: {renewed}}}}}")),
                0,
            );
            nodes.add(&yaml(&format!(
                "{{kind: Node, metadata: {{name: {name}}}, status: {{nodeInfo: {{kubeletVersion: {version}}}, \
                 conditions: [{{type: {condition}, status: 'True'}}]}}}}"
            )));
        }
        nodes.add(&yaml(&format!(
            "{{kind: Node, metadata: {{name: e}}, spec: {{taints: [{{key: {UNREACHABLE}}}]}}, \
             status: {{conditions: [{{type: Ready, status: 'True'}}]}}}}"
        )));
        nodes.add(&yaml(
            "{kind: Node, metadata: {name: f}, status: {conditions: [{type: Ready, status: 'True'}]}, \
             spec: {taints: [{key: node.kubernetes.io/not-ready, value: stale-rules}]}}",
        ));
        nodes.add(&yaml(
            r#"{kind: Node, metadata: {name: g, annotations: {kontiki.dev/certificates: '{"expires":1}'}}}"#,
        ));
        let expected = "error: 3 nodes not ready: b, c, g\n\
                        error: 1 node unreachable: e\n\
                        error: 1 node with stale rules for Services and policies: f\n\
                        error: 1 node with an expired certificate: g\n\
                        warning: 1 node at v1, and the server at v2: d\n\
                        warning: 1 node with a clock ahead of the server's: d";
        assert_eq!(lines(&nodes.findings()), expected);
    }
}
