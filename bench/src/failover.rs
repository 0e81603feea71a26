//! Measures how long a client of the API cannot write after the leader has lost power.
//!
//! The clients have no timers of their own and no list of servers, so they wait as long as the
//! cluster and TCP make them wait.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use kontiki_base::tasks::Tasks;
use kontiki_lab::cluster::{API_PORT, Cluster};
use kontiki_testkit::Wait;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    cluster::leader, connection::Connection, latency::Latencies, objects, report::Report,
    target::Target,
};

const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// The address that the leader holds for the API.
const VIP: &str = "10.99.0.100";
const STEP_MAX: Duration = Duration::from_mins(1);
/// A host that has returned gets this time to catch up.
const REST: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, clap::Args)]
pub struct FailoverArgs {
    /// The binary to measure
    #[arg(long, value_name = "FILE")]
    kontiki: PathBuf,
    /// How often the leader loses power
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    cuts: u16,
}

/// Starts three servers with agents, and prints the median and the longest wait of each client.
pub async fn run(args: FailoverArgs) -> Result<()> {
    spawn_blocking(move || {
        let cluster = Cluster::builder()
            .binary(std::path::absolute(&args.kontiki)?)
            .servers(SERVERS.len())
            .agents_on(&SERVERS)
            .server_flags(&[&format!("--vip={VIP}")])
            .start()?;
        cluster.run(async |cluster| measure(cluster, args.cuts).await)?.print()
    })
    .await?
}

async fn measure(cluster: &Cluster, cuts: u16) -> Result<Report> {
    let tasks = Tasks::new();
    let target = Target::of_lab(cluster)?;
    let mut at_follower = Latencies::default();
    let mut at_vip = Latencies::default();
    for _ in 0..cuts {
        sleep(REST).await;
        let lost = leader(cluster)?;
        let follower = SERVERS.into_iter().find(|name| *name != lost).context("a follower")?;
        let follower = cluster.lab().host(follower)?.address().to_string();
        let mut first = Writer::connect(&target, &follower, &tasks).await?;
        let mut second = Writer::connect(&target, VIP, &tasks).await?;
        let began = Instant::now();
        // Powering off waits for the host's processes to end, so the link goes first.
        cluster.lab().set_link(&lost, false)?;
        let (first_end, second_end) = tokio::try_join!(first.write(), second.write())?;
        at_follower.record(first_end - began);
        at_vip.record(second_end - began);
        cluster.lab().power_off(&lost)?;
        cluster.power_on(&lost)?;
        let returned = cluster.lab().host(&lost)?.address().to_string();
        Writer::connect(&target, &returned, &tasks).await?;
        cluster.eventually("the host is back", STEP_MAX, async || cluster.check_formed()).await?;
        ensure!(leader(cluster)? != lost, "{lost} still leads after it has lost power");
    }
    let mut report = Report::new("failover");
    for (client, waits) in [("follower", at_follower), ("vip", at_vip)] {
        report.add(&format!("{client}_p50"), waits.percentile(50).as_secs_f64(), "s");
        report.add(&format!("{client}_max"), waits.max().as_secs_f64(), "s");
    }
    Ok(report)
}

/// A client of one address, which connects again after a failure.
struct Writer<'a> {
    target: &'a Target,
    address: String,
    tasks: &'a Tasks,
    connection: Option<Connection>,
}

impl<'a> Writer<'a> {
    /// Returns a client whose connection has carried a write.
    async fn connect(target: &'a Target, address: &str, tasks: &'a Tasks) -> Result<Writer<'a>> {
        let mut writer = Writer { target, address: address.to_owned(), tasks, connection: None };
        writer.write().await?;
        Ok(writer)
    }

    /// Writes until one write is acknowledged, and returns when that was.
    async fn write(&mut self) -> Result<Instant> {
        let wait = Wait::new(format!("{} takes a write", self.address), STEP_MAX);
        let wait = wait.every(RETRY_INTERVAL);
        while let Err(error) = timeout(STEP_MAX, self.attempt()).await.context("no answer")? {
            wait.again(error).await?;
        }
        Ok(Instant::now())
    }

    async fn attempt(&mut self) -> Result<()> {
        let server = format!("{}:{API_PORT}", self.address);
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&server, &self.target.tls, self.tasks).await?,
        };
        // A failed write may have happened, so each attempt has a name of its own.
        let name = format!("write-{:x}", rand::random::<u64>());
        let object = objects::config_map("default", &name, 256);
        connection.create("/api/v1/namespaces/default/configmaps", &object).await?.success()?;
        self.connection = Some(connection);
        Ok(())
    }
}
