//! One run: starts a cluster and the workloads, executes the steps, and returns the history.

use std::{collections::BTreeMap, fs, path::Path, sync::Arc, thread, time::Duration};

use anyhow::{Context, Result, ensure};
use kontiki_base::tasks::{TaskKind, Tasks};
use rand::{SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};

use crate::{
    cleanup,
    faults::{self, Fault, Injection, Target},
    history::{Effect, History, Injected, Seconds, Workloads},
    recovery::recovered,
    scenario::{Planned, Scenario},
    testbed::{Options, Testbed, bounded, cluster_builder, preload},
    workloads,
};

/// The quiet period between steps that have expectations. It reveals nodes that are wrongly marked
/// as lost after a delay, and gives a returning node time to be probed.
const CALM: Duration = Duration::from_secs(8);

/// Everything that a replay repeats.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub(crate) name: String,
    pub(crate) seed: u64,
    /// A deliberate bug in servers and agents.
    pub(crate) mutation: Option<String>,
    pub(crate) scenario: Scenario,
}

/// Runs a plan and saves the logs of its hosts. Also returns why it ended early, if it did.
pub(crate) fn run(
    plan: &Plan,
    options: &Options,
    directory: &Path,
) -> Result<(History, Result<()>)> {
    let layout = plan.scenario.layout();
    let cluster = cluster_builder(&layout, &options.binary).build()?;
    let network = cluster.lab().lan().network()?;
    let runtime = network.runtime(2)?;
    let testbed =
        Arc::new(Testbed::new(cluster, &layout, options.clone(), runtime.handle().clone()));
    let outcome = network.run(|| {
        let _context = runtime.enter();
        let tasks = Tasks::new();
        let (supervised, shutdown) = (testbed.clone(), tasks.shutdown());
        tasks.spawn_infallible(TaskKind::vital("supervisor"), async move {
            shutdown.run_until_cancelled(supervised.supervise()).await;
        });
        let clients = tasks.child();
        let outcome = execute(&testbed, plan, &clients);
        testbed.history().ended = testbed.now();
        runtime.block_on(clients.stop());
        let outcome = outcome.and_then(|()| match plan.scenario.workloads {
            Workloads::All => cleanup::run(&testbed),
            Workloads::Requests | Workloads::Fenced => Ok(()),
        });
        runtime.block_on(tasks.stop());
        Ok(tasks.failure().map_or(outcome, |failure| Err(anyhow::anyhow!("{failure}"))))
    })?;
    let mut history = std::mem::take(&mut *testbed.history());
    for host in testbed.hosts() {
        history.hosts.insert(host.clone(), testbed.summary(host));
        fs::write(directory.join(format!("{host}.log")), testbed.log(host))?;
    }
    Ok((history, outcome))
}

fn execute(testbed: &Arc<Testbed>, plan: &Plan, tasks: &Tasks) -> Result<()> {
    testbed.history().workloads = plan.scenario.workloads;
    // Until the workloads are healthy, no request has to succeed.
    testbed.history().began = f64::MAX;
    let mut planned = plan.scenario.steps.iter().flatten();
    if planned
        .any(|planned_fault| faults::find(&planned_fault.fault).is_ok_and(Fault::preloads_workers))
    {
        testbed.workers.iter().try_for_each(|worker| preload::install(testbed, worker))?;
    }
    testbed.boot(plan.mutation.as_deref())?;
    workloads::start(testbed, plan.seed, &plan.scenario, tasks)?;
    testbed.until("the workloads to start", || recovered(&testbed.history(), 0.0))?;
    settle(testbed)?;
    if plan.scenario.check_leaks {
        warm_up(testbed)?;
    }
    testbed.history().began = testbed.now();
    testbed.progress.log("the workloads are running");
    let mut random = StdRng::seed_from_u64(plan.seed);
    for step in &plan.scenario.steps {
        if plan.scenario.check_leaks {
            workloads::usage::record(testbed)?;
        }
        testbed.sleep(Duration::from_secs(1))?;
        execute_step(testbed, step, &mut random)?;
        testbed
            .until("hashes of all members", || testbed.runtime.block_on(record_hashes(testbed)))?;
    }
    if plan.scenario.check_leaks {
        workloads::usage::record_last(testbed)?;
    }
    Ok(())
}

/// Brings the cluster back to the state in which steps begin.
fn settle(testbed: &Testbed) -> Result<()> {
    if testbed.history().workloads == Workloads::All {
        return Ok(());
    }
    testbed.until_witness_votes()?;
    testbed.until("one pod on each node", || workloads::steady::spread(testbed))?;
    testbed.sleep(CALM)
}

fn execute_step(testbed: &Testbed, step: &[Planned], seeds: &mut StdRng) -> Result<()> {
    let leader = &testbed.until("a leader", || testbed.leader())?;
    let mut records = vec![Injected::default(); step.len()];
    let mut choices = Vec::new();
    let mut faulty = Vec::new();
    for planned in step {
        let mut random = StdRng::from_rng(seeds);
        let hosts = choose_hosts(testbed, planned, leader, &mut random);
        faulty.extend_from_slice(&hosts);
        choices.push((planned, hosts, random));
    }
    faulty.dedup();
    let inject_all = || {
        thread::scope(|scope| {
            let threads =
                choices.into_iter().zip(&mut records).map(|((planned, hosts, random), record)| {
                    scope.spawn(move || inject(testbed, planned, hosts, random, record))
                });
            Vec::from_iter(threads)
                .into_iter()
                .try_for_each(|thread| thread.join().expect("faults do not panic"))
        })
    };
    let is_partial = step.iter().any(Planned::is_partial);
    let injected = if is_partial {
        workloads::pool::move_address(testbed, &faulty[0])?;
        workloads::churn::during(testbed, &faulty, inject_all)
    } else {
        inject_all()
    };
    let ended = testbed.now();
    let recovered = injected.and_then(|()| match until_recovered(testbed, ended) {
        Err(error) if is_partial && !testbed.options.interrupted.is_cancelled() => {
            // The violation is recorded. A reboot gives the remaining steps a chance to run.
            testbed.progress.log(&format!("{error:#}; rebooting {}", faulty.join(", ")));
            testbed.power_off(&faulty)?;
            faulty.iter().try_for_each(|host| testbed.power_on(host))?;
            until_recovered(testbed, testbed.now())
        }
        outcome => outcome,
    });
    faults::combine_effects(&mut records, testbed.voters());
    let (recovery, settled) = (recovered.as_ref().ok().map(|at| at - ended), testbed.now());
    testbed.history().faults.extend(records.into_iter().map(|record| Injected {
        recovery,
        settled,
        ..record
    }));
    testbed.progress.log(&format!("recovered after {:.1} s", recovered? - ended));
    Ok(())
}

/// Makes the changes of a step without its faults, so that caches and histories are full before the
/// first measurement.
fn warm_up(testbed: &Testbed) -> Result<()> {
    /// Servers keep five minutes of changes for watches.
    const WARM_UP: Duration = Duration::from_mins(6);
    testbed.nodes.iter().try_for_each(|node| workloads::pool::move_address(testbed, node))?;
    workloads::churn::during(testbed, &[], || testbed.sleep(WARM_UP))?;
    until_recovered(testbed, testbed.now()).map(drop)
}

/// Waits until the next step can begin, and returns the time at which everything worked again.
fn until_recovered(testbed: &Testbed, since: Seconds) -> Result<Seconds> {
    let at = testbed.until("recovery", || recovered(&testbed.history(), since))?;
    settle(testbed).map(|()| at)
}

fn inject(
    testbed: &Testbed,
    planned: &Planned,
    hosts: Vec<String>,
    random: StdRng,
    record: &mut Injected,
) -> Result<()> {
    let Planned { fault: name, target, seconds, after, expect, .. } = planned;
    let fault = faults::find(name)?;
    testbed.sleep(Duration::from_secs((*after).into()))?;
    let is_partial = planned.is_partial();
    testbed.progress.log(&format!("{name}: {target} ({}), {seconds} s", hosts.join(", ")));
    let (began, duration) = (testbed.now(), Duration::from_secs((*seconds).into()));
    let mut injection =
        Injection { testbed, hosts: &hosts, duration, is_partial, random, details: Vec::new() };
    let outcome = (fault.inject)(&mut injection);
    let hits_node = hosts.iter().any(|host| testbed.nodes.contains(host));
    let details = injection.details;
    let mut effects = fault.effects_on(*target, hits_node);
    if name == "rolling-restart" && !testbed.keep_old.is_empty() {
        // An agent of release 0.2.0 closes the sockets of Ingress when it stops.
        effects.push(Effect::RequestsFail);
    }
    if is_partial {
        // The invariant `containment` sets the limits for these effects.
        effects.extend([Effect::PodsReplaced, Effect::RequestsFail]);
    }
    *record = Injected {
        fault: name.clone(),
        hosts,
        details,
        effects,
        expect: *expect,
        began,
        ended: testbed.now(),
        ..Injected::default()
    };
    outcome.with_context(|| format!("fault {name}"))
}

fn choose_hosts(
    testbed: &Testbed,
    planned: &Planned,
    leader: &str,
    random: &mut StdRng,
) -> Vec<String> {
    let Planned { target, hosts, .. } = planned;
    let history = testbed.history();
    if !hosts.is_empty() {
        return hosts.clone();
    }
    if history.workloads == Workloads::Fenced
        && *target == Target::Worker
        && let Some(pod) = history.objects.last().and_then(|all| all.ready("journal").next())
    {
        return vec![pod.node.clone()];
    }
    if *target == Target::Hosts {
        return testbed.hosts().cloned().collect();
    }
    let candidates = if target.is_worker() { &testbed.workers } else { &testbed.servers };
    target.resolve(candidates, leader, random)
}

async fn record_hashes(testbed: &Testbed) -> Result<()> {
    let (mut revision, mut compacted, mut hashes) = (None, None, BTreeMap::new());
    for server in &testbed.servers {
        let mut client = testbed.etcd(server, 0).await?;
        // A linearizable read brings the member up to date.
        let read = bounded(client.get("/", None)).await?;
        let at = *revision.get_or_insert(read.header().context("no header")?.revision());
        let response = bounded(client.hash_kv(at)).await?;
        let from = response.compact_version();
        ensure!(*compacted.get_or_insert(from) == from, "compact revisions differ");
        hashes.insert(server.clone(), response.hash());
    }
    testbed.history().hashes.insert(revision.unwrap_or(0).cast_unsigned(), hashes);
    Ok(())
}
