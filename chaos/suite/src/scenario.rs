//! A scenario is a cluster and steps of faults: built in, from a file, or generated from a seed.

mod pairs;

use std::{fs, time::Duration};

use anyhow::{Context, Result, ensure};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};

use crate::{
    faults::{self, Fault, Scope, Target},
    history::{Expect, Workloads},
    testbed::Layout,
};

macro_rules! built_in {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../scenarios/", $name, ".yaml"))),)*]
    };
}

/// The named scenarios, with their files.
pub(crate) const BUILT_IN: &[(&str, &str)] = built_in![
    "all-workers-lost",
    "bad-network",
    "bit-rot",
    "busy-cores",
    "certificates-renewed",
    "clock-jump",
    "containerd-dead",
    "disk-errors",
    "disk-full",
    "failover-server",
    "failover-witness",
    "failover-worker",
    "failpoints",
    "fenced-agent-stopped",
    "fenced-partition",
    "fenced-power-off",
    "fenced-restarts",
    "half-open",
    "leader-killed",
    "leader-slow-disk",
    "lost-responses",
    "member-added",
    "member-replaced",
    "mixed-faults",
    "mixed-releases",
    "mixed-rollouts",
    "no-faults",
    "node-faults",
    "node-resources",
    "partial-all-expired",
    "partial-all-off",
    "partial-api-port",
    "partial-api-port-worker",
    "partial-clock-ahead",
    "partial-clock-behind",
    "partial-cut-from-servers",
    "partial-disk-frozen",
    "partial-disk-full",
    "partial-disk-late",
    "partial-disk-late-worker",
    "partial-disk-read-only",
    "partial-disk-set-back",
    "partial-disks-late",
    "partial-one-way-link",
    "partial-one-way-peers",
    "partial-open-files",
    "partial-paused-after-outage",
    "partial-paused-follower",
    "partial-paused-leader",
    "partial-paused-worker",
    "partial-peer-port",
    "partial-rules-flushed",
    "partial-runtime-dead",
    "partial-runtime-stopped",
    "partial-stale-follower",
    "partial-stale-leader",
    "partial-stale-worker",
    "power-loss",
    "quorum-lost",
    "rolling-upgrade",
    "rollouts",
    "rollouts-with-failing-servers",
    "rollouts-with-lag",
    "server-cut-off",
    "smoke",
    "snapshot-restored",
    "stale-read",
    "stream-starvation",
    "thundering-herd",
    "verdict-agent-restart",
    "verdict-all-lost",
    "verdict-cut-off",
    "verdict-new-leader",
    "verdict-overload",
    "verdict-server-paused",
    "verdict-several-lost",
    "verdict-slow-link",
    "verdict-switch",
    "watch-after-partition",
    "worker-cut-off",
    "worker-lost",
    "zombie-member",
];

/// What a random step takes in addition to its faults, roughly.
const RECOVERY_SECONDS: u32 = 5;
/// Replaces `RECOVERY_SECONDS` for a cluster-wide procedure, which restarts processes one by one.
const PROCEDURE_SECONDS: u32 = 12;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub(crate) struct Scenario {
    pub(crate) description: String,
    pub(crate) servers: usize,
    /// Without workers, only the workloads on the APIs run.
    pub(crate) workers: usize,
    /// Whether the servers are nodes too.
    pub(crate) server_agents: bool,
    /// Whether the last server is a witness.
    pub(crate) witness: bool,
    /// Hosts that a rolling restart leaves at the binary of `--upgrade-from`.
    pub(crate) keep_old: Vec<String>,
    pub(crate) workloads: Workloads,
    /// Percent of the usual rate of requests.
    pub(crate) load: u16,
    /// Watchers of ConfigMaps in addition to the usual ones.
    pub(crate) watchers: usize,
    /// Whether memory, open files, mounts and rules have to end where they began.
    pub(crate) check_leaks: bool,
    /// The faults of a step begin together. The next step begins when the cluster has recovered.
    pub(crate) steps: Vec<Vec<Planned>>,
}

impl Default for Scenario {
    fn default() -> Scenario {
        Scenario {
            description: String::new(),
            servers: 3,
            workers: 2,
            server_agents: false,
            witness: false,
            keep_old: Vec::new(),
            workloads: Workloads::All,
            load: 100,
            watchers: 0,
            check_leaks: false,
            steps: Vec::new(),
        }
    }
}

/// A fault in a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Planned {
    pub(crate) fault: String,
    pub(crate) target: Target,
    #[serde(default)]
    pub(crate) seconds: u32,
    /// The hosts to hit. If this is empty, the seed chooses them.
    #[serde(default)]
    pub(crate) hosts: Vec<String>,
    /// The delay in seconds between the start of the step and the start of the fault.
    #[serde(default)]
    pub(crate) after: u32,
    #[serde(default)]
    pub(crate) expect: Option<Expect>,
}

impl Planned {
    pub(crate) fn is_partial(&self) -> bool {
        self.expect == Some(Expect::Contained)
    }
}

impl Scenario {
    /// A built-in scenario, or the one in a file.
    pub(crate) fn load(name: &str) -> Result<Scenario> {
        let text = match BUILT_IN.iter().find(|(known, _)| *known == name) {
            Some((_, text)) => (*text).to_owned(),
            None => fs::read_to_string(name).with_context(|| {
                format!("{name} is neither a scenario of `kontiki-chaos list` nor a file")
            })?,
        };
        serde_saphyr::from_str(&text).with_context(|| format!("scenario {name}"))
    }

    /// Adds random steps that take about so long.
    pub(crate) fn generate(&mut self, seed: u64, duration: Duration) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut total = 0;
        while total < duration.as_secs() {
            let mut step: Vec<Planned> = Vec::new();
            // Most faults are short; some outlast every timeout.
            let seconds_max = if random.random_bool(0.15) { 30 } else { 6 };
            for _ in 0..random.random_range(1..=4) {
                let fault = faults::GENERAL.choose(&mut random).expect("there are faults");
                let target = *fault.targets.choose(&mut random).expect("a fault has targets");
                let seconds = random.random_range(1..=seconds_max);
                step.push(Planned {
                    fault: fault.name.to_owned(),
                    target,
                    seconds,
                    hosts: Vec::new(),
                    after: 0,
                    expect: None,
                });
                if !fault.is_random() || self.validate_step(&step).is_err() {
                    step.pop();
                }
            }
            if let Some(longest) = step.iter().map(|planned| planned.seconds).max() {
                let is_procedure =
                    faults::find(&step[0].fault).is_ok_and(|fault| fault.scope == Scope::Cluster);
                let more = if is_procedure { PROCEDURE_SECONDS } else { RECOVERY_SECONDS };
                total += u64::from(longest + more);
                self.steps.push(step);
            }
        }
    }

    pub(crate) fn needs_failpoints(&self) -> bool {
        self.steps
            .iter()
            .flatten()
            .any(|planned| faults::find(&planned.fault).is_ok_and(Fault::needs_failpoints))
    }

    /// Returns whether the scenario measures times, or would disturb a run that does.
    pub(crate) fn needs_whole_machine(&self) -> bool {
        self.steps.iter().flatten().any(|planned| {
            planned.expect == Some(Expect::Failover)
                || planned.is_partial()
                || faults::find(&planned.fault).is_ok_and(Fault::needs_whole_machine)
        })
    }

    pub(crate) fn layout(&self) -> Layout {
        let count = if self.server_agents { self.servers - usize::from(self.witness) } else { 0 };
        Layout {
            servers: self.servers,
            workers: self.workers,
            servers_with_agent: (1..=count).map(|number| format!("s{number}")).collect(),
            witness: self.witness,
            keep_old: self.keep_old.clone(),
            has_partial_faults: self.steps.iter().flatten().any(Planned::is_partial),
        }
    }

    fn has_host(&self, name: &str, is_worker: bool) -> bool {
        let (prefix, count) = if is_worker { ('w', self.workers) } else { ('s', self.servers) };
        (1..=count).any(|number| name == format!("{prefix}{number}"))
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let Scenario { servers, workers, load, watchers, .. } = self;
        ensure!((10..=1000).contains(load), "a load of {load} %: use 10 to 1000");
        ensure!([3, 5, 7].contains(servers), "{servers} servers: use 3, 5 or 7");
        ensure!(*workers <= 20, "{workers} workers: use at most 20");
        ensure!(*watchers <= 10_000, "{watchers} watchers: use at most 10000");
        if self.workloads == Workloads::All {
            ensure!(
                !self.server_agents && !self.witness,
                "server-agents and witness need `workloads: requests`"
            );
            ensure!(!self.check_leaks, "check-leaks needs `workloads: requests`");
        } else {
            let nodes = workers + self.layout().servers_with_agent.len();
            ensure!(nodes >= 2, "these workloads need two nodes; add workers");
            ensure!(*watchers == 0, "watchers need `workloads: all`");
        }
        for host in &self.keep_old {
            let exists = self.has_host(host, false) || self.has_host(host, true);
            ensure!(exists, "keep-old: there is no host {host}");
        }
        (1..).zip(&self.steps).try_for_each(|(number, step)| {
            self.validate_step(step).with_context(|| format!("step {number}"))
        })
    }

    fn validate_step(&self, step: &[Planned]) -> Result<()> {
        if let [first, second] = step
            && step.iter().any(Planned::is_partial)
        {
            pairs::validate(first, second)?;
        }
        let mut taken: Vec<((&Scope, bool), &Vec<String>)> = Vec::new();
        for planned in step {
            let Planned { fault: name, target, hosts, expect, .. } = planned;
            let fault = faults::find(name)?;
            let Fault { targets, scope, .. } = fault;
            if planned.is_partial() {
                ensure!(
                    self.workloads == Workloads::Requests && self.server_agents && !self.witness,
                    "`expect: contained` needs `workloads: requests`, server-agents and no witness"
                );
                ensure!(step.len() <= 2, "`expect: contained` allows two faults in a step");
            } else {
                ensure!(!fault.is_only_partial(), "{name} needs `expect: contained`");
            }
            ensure!(
                targets.contains(target)
                    || (planned.is_partial() && fault.partial_targets().contains(target)),
                "{name} is not for {target}; `kontiki-chaos list` has its targets"
            );
            ensure!(self.workers > 0 || !target.is_worker(), "{name} of {target} needs workers");
            ensure!(*scope != Scope::Cluster || step.len() == 1, "{name} needs a step of its own");
            for host in hosts {
                ensure!(self.has_host(host, target.is_worker()), "{target} cannot be {host}");
            }
            ensure!(
                expect.is_none() || self.workloads != Workloads::All,
                "expect needs `workloads: requests` or `workloads: fenced`"
            );
            let slot = (scope, *scope == Scope::Host && target.is_worker());
            let is_apart = |others: &[String]| {
                *scope == Scope::Host
                    && !hosts.is_empty()
                    && !others.is_empty()
                    && !hosts.iter().any(|host| others.contains(host))
            };
            ensure!(
                *scope == Scope::Request
                    || planned.is_partial()
                    || taken.iter().all(|(other, hosts)| *other != slot || is_apart(hosts)),
                "{name}: a step has at most one fault each of servers, workers and the network"
            );
            taken.push((slot, hosts));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn built_in_scenarios_are_valid_and_use_every_fault() {
        let mut used = BTreeSet::new();
        for (name, _) in BUILT_IN {
            let scenario = Scenario::load(name).unwrap();
            scenario.validate().context(name).unwrap();
            used.extend(scenario.steps.into_iter().flatten().map(|planned| planned.fault));
        }
        assert_eq!(used, faults::all().map(|fault| fault.name.to_owned()).collect::<BTreeSet<_>>());
    }

    #[test]
    fn a_seed_determines_the_steps() {
        let generate = |seed| {
            let mut scenario = Scenario { workers: 0, ..Scenario::default() };
            scenario.generate(seed, Duration::from_secs(120));
            scenario
        };
        for seed in 0..50 {
            generate(seed).validate().unwrap();
            assert_eq!(generate(seed), generate(seed));
            assert_ne!(generate(seed), generate(seed + 1));
        }
    }

    #[test]
    fn invalid_scenarios_are_explained() {
        let kill = "{fault: kill, target: leader}";
        for (text, expected) in [
            ("servers: 4".to_owned(), "use 3, 5 or 7"),
            (
                "steps: [[{fault: fire, target: leader}]]".to_owned(),
                "step 1: there is no fault fire",
            ),
            ("steps: [[{fault: disk-full, target: worker}]]".to_owned(), "not for worker"),
            ("workers: 0\nsteps: [[{fault: kill, target: worker}]]".to_owned(), "needs workers"),
            (
                "steps: [[{fault: disk-late, target: leader}]]".to_owned(),
                "needs `expect: contained`",
            ),
            (
                "steps: [[{fault: kill, target: leader, expect: contained}]]".to_owned(),
                "server-agents",
            ),
            ("witness: true".to_owned(), "need `workloads: requests`"),
            ("workloads: fenced\nworkers: 1".to_owned(), "need two nodes"),
            ("keep-old: [w3]".to_owned(), "no host w3"),
            ("steps: [[{fault: kill, target: worker, hosts: [s1]}]]".to_owned(), "cannot be s1"),
            ("steps: [[{fault: kill, target: worker, expect: lease}]]".to_owned(), "expect needs"),
            (format!("steps: [[{kill}, {kill}]]"), "at most one fault each"),
            (
                format!("steps: [[{kill}, {{fault: restore, target: servers}}]]"),
                "a step of its own",
            ),
        ] {
            let error = serde_saphyr::from_str::<Scenario>(&text).unwrap().validate().unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{error:#}");
        }
    }
}
