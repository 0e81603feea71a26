//! What gRPC costs the servers, compared with JSON over HTTP for the same pods.
//!
//! The protocols take turns, so that neither has the warmer server or the quieter machine.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;
use kontiki_base::tasks::Tasks;

use super::{
    ApiArgs,
    calls::{Pods, Protocol},
    create,
    watches::WATCH_TIMEOUT,
};
use crate::{
    connection::Connection,
    load::{Clients, Outcome},
    objects,
    process::Meter,
    report::Report,
    target::Target,
};

/// Each protocol has half of the turns, and is first as often as the other.
const TURNS: [Protocol; 4] = [Protocol::Http, Protocol::Grpc, Protocol::Grpc, Protocol::Http];

/// What is measured.
#[derive(Clone, Copy)]
enum Part {
    Apply,
    Get,
    List,
    WatchEvent,
}

const PARTS: [(Part, &str); 4] = [
    (Part::Apply, "apply"),
    (Part::Get, "get"),
    (Part::List, "list"),
    (Part::WatchEvent, "watch_event"),
];

/// The sums of one protocol's turns.
#[derive(Default)]
struct Sums {
    operations: usize,
    elapsed: Duration,
    cpu_seconds: f64,
}

struct Bench<'a> {
    target: &'a Target,
    args: &'a ApiArgs,
    namespace: &'a str,
    clients: &'a Clients,
    tasks: &'a Tasks,
}

/// Creates the pods, and measures every part with both protocols.
pub(super) async fn compare(
    target: &Target,
    args: &ApiArgs,
    namespace: &str,
    clients: &Clients,
    report: &mut Report,
    tasks: &Tasks,
) -> Result<()> {
    if args.pods == 0 {
        bail!("--grpc needs --pods above 0");
    }
    let bench = Bench { target, args, namespace, clients, tasks };
    let path = Pods { protocol: Protocol::Http, namespace }.path();
    let created = clients.run(args.pods, |connection, i| create(connection, &path, bench.pod(i)));
    report.add_count("pods", succeeded(created.await)?.0);
    let mut round = 0;
    for (part, name) in PARTS {
        let (mut http, mut grpc) = (Sums::default(), Sums::default());
        for protocol in TURNS {
            round += 1;
            let sums = if protocol == Protocol::Http { &mut http } else { &mut grpc };
            let turn = bench.turn(part, Pods { protocol, namespace }, round, sums);
            turn.await.with_context(|| format!("{name} over {protocol:?}"))?;
        }
        for (protocol, sums) in [("http", http), ("grpc", grpc)] {
            let operations = f64::from(u32::try_from(sums.operations)?);
            let rate = operations / sums.elapsed.as_secs_f64().max(1e-9);
            report.add(&format!("{protocol}_{name}_rate"), rate, "/s");
            if !args.pids.is_empty() {
                let cpu = sums.cpu_seconds * 1e6 / operations.max(1.0);
                report.add(&format!("{protocol}_{name}_cpu"), cpu, "us/op");
            }
        }
    }
    Ok(())
}

impl Bench<'_> {
    fn name(&self, number: usize) -> String {
        format!("pod-{}", number % self.args.pods)
    }

    fn pod(&self, number: usize) -> kontiki_json::Value {
        objects::pod(self.namespace, &self.name(number), objects::LABEL, "100m", "128Mi")
    }

    /// Applies whole pods with a new annotation, so that each apply is a write.
    async fn apply(&self, pods: Pods<'_>, round: usize, count: usize) -> Result<(usize, Duration)> {
        let apply = |connection, i| {
            let mut pod = self.pod(i);
            pod["metadata"]["annotations"]["example.com/write"] = format!("{round}-{i}").into();
            pods.apply(connection, self.name(i), Bytes::from(pod.to_string()))
        };
        succeeded(self.clients.run(count, apply).await)
    }

    async fn turn(&self, part: Part, pods: Pods<'_>, round: usize, sums: &mut Sums) -> Result<()> {
        let (args, half) = (self.args, |count: usize| count.div_ceil(2));
        let mut meter = Meter::start(&args.pids)?;
        let (operations, elapsed) = match part {
            Part::Apply => self.apply(pods, round, half(args.creates)).await?,
            Part::Get => {
                let get = |connection, i| pods.get(connection, self.name(i));
                succeeded(self.clients.run(half(args.gets), get).await)?
            }
            Part::List => {
                let began = std::time::Instant::now();
                for _ in 0..half(args.lists) {
                    pods.list(self.clients.one()?).await?;
                }
                (half(args.lists), began.elapsed())
            }
            Part::WatchEvent => self.watch(pods, round, &mut meter).await?,
        };
        sums.cpu_seconds += meter.cpu_seconds()?;
        sums.operations += operations;
        sums.elapsed += elapsed;
        Ok(())
    }

    /// Sends writes over HTTP until all watchers have their events. The meter starts again once
    /// they are connected.
    async fn watch(
        &self,
        pods: Pods<'_>,
        round: usize,
        meter: &mut Meter,
    ) -> Result<(usize, Duration)> {
        let (mut one, first) = (self.clients.one()?, format!("{}?limit=1", pods.path()));
        let list = one.call(Method::GET, &first, None).await?.success()?.json()?;
        let from = list["metadata"]["resourceVersion"].as_str().context("a list has a version")?;
        let mut watches = Vec::new();
        for watcher in 0..self.args.watchers {
            let server = self.target.server(watcher);
            let mut connection = Connection::open(server, &self.target.tls, self.tasks).await?;
            watches.push((pods.watch(&mut connection, from).await?, connection));
        }
        *meter = Meter::start(&self.args.pids)?;
        let (began, writes) = (std::time::Instant::now(), self.args.watched_writes.div_ceil(2));
        let seen = try_join_all(watches.iter_mut().map(|(events, _)| async move {
            for _ in 0..writes {
                let next = tokio::time::timeout(WATCH_TIMEOUT, events.next()).await;
                next.context("an event is missing")??;
            }
            anyhow::Ok(())
        }));
        let writer = Pods { protocol: Protocol::Http, ..pods };
        tokio::try_join!(self.apply(writer, round, writes), seen)?;
        Ok((writes * self.args.watchers, began.elapsed()))
    }
}

/// The number of operations and their time. Errors would falsify the comparison.
fn succeeded(outcome: Outcome) -> Result<(usize, Duration)> {
    match outcome.first_error {
        Some(error) => bail!("{} errors, the first: {error}", outcome.errors),
        None => Ok((outcome.latencies.len(), outcome.elapsed)),
    }
}
