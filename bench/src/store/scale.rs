//! Speed by the number of keys: the same load with a hundred thousand keys and with millions.
//!
//! ```text
//! one cluster keeps 100 thousand keys ─┐
//!                                      ├─ gets and puts by turns, at each size
//! another grows to 1 and 10 million ───┘
//! ```
//!
//! Whether the files are in the page cache depends on the machine and on what it did before, so the
//! large cluster is measured both ways. At the end one of its members is killed and started again.

use std::{
    io::Write,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use kontiki_base::tasks::Tasks;
use kontiki_json::json;
use kontiki_testkit::Wait;

use super::{
    compare::ProductArgs,
    drive,
    host::{self, PageCache},
    members::{Cluster, Member},
    random::{Random, Values},
    requests::{self, Keys},
    side::Side,
};
use crate::{
    load::Outcome,
    report::{figure, mebibytes},
};

/// Clients of the measured load.
const CLIENTS: usize = 64;
/// Numbers of keys to measure at: the baseline, the one for comparing memory, and the largest.
const SMALL: u64 = 100_000;
const MIDDLE: u64 = 1_000_000;
const LARGE: u64 = 10_000_000;
/// How long a restarted member may take.
const RESTART_MAX: Duration = Duration::from_secs(120);
/// How long flushes and compactions after writes may take. The members are idle when together they use
/// less than this part of a core in a period.
const SETTLE_MAX: Duration = Duration::from_secs(600);
const SETTLE_PERIOD: Duration = Duration::from_secs(1);
const SETTLED_LOAD: f64 = 0.08;

/// What to measure.
#[derive(Clone, Debug, clap::Args)]
pub struct ScaleArgs {
    #[command(flatten)]
    /// Products to measure. A peer gets a million keys, for comparing memory.
    pub products: ProductArgs,
    /// The largest number of keys
    #[arg(long, default_value_t = LARGE)]
    pub keys: u64,
    /// Turns of puts at each size
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    pub turns: u16,
    /// Seconds of each turn
    #[arg(long, default_value_t = 10.0)]
    pub seconds: f64,
}

/// A row of the table: a cluster in one condition, and the sum of its turns.
struct Row<'a> {
    cluster: &'a Cluster,
    keys: Keys,
    page_cache: PageCache,
    puts: Outcome,
    /// Puts a second, of each turn.
    rates: Vec<f64>,
    gets: Outcome,
    /// What the members used for the puts, until they were idle again.
    cpu_seconds: f64,
}

pub async fn run(args: &ScaleArgs, tasks: &Tasks) -> Result<()> {
    let directory = args.products.directory();
    let mut out = std::io::stdout();
    writeln!(out, "{}. {CLIENTS} clients; values of 256 B.\n", host::describe(&directory)?)?;
    writeln!(
        out,
        "| side, keys | page cache | puts/s | p99 ms | CPU µs/put | gets/s | p99 ms | RSS MiB | \
         anonymous MiB | disk MiB |\n|---|---|---:|---:|---:|---:|---:|---:|---:|---:|"
    )?;
    for (number, product) in args.products.products().iter().enumerate() {
        let baseline = Cluster::start(product, &directory, tasks).await?;
        let mut cluster = Cluster::start(product, &directory, tasks).await?;
        load(&baseline.side()?, 0, SMALL, tasks).await?;
        let last = if number == 0 { args.keys } else { args.keys.min(MIDDLE) };
        let (mut from, mut seed) = (0, 0);
        for keys in [MIDDLE, LARGE].into_iter().filter(|keys| *keys < last).chain([last]) {
            load(&cluster.side()?, std::mem::replace(&mut from, keys), keys, tasks).await?;
            let mut rows = [
                Row::new(&baseline, SMALL, PageCache::Warm),
                Row::new(&cluster, keys, PageCache::Warm),
                Row::new(&cluster, keys, PageCache::Cold),
            ];
            take_turns(&mut rows, args, &mut seed, tasks).await?;
            for row in &rows {
                row.print(tasks).await?;
            }
        }
        let restart = restart(&mut cluster, tasks).await?;
        let name = product.name();
        writeln!(
            out,
            "\n{name}: a killed member with {last} keys serves again after {restart:.2?}."
        )?;
        let line = json!({"bench": "store restart", "side": name, "s": restart.as_secs_f64()});
        writeln!(std::io::stderr(), "{line}")?;
    }
    Ok(())
}

fn keys_of(count: u64) -> Keys {
    Keys { prefix: "bench/scale/", count, bytes: 256 }
}

/// Loads up to `count` keys.
async fn load(side: &Side, from: u64, count: u64, tasks: &Tasks) -> Result<()> {
    let connections = side.connect(side.endpoints.len(), tasks).await?;
    keys_of(count).load(&connections, &Values::default(), from).await?;
    wait_until_idle(side, tasks).await
}

/// Each turn has a seed of its own: the keys of an earlier one would be cached.
async fn take_turns(
    rows: &mut [Row<'_>],
    args: &ScaleArgs,
    seed: &mut u64,
    tasks: &Tasks,
) -> Result<()> {
    let (during, values) = (Duration::from_secs_f64(args.seconds), Values::default());
    for turn in 0..=args.turns {
        for row in &mut *rows {
            *seed += 1;
            let (side, keys, seed) = (row.cluster.side()?, row.keys, *seed);
            for member in &row.cluster.members {
                row.page_cache.prepare(member.directory())?;
            }
            let connections = drive::connections_for(CLIENTS, side.endpoints.len());
            let connections = side.connect(connections, tasks).await?;
            if turn == 0 {
                row.gets = drive::run(&connections, CLIENTS, during, async |grpc, random| {
                    requests::get_any(grpc, &keys, false, random.mixed_with(seed)).await
                })
                .await?;
                continue;
            }
            let before = side.reading(tasks).await?.cpu_seconds;
            let puts = drive::run(&connections, CLIENTS, during, async |grpc, random| {
                requests::put_any(grpc, &keys, &values, random.mixed_with(seed)).await
            });
            let puts = puts.await?;
            row.rates.push(puts.rate());
            row.puts.add(puts);
            wait_until_idle(&side, tasks).await?;
            row.cpu_seconds += side.reading(tasks).await?.cpu_seconds - before;
        }
    }
    Ok(())
}

async fn wait_until_idle(side: &Side, tasks: &Tasks) -> Result<()> {
    let began = Instant::now();
    loop {
        let before = side.reading(tasks).await?.cpu_seconds;
        tokio::time::sleep(SETTLE_PERIOD).await;
        let used = side.reading(tasks).await?.cpu_seconds - before;
        if used < SETTLED_LOAD * SETTLE_PERIOD.as_secs_f64() || began.elapsed() > SETTLE_MAX {
            return Ok(());
        }
    }
}

impl Row<'_> {
    fn new(cluster: &Cluster, keys: u64, page_cache: PageCache) -> Row<'_> {
        let (puts, rates, gets) = Default::default();
        Row { cluster, keys: keys_of(keys), page_cache, puts, rates, gets, cpu_seconds: 0.0 }
    }

    /// Prints it as markdown and as JSON, with the memory and disk of one member.
    async fn print(&self, tasks: &Tasks) -> Result<()> {
        let Row { cluster, puts, gets, .. } = self;
        let side = cluster.side()?;
        let reading = side.reading(tasks).await?;
        let disk = cluster.members.iter().map(Member::disk_bytes).sum();
        let members = u64::try_from(cluster.members.len())?;
        let [rss, anonymous, disk] =
            [reading.rss, reading.anonymous, disk].map(|bytes| mebibytes(bytes / members));
        let cpu = self.cpu_seconds * 1e6 / f64::from(u32::try_from(puts.latencies.len().max(1))?);
        let p99 = |outcome: &Outcome| outcome.latencies.percentile(99).as_secs_f64() * 1e3;
        let cells = [puts.rate(), p99(puts), cpu, gets.rate(), p99(gets), rss, anonymous, disk];
        let (name, keys, page_cache) = (side.name, self.keys.count, self.page_cache.name());
        let cells = cells.map(figure).join(" | ");
        writeln!(std::io::stdout(), "| {name}, {keys} | {page_cache} | {cells} |")?;
        let line = json!({
            "bench": "store scale", "side": name, "keys": keys, "page_cache": page_cache,
            "row": format!("{keys} {page_cache}"),
            "puts_per_s": puts.rate(), "put_errors": puts.errors, "put_cpu_us_per_op": cpu,
            "puts_per_s_by_turn": self.rates.clone(),
            "gets_per_s": gets.rate(), "get_errors": gets.errors,
            "rss_mib": rss, "anonymous_mib": anonymous, "disk_mib": disk,
        });
        Ok(writeln!(std::io::stderr(), "{line}")?)
    }
}

/// Kills a follower, starts it again, and measures until it answers a linearizable read.
async fn restart(cluster: &mut Cluster, tasks: &Tasks) -> Result<Duration> {
    let leader = cluster.side()?.leader(tasks).await?;
    let follower = (leader + 1) % cluster.members.len();
    cluster.members[follower].kill()?;
    let began = Instant::now();
    cluster.members[follower].start()?;
    let side = cluster.side()?;
    let alone = Side { endpoints: vec![side.endpoints[follower].clone()], ..side };
    let wait = Wait::new("the member is back", RESTART_MAX).every(Duration::from_millis(5));
    loop {
        let read = async {
            let connection = alone.connect(1, tasks).await?.pop().context("one")?;
            requests::get_any(&connection, &keys_of(1), false, Random::new(0, 0)).await
        };
        match tokio::time::timeout(RESTART_MAX, read).await? {
            Ok(()) => return Ok(began.elapsed()),
            Err(error) => wait.again(error).await?,
        }
    }
}
