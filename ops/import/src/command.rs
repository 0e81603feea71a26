//! The command line of `kontiki import`.

use std::{path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Args, Subcommand};
use kontiki_command::session::ConnectionArguments;
use kontiki_import_plan::Choices;

use crate::{back, finish, first_server, node, pause, rehearsal};

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Arguments {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// Only say whether the cluster of a kubeconfig would work on Kontiki, and what would differ
    #[arg(long)]
    check: bool,
    /// Kubeconfig for --check [default: $KUBECONFIG, then ~/.kube/config]
    #[arg(long, value_name = "FILE", requires = "check")]
    kubeconfig: Option<PathBuf>,
    /// Context of that kubeconfig
    #[arg(long, value_name = "NAME", requires = "check")]
    context: Option<String>,
    /// Only import into this new folder, and serve it in isolation until Ctrl-C
    #[arg(long, value_name = "DIR", conflicts_with = "check")]
    rehearse: Option<PathBuf>,
    /// Replace the network plugin by Kontiki's pod network in this mode [default: a plugin that runs as pods stays]
    #[arg(long, value_name = "MODE")]
    pod_network: Option<String>,
    /// Differences to accept, by the names that a refusal gives
    #[arg(long, value_name = "NAMES", value_delimiter = ',', conflicts_with_all = ["check", "rehearse"])]
    accept: Vec<String>,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Stop the old control plane on this host, before the import on another
    Pause(pause::PauseArguments),
    /// Take this node over, which restarts its pods
    Node(node::Arguments),
    /// Let all nodes that wait in `import node --wait` switch at once
    Switch(finish::SwitchArguments),
    /// Show the nodes that wait, and what going back would lose
    Status(Cluster),
    /// End the move, after which there is no way back but an export
    Finish(finish::Arguments),
    /// Give this host back to the old cluster; the first server goes last
    Back(back::Arguments),
    /// Start the old control plane on this host again, after `pause`
    Resume(pause::ResumeArguments),
    #[command(name = pause::lease::VERB, hide = true)]
    KeepLease,
}

#[derive(Args, Debug)]
struct Cluster {
    #[command(flatten)]
    connection: ConnectionArguments,
}

pub async fn run(arguments: Arguments) -> Result<ExitCode> {
    let choices = Choices { pod_network: arguments.pod_network };
    if arguments.check {
        let connection = ConnectionArguments::of_user(arguments.kubeconfig, arguments.context);
        return kontiki_import_plan::check(&connection.open()?, &choices).await;
    }
    match (arguments.verb, arguments.rehearse) {
        (None, Some(folder)) => rehearsal::run(&folder, &choices).await,
        (None, None) => Box::pin(first_server::run(&choices, &arguments.accept)).await,
        (Some(Verb::Pause(arguments)), _) => Box::pin(pause::pause(arguments)).await,
        (Some(Verb::Node(arguments)), _) => Box::pin(node::run(arguments)).await,
        (Some(Verb::Switch(arguments)), _) => finish::switch(arguments).await,
        (Some(Verb::Status(cluster)), _) => finish::status(&cluster.connection.open()?).await,
        (Some(Verb::Finish(arguments)), _) => finish::run(arguments).await,
        (Some(Verb::Back(arguments)), _) => Box::pin(back::run(arguments)).await,
        (Some(Verb::Resume(arguments)), _) => pause::resume(arguments).await,
        (Some(Verb::KeepLease), _) => Box::pin(pause::lease::keep()).await,
    }?;
    Ok(ExitCode::SUCCESS)
}
