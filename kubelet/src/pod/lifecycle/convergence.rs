//! Property tests: plans applied to a fake runtime reach the desired state from any history, and
//! keep the invariants meanwhile. Each run is determined by its seed.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{
    api::core::v1::{Container, Pod, PodSpec},
    apimachinery::pkg::apis::meta::v1::Time,
};
use kontiki_kubelet_core::spec::PodExt;

use super::*;
use crate::pod::{
    backoff,
    observed::{ContainerState, ContainerStatus, SandboxStatus},
};

/// Steps with faults, and steps within which the pod must recover.
const TROUBLE: usize = 60;
const RECOVERY: usize = 300;

struct World {
    seed: u64,
    pod: Pod,
    runtime: PodRuntimeStatus,
    state: WorkerState,
    now: Timestamp,
    made: usize,
}

impl World {
    fn new(seed: u64) -> World {
        let container = |name: &str, restart: Option<&str>| Container {
            name: name.to_owned(),
            restart_policy: restart.map(str::to_owned),
            ..Container::default()
        };
        let policy = ["Always", "OnFailure"][usize::try_from(seed % 2).unwrap()];
        let spec = PodSpec {
            init_containers: Some(vec![
                container("setup", None),
                container("proxy", Some("Always")),
                container("migrate", None),
            ]),
            containers: vec![container("web", None), container("log", None)],
            restart_policy: Some(policy.to_owned()),
            ..PodSpec::default()
        };
        World {
            seed,
            pod: Pod { spec: Some(spec), ..Pod::default() },
            runtime: PodRuntimeStatus::default(),
            state: WorkerState::default(),
            now: Timestamp::from_second(1_000_000).unwrap(),
            made: 0,
        }
    }

    /// A number below `limit`, from the seed.
    fn draw(&mut self, limit: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % limit
    }

    fn exit(&mut self, index: usize, code: i32) {
        let container = &mut self.runtime.containers[index];
        container.state = ContainerState::Exited;
        container.exit_code = code;
        container.finished_at = Some(self.now);
    }

    /// Running init containers exit, sometimes with an error.
    fn let_init_containers_end(&mut self, may_fail: bool) {
        for index in 0..self.runtime.containers.len() {
            let c = &self.runtime.containers[index];
            if c.is_running() && matches!(c.name.as_str(), "setup" | "migrate") {
                let code = i32::from(may_fail && self.draw(3) == 0);
                self.exit(index, code);
            }
        }
    }

    fn trouble(&mut self) {
        let running: Vec<usize> = (0..self.runtime.containers.len())
            .filter(|i| self.runtime.containers[*i].is_running())
            .collect();
        match self.draw(7) {
            0 | 1 if !running.is_empty() => {
                let chosen = usize::try_from(self.draw(running.len() as u64)).unwrap();
                self.exit(running[chosen], 1);
            }
            2 => {
                for index in running {
                    self.exit(index, 255);
                }
                for sandbox in &mut self.runtime.sandboxes {
                    sandbox.ready = false;
                }
            }
            // containerd restarted and could not load a container in time.
            3 if !running.is_empty() => {
                let chosen = usize::try_from(self.draw(running.len() as u64)).unwrap();
                self.runtime.containers[running[chosen]].state = ContainerState::Unknown;
            }
            _ => {}
        }
    }

    /// Plans once and executes the plan.
    fn action(&mut self) -> PodPlan {
        let plan = plan(PlanInput {
            pod: &self.pod,
            runtime: &self.runtime,
            state: &self.state,
            now: self.now,
        });
        for action in plan.actions.clone() {
            self.perform(action);
        }
        self.check();
        let next = self.now.checked_add(SignedDuration::from_secs(1)).unwrap();
        let recheck = plan.recheck_at.filter(|_| plan.actions.is_empty());
        self.now = recheck.map_or(next, |recheck| recheck.max(next));
        plan
    }

    fn perform(&mut self, action: PodAction) {
        self.made += 1;
        match action {
            PodAction::PrepareVolumes => self.state.volumes = Volumes::Ready,
            PodAction::CreateSandbox { attempt } => {
                let id = format!("s{attempt}");
                let (created_at, addresses) = (self.now, Vec::new());
                let sandbox = SandboxStatus { id, attempt, created_at, ready: true, addresses };
                self.runtime.sandboxes.push(sandbox);
            }
            PodAction::StopSandbox { id } => {
                let sandbox = self.runtime.sandboxes.iter_mut().find(|s| s.id == id).unwrap();
                sandbox.ready = false;
            }
            PodAction::Start(start) => self.start(&start.name, start.attempt),
            PodAction::Kill { id, .. } => {
                let index = self.runtime.containers.iter().position(|c| c.id == id).unwrap();
                self.exit(index, 137);
            }
            PodAction::Resize { .. } => self.state.resize.progress = None,
            PodAction::Collect { containers, sandboxes } => {
                self.runtime.containers.retain(|c| !containers.contains(&c.id));
                self.runtime.sandboxes.retain(|s| !sandboxes.contains(&s.id));
            }
            PodAction::UnprepareClaims => self.state.holds_claims = false,
            PodAction::ReleaseVolumes => self.state.volumes_released = true,
            PodAction::TearDown => {
                self.runtime = PodRuntimeStatus::default();
                self.state.torn_down = true;
            }
        }
        self.runtime.sort();
    }

    fn start(&mut self, name: &str, attempt: u32) {
        let sandbox_id = self.runtime.ready_sandbox().expect("only in a sandbox").id.clone();
        self.state.count_restart(&self.pod, &self.runtime, name, self.now, backoff::LIMIT);
        self.runtime.containers.push(ContainerStatus {
            id: format!("{name}/{attempt}"),
            name: name.to_owned(),
            sandbox_id,
            attempt,
            state: ContainerState::Running,
            created_at: self.now.checked_add(SignedDuration::from_nanos(self.made as i64)).unwrap(),
            started_at: Some(self.now),
            finished_at: None,
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
            image: String::new(),
            settings: Default::default(),
            image_id: String::new(),
        });
    }

    /// Checks the invariants.
    fn check(&self) {
        let running: Vec<&ContainerStatus> = self.runtime.alive().collect();
        for (i, one) in running.iter().enumerate() {
            assert!(running[i + 1..].iter().all(|two| two.name != one.name), "two of {}", one.name);
        }
        let ids: std::collections::BTreeSet<&String> =
            self.runtime.containers.iter().map(|c| &c.id).collect();
        assert_eq!(ids.len(), self.runtime.containers.len(), "a number is used once");
        for container in self.pod.pod_spec().containers.iter() {
            let Some(latest) = self.runtime.latest(&container.name) else { continue };
            for init in ["setup", "migrate"] {
                let done = self.runtime.latest_in(&latest.sandbox_id, init);
                assert!(done.is_none_or(ContainerStatus::succeeded), "{init} before the others");
            }
        }
        assert!(self.runtime.containers.len() <= 3 * 5, "dead containers are collected");
    }

    fn all_run(&self) -> bool {
        let runs = |name: &str| self.runtime.latest(name).is_some_and(ContainerStatus::is_running);
        ["web", "log", "proxy"].iter().all(|name| runs(name))
    }
}

#[test]
fn plans_converge_after_any_trouble() {
    for seed in 0..300 {
        let mut world = World::new(seed);
        for _ in 0..TROUBLE {
            world.action();
            world.let_init_containers_end(true);
            world.trouble();
        }
        let mut quiet = 0;
        let settled = (0..RECOVERY).any(|_| {
            let plan = world.action();
            world.let_init_containers_end(false);
            quiet = if plan.actions.is_empty() && world.all_run() { quiet + 1 } else { 0 };
            quiet == 3
        });
        assert!(settled, "seed {seed} does not settle: {:#?}", world.runtime);

        world.pod.metadata.deletion_timestamp = Some(Time(world.now));
        world.pod.metadata.deletion_grace_period_seconds = Some(30);
        let gone = (0..20).any(|_| world.action().gone);
        assert!(gone, "seed {seed} does not go: {:#?}", world.runtime);
        assert!(world.runtime.containers.is_empty() && world.runtime.sandboxes.is_empty());
    }
}
