//! `kontiki-upstream`: compares Kontiki with Kubernetes.

use std::{io::Write, path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Args, Parser};
use kontiki_upstream::{
    e2e, gateway, kept, moving, rights, say, sequences,
    server::{Pair, Server},
};

/// Compares Kontiki with Kubernetes. The exit code is 1 for a difference and 2 for an error
#[derive(Parser)]
enum Command {
    /// Send generated sequences of writes to two API servers and compare their answers
    Sequences {
        #[command(flatten)]
        servers: Servers,
        #[command(flatten)]
        options: sequences::Options,
    },
    /// Compare what two API servers allow to users, nodes and service accounts
    Rights(Servers),
    /// Send the kept sequences to one API server, and compare with the answers of Kubernetes 1.36
    Kept {
        /// Kubeconfig with an administrator's certificate
        kubeconfig: PathBuf,
    },
    /// Run the e2e suite of Kubernetes on three servers and their workers in the lab
    E2e(e2e::Options),
    /// Run the conformance suite of Gateway API on one server and two workers in the lab
    Gateway(gateway::Options),
    /// Move clusters of upstream's programs to Kontiki and back, in the lab
    Moving(moving::Options),
    /// The conversion webhook of `moving`, which runs it as a pod
    #[command(hide = true)]
    ConvertWidgets { keys: PathBuf },
}

#[derive(Args)]
struct Servers {
    /// Kubeconfig with an administrator's certificate for the server that is taken to be right
    reference: PathBuf,
    /// The same for the server that is judged
    judged: PathBuf,
}

impl Servers {
    fn connect(&self) -> Result<Pair> {
        Ok(Pair { reference: Server::new(&self.reference)?, judged: Server::new(&self.judged)? })
    }
}

fn main() -> ExitCode {
    kontiki_base::tls::install_provider();
    match run(Command::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "kontiki-upstream: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs a subcommand, and returns whether it found no differences or failures.
fn run(command: Command) -> Result<bool> {
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    match command {
        Command::Sequences { servers, options } => runtime()?.block_on(async {
            let report = sequences::compare(&servers.connect()?, &options).await?;
            say(&report.to_string());
            Ok(report.findings.is_empty())
        }),
        Command::Rights(servers) => runtime()?.block_on(async {
            let report = rights::compare(&servers.connect()?).await?;
            say(&report.to_string());
            Ok(report.differences.is_empty())
        }),
        Command::Kept { kubeconfig } => runtime()?.block_on(async {
            let surprises = kept::check(&Server::new(&kubeconfig)?).await?;
            surprises.iter().for_each(|line| say(line));
            Ok(surprises.is_empty())
        }),
        Command::E2e(options) => e2e::run(&options),
        Command::Gateway(options) => gateway::run(&options),
        Command::Moving(options) => moving::run(&options),
        Command::ConvertWidgets { keys } => {
            runtime()?.block_on(moving::convert_widgets(&keys)).map(|()| true)
        }
    }
}
