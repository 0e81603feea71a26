//! Tests as text: containers and the plan are the input, the status is the output.

use expect_test::{Expect, expect};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerState as ApiState, EphemeralContainer, Pod, PodCondition, PodSpec,
    PodStatus, Probe,
};
use kontiki_kubelet_core::spec::ProbeKind;

use super::*;
use crate::pod::{
    lifecycle::Waiting,
    observed::{ContainerState, ContainerStatus, SandboxStatus},
    worker_state::Eviction,
};

#[derive(Default)]
struct World {
    pod: Pod,
    reported: PodStatus,
    runtime: PodRuntimeStatus,
    state: WorkerState,
    plan: PodPlan,
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

impl World {
    fn read(text: &str) -> World {
        let mut world = World::default();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            world.line(&words);
        }
        world
    }

    fn line(&mut self, words: &[&str]) {
        let name = words.get(1).copied().unwrap_or_default();
        let spec = self.pod.spec.get_or_insert_with(PodSpec::default);
        let probe = words.contains(&"readiness").then(Probe::default);
        let container = Container {
            name: name.to_owned(),
            image: Some("app".to_owned()),
            readiness_probe: probe,
            restart_policy: words.contains(&"sidecar").then(|| "Always".to_owned()),
            ..Container::default()
        };
        match words[0] {
            "restart" => spec.restart_policy = Some(name.to_owned()),
            "main" => spec.containers.push(container),
            "init" => spec.init_containers.get_or_insert_default().push(container),
            "ephemeral" => {
                let put_in =
                    EphemeralContainer { name: name.to_owned(), ..EphemeralContainer::default() };
                spec.ephemeral_containers.get_or_insert_default().push(put_in);
            }
            "sandbox" => self.runtime.sandboxes.push(SandboxStatus {
                id: "s0".to_owned(),
                attempt: 0,
                created_at: at(1),
                ready: true,
                addresses: vec!["10.42.0.5".parse().unwrap()],
            }),
            "container" => self.container(name, words),
            "ready" => {
                let results = self.state.probe_results.entry(name.to_owned()).or_default();
                results.by_kind.insert(ProbeKind::Readiness, true);
            }
            "waits" => {
                let reason =
                    if words[2] == "pull" { "ImagePullBackOff" } else { "CrashLoopBackOff" };
                let waiting = Waiting { reason, message: "soon".to_owned() };
                self.plan.waiting.insert(name.to_owned(), waiting);
            }
            "ends" => {
                self.plan.stopped = !words.contains(&"still");
                self.plan.termination = Some(match name {
                    "deadline" => TerminationReason::DeadlineExceeded,
                    "finished" => TerminationReason::Finished,
                    "evicted" => TerminationReason::Evicted,
                    _ => TerminationReason::Deleted,
                });
            }
            "claims" => self.state.holds_claims = true,
            "reported" => self.reported.phase = Some(name.to_owned()),
            "initialized" => {
                let (type_, status) = ("Initialized".to_owned(), "True".to_owned());
                let condition = PodCondition { type_, status, ..PodCondition::default() };
                self.reported.conditions = Some(vec![condition]);
            }
            "evicted" => {
                let message = "The node was low on resource: memory. ".to_owned();
                self.state.evicted = Some(Eviction::under_pressure(message));
            }
            other => panic!("unknown line {other}"),
        }
    }

    /// `container NAME/ATTEMPT running|exited|unknown [CODE] [REASON]`
    fn container(&mut self, name: &str, words: &[&str]) {
        let (name, attempt) = name.split_once('/').unwrap();
        let running = words[2] == "running";
        self.runtime.containers.push(ContainerStatus {
            id: format!("{name}/{attempt}"),
            name: name.to_owned(),
            sandbox_id: "s0".to_owned(),
            attempt: attempt.parse().unwrap(),
            state: match words[2] {
                "running" => ContainerState::Running,
                "created" => ContainerState::Created,
                "unknown" => ContainerState::Unknown,
                _ => ContainerState::Exited,
            },
            created_at: at(10),
            started_at: Some(at(11)),
            finished_at: (!running).then(|| at(20)),
            exit_code: words.get(3).map_or(0, |code| code.parse().unwrap()),
            reason: words.get(4).copied().unwrap_or_default().to_owned(),
            message: String::new(),
            image: "app:v1".to_owned(),
            settings: Default::default(),
            image_id: "sha256:1".to_owned(),
        });
    }
}

fn state(state: Option<&ApiState>) -> String {
    let Some(state) = state else { return "-".to_owned() };
    if let Some(waiting) = &state.waiting {
        format!("waiting({})", waiting.reason.clone().unwrap_or_default())
    } else if let Some(ended) = &state.terminated {
        format!("terminated({} {})", ended.reason.clone().unwrap_or_default(), ended.exit_code)
    } else {
        "running".to_owned()
    }
}

#[expect(clippy::needless_pass_by_value, reason = "expect! makes a value where it stands")]
fn check(text: &str, expected: Expect) {
    expected.assert_eq(&status_as_text(text));
}

fn status_as_text(text: &str) -> String {
    let world = World::read(text);
    let node_addresses = ["10.99.0.11".parse().unwrap()];
    let status = status(StatusInput {
        pod: &world.pod,
        reported: &world.reported,
        runtime: &world.runtime,
        state: &world.state,
        plan: &world.plan,
        node_addresses: &node_addresses,
        now: at(1000),
    });
    let mut out = status.phase.unwrap_or_default();
    out.push_str(&status.reason.map(|reason| format!(" {reason}")).unwrap_or_default());
    out.push_str(&status.pod_ip.map(|ip| format!(" {ip}")).unwrap_or_default());
    let holds: Vec<String> = status
        .conditions
        .iter()
        .flatten()
        .map(|c| {
            format!(
                "{}{}{}",
                c.type_,
                if c.status == "True" { "+" } else { "-" },
                c.reason.clone().unwrap_or_default()
            )
        })
        .collect();
    out.push_str(&format!("\n{}\n", holds.join(" ")));
    let init = status.init_container_statuses.unwrap_or_default();
    let declared = init.iter().chain(status.container_statuses.iter().flatten());
    for c in declared.chain(status.ephemeral_container_statuses.iter().flatten()) {
        out.push_str(&format!(
            "{}: {}, before {}, restarts {}{}{}\n",
            c.name,
            state(c.state.as_ref()),
            state(c.last_state.as_ref()),
            c.restart_count,
            if c.ready { ", ready" } else { "" },
            if c.started == Some(true) { ", started" } else { "" },
        ));
    }
    out
}

#[test]
fn status_follows_pod_startup() {
    check(
        "main web readiness\ninit setup",
        expect![[r#"
        Pending
        PodReadyToStartContainers- Initialized-ContainersNotInitialized Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        setup: waiting(PodInitializing), before -, restarts 0
        web: waiting(PodInitializing), before -, restarts 0
    "#]],
    );
    check(
        "main web readiness\nsandbox",
        expect![[r#"
        Pending 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        web: waiting(ContainerCreating), before -, restarts 0
    "#]],
    );
    check(
        "main web readiness\nsandbox\ncontainer web/0 running",
        expect![[r#"
        Running 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        web: running, before -, restarts 0, started
    "#]],
    );
    check(
        "main web readiness\nsandbox\ncontainer web/0 running\nready web/0",
        expect![[r#"
        Running 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
        web: running, before -, restarts 0, ready, started
    "#]],
    );
}

#[test]
fn last_state_contains_previous_exit() {
    check(
        "main web\nsandbox\ncontainer web/1 running\ncontainer web/0 exited 137 OOMKilled",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
            web: running, before terminated(OOMKilled 137), restarts 1, ready, started
        "#]],
    );
    check(
        "main web\nsandbox\ncontainer web/1 exited 1\nwaits web crash",
        expect![[r#"
        Running 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        web: waiting(CrashLoopBackOff), before terminated(Error 1), restarts 1
    "#]],
    );
}

#[test]
fn failed_image_pull_keeps_pod_pending() {
    check(
        "main web\nsandbox\nwaits web pull",
        expect![[r#"
        Pending 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        web: waiting(ImagePullBackOff), before -, restarts 0
    "#]],
    );
}

#[test]
fn pod_is_pending_during_init_containers() {
    check(
        "init setup\nmain web\nsandbox\ncontainer setup/0 running",
        expect![[r#"
        Pending 10.42.0.5
        PodReadyToStartContainers+ Initialized-ContainersNotInitialized Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        setup: running, before -, restarts 0, started
        web: waiting(PodInitializing), before -, restarts 0
    "#]],
    );
    check(
        "init setup\nmain web\nsandbox\ncontainer setup/0 exited 0\ncontainer web/0 running",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
            setup: terminated(Completed 0), before -, restarts 0, ready
            web: running, before -, restarts 0, ready, started
        "#]],
    );
    check(
        "restart Never\ninit setup\nmain web\nsandbox\ncontainer setup/0 exited 2",
        expect![[r#"
            Failed 10.42.0.5
            PodReadyToStartContainers+ Initialized-ContainersNotInitialized Ready-PodFailed ContainersReady-PodFailed PodScheduled+
            setup: terminated(Error 2), before -, restarts 0
            web: waiting(PodInitializing), before -, restarts 0
        "#]],
    );
    check(
        "init proxy sidecar\nmain web\nsandbox\ncontainer proxy/0 running\ncontainer web/0 running",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
            proxy: running, before -, restarts 0, ready, started
            web: running, before -, restarts 0, ready, started
        "#]],
    );
}

#[test]
fn phase_of_completed_pod_depends_on_exit_codes() {
    check(
        "restart OnFailure\nmain job\nsandbox\ncontainer job/0 exited 0\nends finished",
        expect![[r#"
            Succeeded 10.42.0.5
            PodReadyToStartContainers+ Initialized+PodCompleted Ready-PodCompleted ContainersReady-PodCompleted PodScheduled+
            job: terminated(Completed 0), before -, restarts 0
        "#]],
    );
    check(
        "restart Never\nmain job\nmain other\nsandbox\ncontainer job/0 exited 1\ncontainer other/0 exited 0\nends finished",
        expect![[r#"
            Failed 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
            job: terminated(Error 1), before -, restarts 0
            other: terminated(Completed 0), before -, restarts 0
        "#]],
    );
}

#[test]
fn phase_is_not_terminal_while_claims_are_prepared() {
    check(
        "restart Never\nmain job\nsandbox\ncontainer job/0 exited 0\nreported Running\nends finished\nclaims",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
            job: terminated(Completed 0), before -, restarts 0
        "#]],
    );
}

#[test]
fn stopped_pod_has_terminal_phase() {
    check(
        "main web\nsandbox\ncontainer web/0 exited 0\nends deleted",
        expect![[r#"
        Succeeded 10.42.0.5
        PodReadyToStartContainers+ Initialized+PodCompleted Ready-PodCompleted ContainersReady-PodCompleted PodScheduled+
        web: terminated(Completed 0), before -, restarts 0
    "#]],
    );
    check(
        "main web\nsandbox\ncontainer web/0 exited 137\nends deleted",
        expect![[r#"
        Failed 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
        web: terminated(Error 137), before -, restarts 0
    "#]],
    );
    check(
        "main web\nsandbox\ncontainer web/0 exited 137\nends deadline",
        expect![[r#"
        Failed DeadlineExceeded 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
        web: terminated(Error 137), before -, restarts 0
    "#]],
    );
    check(
        "main web\nreported Failed\nends finished",
        expect![[r#"
        Failed
        PodReadyToStartContainers- Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
        web: waiting(ContainerCreating), before -, restarts 0
    "#]],
    );
}

#[test]
fn pod_that_is_deleted_before_its_start_fails() {
    check(
        "main web\nsandbox\nreported Pending\nends deleted",
        expect![[r#"
        Failed 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
        web: terminated(ContainerStatusUnknown 137), before -, restarts 0
    "#]],
    );
    check(
        "main web\nsandbox\nreported Pending\ncontainer web/0 created\nends deleted",
        expect![[r#"
        Failed 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+
        web: terminated(ContainerStatusUnknown 137), before -, restarts 0
    "#]],
    );
    check(
        "main web\nsandbox\nreported Pending\nends deleted still",
        expect![[r#"
        Pending 10.42.0.5
        PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
        web: waiting(ContainerCreating), before -, restarts 0
    "#]],
    );
    check(
        "init a\ninit b\ninit c\nmain web\nsandbox\nreported Pending\ncontainer b/0 exited 137\n\
         container a/0 exited 0\nends deleted",
        expect![[r#"
            Failed 10.42.0.5
            PodReadyToStartContainers+ Initialized-ContainersNotInitialized Ready-PodFailed ContainersReady-PodFailed PodScheduled+
            a: terminated(Completed 0), before -, restarts 0, ready
            b: terminated(Error 137), before -, restarts 0
            c: waiting(PodInitializing), before -, restarts 0
            web: waiting(PodInitializing), before -, restarts 0
        "#]],
    );
}

#[test]
fn pod_stays_initialized() {
    let sidecar = "init proxy sidecar\nmain web\nsandbox\ncontainer proxy/0 exited 1";
    let again = "init setup\nmain web\nsandbox\ncontainer setup/1 running";
    for (world, is_initialized) in [
        (sidecar.to_owned(), false),
        (format!("{sidecar}\ncontainer web/0 running"), true),
        (format!("{sidecar}\ncontainer web/0 exited 0"), true),
        (format!("{sidecar}\nends deleted"), false),
        (again.to_owned(), false),
        (format!("{again}\ninitialized"), true),
    ] {
        assert_eq!(status_as_text(&world).contains("Initialized+"), is_initialized, "{world}");
    }
}

#[test]
fn init_container_that_was_only_created_stays_waiting_in_a_deleted_pod() {
    for init in ["init b", "init b sidecar"] {
        check(
            &format!(
                "init a\n{init}\nmain web\nsandbox\nreported Pending\ncontainer b/0 created\n\
                 container a/0 exited 0\nends deleted"
            ),
            expect![[r#"
                Failed 10.42.0.5
                PodReadyToStartContainers+ Initialized-ContainersNotInitialized Ready-PodFailed ContainersReady-PodFailed PodScheduled+
                a: terminated(Completed 0), before -, restarts 0, ready
                b: waiting(PodInitializing), before -, restarts 0
                web: waiting(PodInitializing), before -, restarts 0
            "#]],
        );
    }
}

#[test]
fn ephemeral_containers_do_not_affect_phase() {
    check(
        "restart Never\nmain web\nephemeral shell\nsandbox\ncontainer web/0 running\n\
         container shell/0 exited 3",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
            web: running, before -, restarts 0, ready, started
            shell: terminated(Error 3), before -, restarts 0
        "#]],
    );
}

#[test]
fn pod_is_running_while_sidecars_run() {
    let pod = "restart Never\ninit proxy sidecar\nmain job\nsandbox\ncontainer job/0 exited 0";
    check(
        &format!("{pod}\nreported Running\ncontainer proxy/0 running\nends finished still"),
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
            proxy: running, before -, restarts 0, ready, started
            job: terminated(Completed 0), before -, restarts 0
        "#]],
    );
    check(
        &format!("{pod}\nreported Running\ncontainer proxy/0 exited 0\nends finished"),
        expect![[r#"
            Succeeded 10.42.0.5
            PodReadyToStartContainers+ Initialized+PodCompleted Ready-PodCompleted ContainersReady-PodCompleted PodScheduled+
            proxy: terminated(Completed 0), before -, restarts 0
            job: terminated(Completed 0), before -, restarts 0
        "#]],
    );
}

#[test]
fn container_in_unknown_state_does_not_make_pod_pending() {
    check(
        "restart Always\nmain web\nsandbox\nreported Running\ncontainer web/0 unknown",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
            web: terminated(ContainerStatusUnknown 137), before -, restarts 0
        "#]],
    );
    check(
        "restart Never\nmain web\nsandbox\nreported Running\ncontainer web/0 unknown",
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-ContainersNotReady ContainersReady-ContainersNotReady PodScheduled+
            web: terminated(ContainerStatusUnknown 137), before -, restarts 0
        "#]],
    );
}

#[test]
fn evicted_pod_has_disruption_condition_after_termination() {
    let pod = "restart Always\nmain web\nsandbox\nreported Running\nevicted";
    check(
        &format!("{pod}\ncontainer web/0 running\nends evicted still"),
        expect![[r#"
            Running 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready+ ContainersReady+ PodScheduled+
            web: running, before -, restarts 0, ready, started
        "#]],
    );
    check(
        &format!("{pod}\ncontainer web/0 exited 137\nends evicted"),
        expect![[r#"
            Failed Evicted 10.42.0.5
            PodReadyToStartContainers+ Initialized+ Ready-PodFailed ContainersReady-PodFailed PodScheduled+ DisruptionTarget+TerminationByKubelet
            web: terminated(Error 137), before -, restarts 0
        "#]],
    );
}
