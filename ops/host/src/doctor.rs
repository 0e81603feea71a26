//! `kontiki doctor`: checks this host and the cluster, and says what is wrong and what to do.
//!
//! Checks run concurrently, each with a deadline. They read, and pure functions judge what was read.
//! Those of the host need no cluster, and those of the cluster no node on this host.

mod backups;
mod cluster;
mod files;
mod firewall;
mod host;
pub(super) mod installation;
mod kubelet_mount;
mod members;
mod network_managers;
mod objects;
pub(super) mod report;

use std::{path::PathBuf, process::ExitCode, sync::Arc, time::Duration};

use anyhow::{Result, anyhow};
use clap::{Args, ValueEnum};
use futures::future::join_all;
use kontiki_command::{block_on, output::Output, parse_duration, session::ConnectionArguments};

use self::{
    installation::{Installation, Role},
    report::{Check, Finding, Outcome, Report},
};

#[derive(Args, Debug)]
#[command(after_help = "Exit code: 1 if there is an error, 0 otherwise, also with warnings.")]
pub struct Arguments {
    #[command(flatten)]
    subject: Subject,
    /// Check only this host, or only the cluster
    #[arg(long, value_enum)]
    only: Option<Scope>,
    /// Deadline of each check
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "15s")]
    timeout: Duration,
    /// List the checks that have passed, too
    #[arg(short, long)]
    verbose: bool,
    /// How to print the result
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

/// The host and the cluster to look at.
#[derive(Args, Clone, Debug)]
pub(super) struct Subject {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Configuration file of this host's server or agent [default: that of the running process,
    /// then /etc/kontiki/config.yaml]
    #[arg(long, env = "KONTIKI_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// What this host is to run [default: what it runs or ran, otherwise a server]
    #[arg(long, value_enum)]
    role: Option<Role>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Scope {
    Host,
    Cluster,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    let Arguments { subject, only, timeout, verbose, output } = arguments;
    let report = block_on(async { Ok(subject.find(timeout).await.examine(only, timeout).await) })?;
    match output {
        Some(Format::Json) => Output.line(&format!("{:#}", kontiki_json::to_value(&report)?))?,
        None => Output.data(&report.render(verbose))?,
    }
    Ok(if report.has_errors() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// What was found of a [`Subject`].
pub(super) struct Environment {
    /// `None` on a machine that only has a kubeconfig.
    pub host: Option<Result<Arc<Installation>>>,
    pub connection: ConnectionArguments,
}

impl Subject {
    pub(crate) async fn find(&self, timeout: Duration) -> Environment {
        let subject = self.clone();
        let found = on_thread(timeout, move || {
            Installation::find(
                subject.connection.data_dir(),
                subject.config.as_deref(),
                subject.role,
            )
        });
        let host = found.await.and_then(|found| found).map(Arc::new);
        let connection = match &host {
            Ok(host) => self.connection.with_data_dir(&host.data_dir),
            Err(_) => self.connection.clone(),
        };
        let is_asked = self.role.is_some() || self.config.is_some() || !connection.has_kubeconfig();
        let is_node =
            host.as_ref().map_or(true, |host| host.state.is_some() || host.process.is_some());
        Environment { host: (is_asked || is_node).then_some(host), connection }
    }
}

impl Environment {
    pub(super) async fn examine(&self, only: Option<Scope>, timeout: Duration) -> Report {
        let host = async {
            match &self.host {
                _ if only == Some(Scope::Cluster) => Vec::new(),
                Some(Ok(host)) => Box::pin(host_checks(host, timeout)).await,
                Some(Err(error)) => {
                    vec![Check::new("host", Outcome::Found(vec![unreadable(error)]))]
                }
                None => {
                    let why = "this host is no node; --role checks whether it can be one";
                    vec![Check::new("host", Outcome::Skipped(why.to_owned()))]
                }
            }
        };
        let cluster = async {
            match only {
                Some(Scope::Host) => Vec::new(),
                _ => Box::pin(cluster::checks(self, timeout)).await,
            }
        };
        let (mut checks, cluster) = futures::join!(host, cluster);
        checks.extend(cluster);
        Report::new(checks)
    }
}

/// Converts a failure to read this host's installation to a finding. Missing permission is only a
/// warning, because the user can still check the cluster.
fn unreadable(error: &anyhow::Error) -> Finding {
    let cause = error.root_cause().downcast_ref::<std::io::Error>();
    match cause.map(std::io::Error::kind) {
        Some(std::io::ErrorKind::PermissionDenied) => {
            Finding::warning(format!("this host was not checked: {error:#}"), "run this as root")
        }
        _ => Finding::error(
            format!("{error:#}"),
            "correct that; it also keeps Kontiki from starting",
        ),
    }
}

async fn host_checks(host: &Arc<Installation>, timeout: Duration) -> Vec<Check> {
    let run = async |(name, check): &(&'static str, host::HostCheck)| {
        let (host, check) = (host.clone(), *check);
        let outcome = on_thread(timeout, move || check(&host)).await.unwrap_or_else(|error| {
            let remedy = "look for a disk or a mount that does not respond, or raise --timeout";
            Outcome::Found(vec![Finding::error(format!("the check has {error}"), remedy)])
        });
        Check::new(name, outcome)
    };
    join_all(host::CHECKS.iter().map(run)).await
}

/// Runs work that may block for ever, as on a dead disk. Its thread is not waited for: it ends with the
/// process.
pub(super) async fn on_thread<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    let result = tokio::time::timeout(timeout, receiver).await;
    result.ok().and_then(Result::ok).ok_or_else(|| anyhow!("no result within {timeout:?}"))
}
