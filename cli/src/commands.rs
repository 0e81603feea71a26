//! The command line, and which crate runs each command.

mod agent;
mod completions;
mod help;
mod man_pages;
#[cfg(test)]
mod reference;
mod server;
mod volume;
mod volume_guard;

use std::{ffi::OsString, future::Future, path::Path, process::ExitCode};

use anyhow::{Context, Result};
use clap::{Parser, Subcommand};
use kontiki_backup::{backup, recover, restore, snapshot};
use kontiki_command::{
    block_on, error_line,
    output::{Closed, Output},
};
use kontiki_ctl::{apply, delete, describe, drain, get, logs, rollout, scale, uncordon, version};
use kontiki_envtest as envtest;
use kontiki_explain::{from_nginx, plan, why};
use kontiki_host::{doctor, installer, reset, support, systemd_watchdog, tools};
use kontiki_images::command as image;
use kontiki_import::command as import;
use kontiki_membership::commands::{member, node, pod_network, rotate, token};
use kontiki_upgrade::command as upgrade;

use crate::agent::hollow;

/// Kubernetes in one binary, highly available.
#[derive(Parser, Debug)]
#[command(name = "kontiki", version, about, max_term_width = 100, propagate_version = true)]
#[command(after_help = help::WAYS_TO_RESTORE, mut_subcommands = help::add_headings)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Run a server, with a worker in it
    Server(Box<server::Arguments>),
    /// Run a worker
    Agent(Box<agent::Arguments>),
    /// Tokens that let machines join
    #[command(subcommand)]
    Token(token::Verb),
    /// Members of the store
    #[command(subcommand)]
    Member(member::Verb),
    /// Names of nodes
    #[command(subcommand)]
    Node(node::Verb),
    /// Show or change how pods of different nodes reach each other
    PodNetwork(pod_network::Arguments),
    /// Archives of images on the nodes
    #[command(subcommand)]
    Image(image::Verb),
    /// List, move or adopt local volumes, or recover those of a lost node
    #[command(subcommand)]
    Volume(volume::Verb),
    /// Take, list, check or pin the backups that the servers keep, with volumes
    #[command(subcommand)]
    Backup(backup::Verb),
    /// Save the cluster's state to a file, or restore the whole cluster from a backup
    #[command(subcommand)]
    Snapshot(snapshot::Verb),
    /// Bring a namespace back from a backup, with its volumes
    Restore(restore::Arguments),
    /// Recover the cluster from one server's data after the others are lost
    Recover(recover::Arguments),
    /// Move a cluster of kubeadm or k3s to Kontiki, or back
    Import(import::Arguments),
    /// Write the cluster as a snapshot for etcd and keys for kubeadm, to leave Kontiki
    Export(Box<kontiki_export::Arguments>),
    /// Restart servers and agents with their new binary, one after the other
    Upgrade(upgrade::Arguments),
    /// Replace certificates, tokens and keys
    Rotate(rotate::Arguments),
    /// Remove this host's pods, network rules and data
    Reset(reset::Arguments),
    /// Check this host and the cluster, and say what to do
    Doctor(doctor::Arguments),
    /// Pack logs, metrics and settings, without secrets
    Support(support::Arguments),
    /// Explain why an object is as it is
    Why(why::Arguments),
    /// Show what an apply would change, and where its pods would run
    Plan(plan::Arguments),
    /// Report what would change if Kontiki took over from ingress-nginx
    FromIngressNginx(from_nginx::Arguments),
    /// Create objects from files, or update them
    Apply(apply::Arguments),
    /// Delete objects
    Delete(delete::Arguments),
    /// Show objects in detail, with their events
    Describe(describe::Arguments),
    /// List objects
    Get(get::Arguments),
    /// Print the logs of a container
    Logs(logs::Arguments),
    /// Follow, pause or undo the rollout of a Deployment
    #[command(subcommand)]
    Rollout(rollout::Verb),
    /// Change the number of replicas
    Scale(scale::Arguments),
    /// Move the pods off a node, starting their replacements first
    Drain(drain::Arguments),
    /// Let a drained node get pods again
    Uncordon(uncordon::Arguments),
    /// Run kubectl; on a server it needs no kubeconfig
    Kubectl(tools::Arguments),
    /// Run ctr with this node's containerd
    Ctr(tools::Arguments),
    /// Run the host's crictl with this node's containerd
    Crictl(tools::Arguments),
    /// Fill a folder for KUBEBUILDER_ASSETS, so that the tests of operators run on Kontiki
    Envtest(envtest::assets::Arguments),
    /// Stand in for etcd under envtest
    #[command(hide = true)]
    EnvtestEtcd(envtest::etcd::Arguments),
    /// Stand in for kube-apiserver under envtest
    #[command(hide = true)]
    EnvtestKubeApiserver(Box<envtest::apiserver::Arguments>),
    /// Run many agents without containers, for benchmarks of servers
    #[command(hide = true)]
    HollowAgents(Box<hollow::Arguments>),
    /// Read or delete settings for the install script and for packages
    #[command(hide = true, subcommand)]
    Installer(installer::Verb),
    /// Hold the freeze of a local volume for the agent
    #[command(hide = true)]
    VolumeGuard(volume_guard::Arguments),
    /// Work on the backups of a volume for a server or an agent
    #[command(hide = true)]
    VolumeRepository { image: Option<std::path::PathBuf> },
    /// Print the versions of this binary and of the server
    Version(version::Arguments),
    /// Print a completion script for a shell
    Completions(completions::Arguments),
    /// Write the man pages
    ManPages(man_pages::Arguments),
}

/// Runs the command of the process's command line.
pub(crate) fn run() -> ExitCode {
    let arguments = Arguments::parse_from(resolve_link(std::env::args_os().collect()));
    match dispatch(arguments.verb) {
        Ok(code) => code,
        Err(error) if error.is::<Closed>() => ExitCode::SUCCESS,
        Err(error) => {
            Output.note(&error_line(&error));
            ExitCode::FAILURE
        }
    }
}

/// Turns `kubectl get` into `kontiki kubectl get`.
fn resolve_link(mut words: Vec<OsString>) -> Vec<OsString> {
    let is_called = |name: &&str| words.first().is_some_and(|word| Path::new(word).ends_with(name));
    if let Some(name) = tools::NAMES.into_iter().find(is_called) {
        words.splice(..1, ["kontiki".into(), name.into()]);
    }
    words
}

fn dispatch(verb: Verb) -> Result<ExitCode> {
    // systemd's timeout is already running, and unpacking the bundled programs may outlast it.
    if matches!(verb, Verb::Server(_) | Verb::Agent(_)) {
        systemd_watchdog::start()?;
        // Containers inherit the mask, and their users must be able to read what a node prepares.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    }
    let done = |result: Result<()>| result.map(|()| ExitCode::SUCCESS);
    match verb {
        Verb::Server(arguments) => done(server::run(&arguments)),
        Verb::Agent(arguments) => done(agent::run(&arguments)),
        Verb::Token(verb) => done(block_on(token::run(verb))),
        Verb::Member(verb) => done(block_on(member::run(verb))),
        Verb::Node(verb) => done(block_on(node::run(verb))),
        Verb::PodNetwork(arguments) => done(block_on(pod_network::run(arguments))),
        Verb::Image(verb) => done(block_on(image::run(verb))),
        Verb::Volume(verb) => volume::run(verb),
        Verb::Backup(verb) => done(block_on(backup::run(verb))),
        Verb::Snapshot(verb) => done(block_on(snapshot::run(verb))),
        Verb::Recover(arguments) => done(recover::run(&arguments)),
        Verb::Restore(arguments) => block_on(restore::run(arguments)),
        Verb::Import(arguments) => block_on(import::run(arguments)),
        Verb::Export(arguments) => done(block_on(kontiki_export::run(*arguments))),
        Verb::Upgrade(arguments) => upgrade::run(arguments),
        Verb::Rotate(arguments) => rotate::run(arguments),
        Verb::Reset(arguments) => reset::run(arguments),
        Verb::Doctor(arguments) => doctor::run(arguments),
        Verb::Support(arguments) => support::run(arguments),
        Verb::Why(arguments) => why::run(arguments),
        Verb::Plan(arguments) => plan::run(arguments),
        Verb::FromIngressNginx(arguments) => from_nginx::run(arguments),
        Verb::Apply(arguments) => block_on(apply::run(arguments)),
        Verb::Delete(arguments) => block_on(delete::run(arguments)),
        Verb::Describe(arguments) => done(block_on(describe::run(arguments))),
        Verb::Get(arguments) => block_on(get::run(arguments)),
        Verb::Logs(arguments) => done(block_on(logs::run(arguments))),
        Verb::Rollout(verb) => block_on(rollout::run(verb)),
        Verb::Scale(arguments) => done(block_on(scale::run(arguments))),
        Verb::Drain(arguments) => done(block_on(drain::run(arguments))),
        Verb::Uncordon(arguments) => done(block_on(uncordon::run(arguments))),
        Verb::Kubectl(arguments) => tools::kubectl(&arguments),
        Verb::Ctr(arguments) => tools::ctr(&arguments),
        Verb::Crictl(arguments) => tools::crictl(&arguments),
        Verb::Envtest(arguments) => done(envtest::assets::run(&arguments)),
        Verb::EnvtestEtcd(arguments) => done(block_on(envtest::etcd::run(arguments))),
        Verb::EnvtestKubeApiserver(arguments) => done(envtest::apiserver::run(&arguments)),
        Verb::HollowAgents(arguments) => done(block_on(hollow::run(arguments))),
        Verb::Installer(verb) => done(installer::run(&verb)),
        Verb::VolumeGuard(arguments) => done(block_on(volume_guard::run(arguments))),
        Verb::VolumeRepository { image } => kontiki_repository::child::main(image),
        Verb::Version(arguments) => done(block_on(version::run(arguments))),
        Verb::Completions(arguments) => done(completions::run(&arguments)),
        Verb::ManPages(arguments) => done(man_pages::run(&arguments)),
    }
}

/// Runs a server or agent on all cores, and then ends its process.
fn daemon(
    running: impl Future<Output = Result<()>>,
    process: &kontiki_upgrade::Process,
    drain: &kontiki_ingress::drain::Drain,
    on_thread_start: fn(),
) -> Result<()> {
    /// How long to wait for blocking calls at exit. A call to a dead mount may never return.
    const BLOCKING_CALLS_MAX: std::time::Duration = std::time::Duration::from_secs(1);
    /// A busy thread looks at sockets and timers only after this many tasks. With Tokio's 61, a
    /// server that is short of CPU would read each message of its nodes late, and would not count
    /// that time as its delay.
    const TASKS_BETWEEN_POLLS: u32 = 5;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(TASKS_BETWEEN_POLLS)
        .on_thread_start(on_thread_start)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    systemd_watchdog::observe(runtime.handle());
    let outcome = runtime.block_on(running);
    if drain.has_connections() {
        drain.continue_in_child(|| {
            runtime.shutdown_timeout(BLOCKING_CALLS_MAX);
            crate::agent::allocator::release_freed();
        });
        return process.end(outcome);
    }
    let outcome = process.end(outcome);
    // No client waits here, so calls that are merely slow get more time.
    runtime.shutdown_timeout(BLOCKING_CALLS_MAX * 10);
    outcome
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn tools_get_all_their_arguments() {
        for start in ["kontiki kubectl", "/usr/local/bin/kubectl"] {
            for rest in ["--help", "--version", "-n a exec b -- sh -h"] {
                let words = start.split(' ').chain(rest.split(' ')).map(OsString::from).collect();
                let verb = Arguments::try_parse_from(resolve_link(words)).unwrap().verb;
                let rest: Vec<&str> = rest.split(' ').collect();
                let expected = format!("Kubectl(Arguments {{ arguments: {rest:?} }})");
                assert_eq!(format!("{verb:?}"), expected);
            }
        }
    }
}
