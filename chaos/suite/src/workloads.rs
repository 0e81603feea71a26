//! Clients that use the cluster at a limited rate while faults run, and record what they observe.

pub(crate) mod apps;
mod budgets;
mod changes;
pub(crate) mod churn;
mod etcd;
mod fenced;
mod hosts;
mod kubernetes;
pub(crate) mod leases;
mod locks;
mod observers;
pub(crate) mod operator;
pub(crate) mod pool;
mod probes;
mod registers;
pub(crate) mod services;
pub(crate) mod steady;
pub(crate) mod usage;
mod watchers;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use futures::{FutureExt, future::BoxFuture};
use kontiki_base::tasks::{TaskKind, Tasks};
use kontiki_json::Value;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::{
    history::{Api, Generation, Workloads, generation},
    scenario::Scenario,
    testbed::Testbed,
};

/// The path of the namespace that has all objects.
pub(crate) const NAMESPACE: &str = "/api/v1/namespaces/chaos";

/// A task of a workload.
type Client = BoxFuture<'static, ()>;

/// What each task of a workload has.
struct Workload {
    testbed: Arc<Testbed>,
    random: StdRng,
    /// Percent of the usual rate of requests.
    load: u16,
}

impl Workload {
    fn any_server(&mut self) -> String {
        self.testbed.servers.choose(&mut self.random).expect("there are servers").clone()
    }

    /// Sleeps for about `milliseconds` at 100 % load, and proportionally less at a higher load.
    async fn throttle(&mut self, milliseconds: u64) {
        self.pause(milliseconds * 100 / u64::from(self.load)).await;
    }

    /// Sleeps until the next multiple of `milliseconds`, scaled by the load, so that tasks with the
    /// same period wake together.
    async fn tick(&self, milliseconds: u32) {
        let period = f64::from(milliseconds) / 10.0 / f64::from(self.load);
        tokio::time::sleep(Duration::from_secs_f64(period - self.testbed.now() % period)).await;
    }

    /// Sleeps for a random time that averages `milliseconds`.
    async fn pause(&mut self, milliseconds: u64) {
        let time = self.random.random_range(milliseconds / 2..=milliseconds * 3 / 2);
        tokio::time::sleep(Duration::from_millis(time)).await;
    }
}

/// Creates the objects that workloads need, and starts them.
pub(crate) fn start(
    testbed: &Arc<Testbed>,
    seed: u64,
    scenario: &Scenario,
    tasks: &Tasks,
) -> Result<()> {
    let mut seeds = StdRng::seed_from_u64(seed);
    let mut workload = || Workload {
        testbed: testbed.clone(),
        random: StdRng::from_rng(&mut seeds),
        load: scenario.load,
    };
    let mut all = Vec::new();
    if scenario.workloads == Workloads::All {
        all.extend(all_clients(testbed, scenario, &mut workload)?);
    } else {
        all.push(changes::watch(workload(), tasks)?);
        all.extend(steady::clients(testbed, &mut workload)?);
    }
    if scenario.workloads == Workloads::Fenced {
        all.extend(fenced::clients(testbed, &mut workload)?);
    }
    if testbed.has_partial_faults {
        all.extend(pool::clients(testbed)?);
    }
    for task in all {
        let task = tasks.shutdown().run_until_cancelled_owned(task).map(drop);
        tasks.spawn_infallible(TaskKind::vital("workload"), task);
    }
    Ok(())
}

fn all_clients(
    testbed: &Testbed,
    scenario: &Scenario,
    workload: &mut impl FnMut() -> Workload,
) -> Result<Vec<Client>> {
    create_objects(testbed)?;
    let mut all: Vec<Client> = vec![
        observers::objects(workload()).boxed(),
        observers::leader_leases(workload()).boxed(),
        hosts::disks(workload()).boxed(),
        leases::run(workload()).boxed(),
        locks::run(workload()).boxed(),
        locks::run(workload()).boxed(),
        operator::run(workload()).boxed(),
        budgets::run(workload()).boxed(),
    ];
    for server in &testbed.servers {
        all.push(observers::member(workload(), server.clone()).boxed());
        all.push(services::run(workload(), server.clone()).boxed());
        for api in Api::ALL {
            all.push(registers::run(workload(), api, server.clone()).boxed());
            all.push(
                watchers::run(workload(), all.len(), api, watchers::Mode::Pinned(server.clone()))
                    .boxed(),
            );
        }
    }
    for api in Api::ALL {
        all.push(watchers::run(workload(), all.len(), api, watchers::Mode::Moving).boxed());
    }
    for _ in 0..scenario.watchers {
        all.push(
            watchers::run(workload(), all.len(), Api::ConfigMaps, watchers::Mode::FailOver).boxed(),
        );
    }
    if !testbed.workers.is_empty() {
        apply(testbed, include_str!("workloads/apps.yaml"))?;
        all.extend([
            apps::rollouts(workload()).boxed(),
            apps::jobs(workload()).boxed(),
            apps::singleton(workload()).boxed(),
            hosts::containers(workload()).boxed(),
            probes::journal(workload()).boxed(),
        ]);
    }
    for worker in &testbed.workers {
        all.push(probes::node_port(workload(), worker.clone()).boxed());
        all.push(probes::client_pod(workload(), worker.clone()).boxed());
    }
    Ok(all)
}

/// The items of a list, and the generation of the cluster that had them.
async fn list(testbed: &Testbed, server: &str, path: &str) -> Result<(Generation, Vec<Value>)> {
    let mut list = testbed.get_json(server, path).await?;
    let revision = text(&list["metadata"]["resourceVersion"]).parse()?;
    Ok((generation(revision), kontiki_json::from_value(list["items"].take())?))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn apply(testbed: &Testbed, manifest: &str) -> Result<()> {
    let (server, path) = (&testbed.servers[0], "/run/manifest.yaml");
    std::fs::write(testbed.path(server, path)?, manifest)?;
    testbed.until("manifests to be applied", || {
        testbed.kontiki(server, &["apply", "-f", path]).map(drop)
    })
}

/// Creates the workloads' objects, and waits until every server serves the registers' custom
/// resource. Until then, a 404 would look like a missing key.
fn create_objects(testbed: &Testbed) -> Result<()> {
    let manifests = [
        include_str!("workloads/registers.yaml"),
        include_str!("workloads/operator.yaml"),
        &budgets::budget().to_string(),
    ];
    apply(testbed, &manifests.join("\n---\n"))?;
    let path = kubernetes::collection(Api::CustomResources);
    testbed.servers.iter().try_for_each(|server| {
        testbed.until("the custom resource", || {
            testbed.runtime.block_on(testbed.get(server, path)).map(drop)
        })
    })
}
