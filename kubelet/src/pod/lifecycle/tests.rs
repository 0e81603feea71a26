//! Tests as text: a pod, its containers and the worker's state are the input, the plan is the
//! output.

mod backoff;
mod resizes;
mod restarts;
mod starts;
mod termination;

use expect_test::{Expect, expect};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{
        Container, ContainerResizePolicy, ContainerRestartRule, ContainerRestartRuleOnExitCodes,
        EphemeralContainer, Lifecycle, LifecycleHandler, Pod, PodSpec, PodStatus, Probe,
        ResourceRequirements,
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::Time},
};
use kontiki_kubelet_core::spec::ProbeKind;

use super::*;
use crate::pod::{
    backoff::CrashBackoff,
    observed::{ContainerState, ContainerStatus, SandboxStatus},
    resize::Progress,
    worker_state::Eviction,
};

const NOW: i64 = 1_000_000;

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

#[derive(Default)]
struct World {
    pod: Pod,
    runtime: PodRuntimeStatus,
    state: WorkerState,
}

/// `key=value` words of a line.
fn value<'a>(words: &[&'a str], key: &str) -> Option<&'a str> {
    words.iter().find_map(|word| word.strip_prefix(key)?.strip_prefix('='))
}

fn number(words: &[&str], key: &str) -> Option<i64> {
    value(words, key).map(|value| value.parse().unwrap())
}

impl World {
    fn read(text: &str) -> World {
        let mut world = World::default();
        world.state.volumes = Volumes::Ready;
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let words: Vec<&str> = line.split_whitespace().collect();
            world.line(words[0], words.get(1).copied().unwrap_or_default(), &words);
        }
        world.runtime.sort();
        world
    }

    fn line(&mut self, kind: &str, name: &str, words: &[&str]) {
        let spec = self.pod.spec.get_or_insert_with(PodSpec::default);
        match kind {
            "pod" => self.pod_line(words),
            "main" => spec.containers.push(container(name, words)),
            "init" => spec.init_containers.get_or_insert_default().push(container(name, words)),
            "ephemeral" => {
                spec.ephemeral_containers.get_or_insert_default().push(EphemeralContainer {
                    name: name.to_owned(),
                    target_container_name: value(words, "target").map(str::to_owned),
                    ..EphemeralContainer::default()
                });
            }
            "sandbox" => self.runtime.sandboxes.push(SandboxStatus {
                id: name.to_owned(),
                attempt: u32::try_from(self.runtime.sandboxes.len()).unwrap(),
                created_at: at(NOW - 500 + i64::try_from(self.runtime.sandboxes.len()).unwrap()),
                ready: words.contains(&"ready"),
                addresses: Vec::new(),
            }),
            "container" => self.container_line(name, words),
            "backoff" => {
                let delay = Duration::from_secs(number(words, "delay").unwrap().unsigned_abs());
                let started_at = at(NOW - number(words, "started").unwrap());
                self.state.backoffs.insert(name.to_owned(), CrashBackoff { delay, started_at });
            }
            "failure" => {
                let at = at(NOW - number(words, "ago").unwrap());
                let failure = Failure {
                    reason: "ErrImagePull",
                    message: "no such host".to_owned(),
                    at,
                    delay: Duration::from_secs(10),
                };
                self.state.failures.insert(name.to_owned(), failure);
            }
            "failed-probe" => self.probe_result(name, words, false),
            "passed-probe" => self.probe_result(name, words, true),
            "starting" => {
                self.state.in_flight.insert(Operation::Start(name.to_owned()));
            }
            "stopping-sandbox" => {
                self.state.in_flight.insert(Operation::StopSandbox(name.to_owned()));
            }
            "volumes" => self.state.volumes = Volumes::Pending,
            "resize" => self.resize(name, words),
            "torn-down" => self.state.torn_down = true,
            "claims" => self.state.holds_claims = true,
            "evicted" => {
                let message = "too much".to_owned();
                let mut eviction = Eviction::immediate(message);
                if let Some(seconds) = number(words, "grace") {
                    eviction.grace_period = Duration::from_secs(seconds.unsigned_abs());
                }
                self.state.evict(eviction, at(NOW - number(words, "ago").unwrap_or(0)));
            }
            other => panic!("unknown line {other}"),
        }
    }

    /// `resize CONTAINER update|restart [room]`: the container has other resources than allocated.
    fn resize(&mut self, name: &str, words: &[&str]) {
        let cpu = |text: &str| ResourceRequirements {
            requests: Some([("cpu".to_owned(), Quantity(text.to_owned()))].into()),
            ..ResourceRequirements::default()
        };
        let spec = self.pod.spec.as_mut().unwrap();
        let container = spec.containers.iter_mut().find(|one| one.name == name).unwrap();
        container.resources = Some(cpu("2"));
        let policy =
            if words.contains(&"restart") { "RestartContainer" } else { "NotRequired" }.to_owned();
        let policy =
            ContainerResizePolicy { resource_name: "cpu".to_owned(), restart_policy: policy };
        container.resize_policy = Some(vec![policy]);
        let resize = &mut self.state.resize;
        resize.applied.insert(name.to_owned(), cpu("1"));
        let has_room = words.contains(&"room");
        resize.progress = Some(Progress { has_room, ..Progress::default() });
    }

    fn pod_line(&mut self, words: &[&str]) {
        let spec = self.pod.spec.get_or_insert_default();
        spec.restart_policy = value(words, "restart").map(str::to_owned);
        spec.active_deadline_seconds = number(words, "deadline");
        let metadata = &mut self.pod.metadata;
        metadata.name = Some("web".to_owned());
        metadata.namespace = Some("default".to_owned());
        metadata.uid = Some("u1".to_owned());
        if let Some(grace) = number(words, "deleted") {
            metadata.deletion_timestamp = Some(Time(at(NOW)));
            metadata.deletion_grace_period_seconds = Some(grace);
        }
        let started = number(words, "started").map(|ago| Time(at(NOW - ago)));
        self.pod.status = Some(PodStatus {
            phase: value(words, "phase").map(str::to_owned),
            start_time: started,
            ..PodStatus::default()
        });
        self.state.removed = words.contains(&"removed");
        self.state.stopping_since = number(words, "stopping").map(|ago| at(NOW - ago));
        let uncharged = number(words, "uncharged-ms").unwrap_or(0);
        self.state.uncharged = Duration::from_millis(uncharged.unsigned_abs());
    }

    /// `container NAME/ATTEMPT SANDBOX running|exited|created [code=N] [ago=SECONDS]`
    fn container_line(&mut self, name: &str, words: &[&str]) {
        let (name, attempt) = name.split_once('/').unwrap();
        let finished = number(words, "ago").map(|ago| at(NOW - ago));
        let attempt: u32 = attempt.parse().unwrap();
        self.runtime.containers.push(ContainerStatus {
            id: format!("{name}/{attempt}"),
            name: name.to_owned(),
            sandbox_id: words[2].to_owned(),
            attempt,
            state: match words[3] {
                "running" => ContainerState::Running,
                "exited" => ContainerState::Exited,
                "created" => ContainerState::Created,
                "unknown" => ContainerState::Unknown,
                other => panic!("unknown state {other}"),
            },
            created_at: at(NOW - 400 + i64::from(attempt)),
            started_at: None,
            finished_at: finished,
            exit_code: number(words, "code").map_or(0, |code| code.try_into().unwrap()),
            reason: String::new(),
            message: String::new(),
            image: String::new(),
            settings: Default::default(),
            image_id: String::new(),
        });
    }

    fn probe_result(&mut self, id: &str, words: &[&str], passed: bool) {
        let kind = match words[2] {
            "liveness" => ProbeKind::Liveness,
            "startup" => ProbeKind::Startup,
            _ => ProbeKind::Readiness,
        };
        self.state.probe_results.entry(id.to_owned()).or_default().by_kind.insert(kind, passed);
    }
}

fn container(name: &str, words: &[&str]) -> Container {
    let probe = |kind: &str| words.contains(&kind).then(Probe::default);
    Container {
        name: name.to_owned(),
        image: Some("example/app".to_owned()),
        restart_policy: if words.contains(&"sidecar") {
            Some("Always".to_owned())
        } else {
            value(words, "restart").map(str::to_owned)
        },
        restart_policy_rules: value(words, "all-on").map(|code| {
            let values = Some(vec![code.parse().unwrap()]);
            let operator = "In".to_owned();
            vec![ContainerRestartRule {
                action: "RestartAllContainers".to_owned(),
                exit_codes: Some(ContainerRestartRuleOnExitCodes { operator, values }),
            }]
        }),
        startup_probe: probe("startup"),
        liveness_probe: probe("liveness"),
        lifecycle: words.contains(&"hook").then(|| Lifecycle {
            post_start: Some(LifecycleHandler::default()),
            pre_stop: None,
            stop_signal: None,
        }),
        ..Container::default()
    }
}

fn describe(plan: &PodPlan) -> String {
    let mut out = String::new();
    for action in &plan.actions {
        let line = match action {
            PodAction::PrepareVolumes => "prepare volumes".to_owned(),
            PodAction::CreateSandbox { attempt } => format!("create sandbox {attempt}"),
            PodAction::StopSandbox { id } => format!("stop sandbox {id}"),
            PodAction::Start(Start { name, attempt, replaces, target }) => {
                let instead = replaces.as_ref().map(|id| format!(" instead of {id}"));
                let target = target.as_ref().map(|id| format!(" looking at {id}"));
                let (instead, target) = (instead.unwrap_or_default(), target.unwrap_or_default());
                format!("start {name}/{attempt}{instead}{target}")
            }
            PodAction::Kill { id, grace, reason, .. } => {
                format!("kill {id} within {} s: {reason:?}", grace.as_secs())
            }
            PodAction::Resize { containers, is_last } => {
                let names: Vec<&str> = containers.iter().map(|one| one.name.as_str()).collect();
                format!("resize {names:?}{}", if *is_last { ", last step" } else { "" })
            }
            PodAction::Collect { containers, sandboxes } => {
                format!("collect {containers:?} {sandboxes:?}")
            }
            PodAction::UnprepareClaims => "unprepare claims".to_owned(),
            PodAction::ReleaseVolumes => "release volumes".to_owned(),
            PodAction::TearDown => "tear down".to_owned(),
        };
        out.push_str(&line);
        out.push('\n');
    }
    for (name, waiting) in &plan.waiting {
        out.push_str(&format!("{name} waits: {} {}\n", waiting.reason, waiting.message));
    }
    if let Some(time) = plan.recheck_at {
        let wait: SignedDuration = time.duration_since(at(NOW));
        out.push_str(&format!("look again in {} s\n", wait.as_secs()));
    }
    if let Some(ending) = plan.termination {
        let state = if plan.gone {
            "gone"
        } else if plan.stopped {
            "stopped"
        } else {
            "stopping"
        };
        out.push_str(&format!("{ending:?}: {state}\n"));
    }
    out
}

#[expect(clippy::needless_pass_by_value, reason = "expect! makes a value where it stands")]
fn check(world: &str, expected: Expect) {
    let world = World::read(world);
    let plan = plan(PlanInput {
        pod: &world.pod,
        runtime: &world.runtime,
        state: &world.state,
        now: at(NOW),
    });
    expected.assert_eq(&describe(&plan));
}
