//! `kontiki upgrade`: moves servers and agents to the binary that is installed on their hosts.
//!
//! It holds the [`lock`], asks the hosts of the [`cluster`] what they have, makes a [`plan`], runs the
//! [`preflight`], and takes its [`steps`] while it checks the cluster's [`health`]. Hosts keep all
//! state, so another command can go on where this one has ended.

mod cluster;
mod health;
mod lock;
mod plan;
pub(crate) mod preflight;
mod steps;

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Args, Subcommand};
use kontiki_base::tasks::Tasks;
use kontiki_command::{
    block_on, output::Output, parse_duration, render::columns, session::ConnectionArguments,
};
use kontiki_config::{CommonSettings, start_logging};

use self::{
    cluster::Cluster,
    lock::Lock,
    plan::{Direction, Plan},
    steps::Steps,
};
use crate::{signals::Signals, watchdog};

/// How long the command may take to remove its lock and annotations.
const CLEAN_UP_MAX: Duration = Duration::from_secs(60);

#[derive(Args, Debug)]
#[command(disable_help_subcommand = true)]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Only show what would be restarted
    #[arg(long)]
    dry_run: bool,
    /// Go back to the binaries from before the last upgrade
    #[arg(long)]
    rollback: bool,
    /// How long a host may take to be ready again, before it goes back to the old binary
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "25s")]
    timeout: Duration,
    /// How long the cluster has to stay healthy after each restart
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15s")]
    settle: Duration,
    /// Go on although pods of a restarted node fail
    #[arg(long)]
    ignore_pods: bool,
    /// Objects that the new release may stop, by the names that a refusal gives
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    accept: Vec<String>,
    #[command(subcommand)]
    internal: Option<Internal>,
}

#[derive(Subcommand, Debug)]
enum Internal {
    #[command(hide = true)]
    Watchdog(watchdog::Arguments),
}

pub fn run(mut arguments: Arguments) -> Result<ExitCode> {
    if let Some(Internal::Watchdog(arguments)) = arguments.internal.take() {
        // It may become the service, whose containers get this limit.
        let _ = kontiki_base::open_files::restore();
        start_logging(&CommonSettings::default())?;
        return block_on(watchdog::run(arguments)).map(|()| ExitCode::SUCCESS);
    }
    let timeout = arguments.timeout;
    ensure!(
        (1..=3600).contains(&timeout.as_secs()),
        "--timeout {timeout:?} must be between 1s and 1h"
    );
    block_on(with_lock(&arguments)).map(|()| ExitCode::SUCCESS)
}

async fn with_lock(arguments: &Arguments) -> Result<()> {
    let client = arguments.connection.open()?.client;
    cluster::members(&client).await.context("cannot ask for the members as an administrator")?;
    let lock = Lock::acquire(&client).await?;
    let (tasks, mut signals) = (Tasks::new(), Signals::listen()?);
    let cluster = Cluster::watch(&client, &lock, arguments.timeout, &tasks);
    let outcome = tokio::select! { biased;
        lost = lock.keep() => return Err(lost),
        _ = signals.stopped(&tasks) => Err(anyhow!(
            "interrupted; go on with `kontiki upgrade`, or back with `kontiki upgrade --rollback`"
        )),
        outcome = Box::pin(upgrade(&cluster, arguments)) => outcome,
    };
    // What is left does no harm: the next command takes it over.
    let _ = tokio::time::timeout(CLEAN_UP_MAX, async {
        cluster.remove_annotations().await;
        lock.release().await;
    })
    .await;
    outcome
}

async fn upgrade(cluster: &Cluster<'_>, arguments: &Arguments) -> Result<()> {
    cluster.synced().await?;
    let direction = if arguments.rollback { Direction::Back } else { Direction::Forward };
    let members = cluster.healthy_members(direction).await.context("nothing was restarted")?;
    let plan = Plan::new(cluster.inspect(&members).await?, direction, &members);
    Output.data(&columns(&plan.table()))?;
    for note in plan.notes() {
        Output.note(&note);
    }
    plan.check_servers()?;
    if let Some(release) = plan.upgraded_release() {
        preflight::run(cluster.client, &release, &arguments.accept).await?;
    }
    if arguments.dry_run {
        return plan.check_binaries();
    }
    let steps = Steps {
        cluster,
        timeout: arguments.timeout,
        settle: arguments.settle,
        checks_pods: !arguments.ignore_pods,
    };
    match direction {
        Direction::Forward => steps.upgrade(&plan).await?,
        Direction::Back => steps.roll_back(&plan).await?,
    }
    plan.check_agents()
}
