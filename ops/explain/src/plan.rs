//! `kontiki plan`: what `kontiki apply` would change, and where the pods would run. Nothing is stored.
//!
//! ```text
//! manifests -> dry runs -> changes of fields
//!                 '-> pods of changed workloads -> dry runs -> a server's simulation -> quotas
//! ```

mod dry_run;
mod pods;
mod quota;
mod report;
mod workload;

use std::{path::PathBuf, process::ExitCode};

use anyhow::Result;
use clap::{Args, ValueEnum};
use kontiki_command::{
    block_on, error_line,
    output::{Closed, Output},
    session::{ConnectionArguments, read_manifests},
};

use self::{dry_run::Earlier, report::Action};

/// Exit codes, as those of `kubectl diff`.
const CHANGES: u8 = 1;
const ERROR: u8 = 2;

#[derive(Args, Debug)]
#[command(after_help = "Exit code: 0 without changes, 1 with changes, 2 after an error.")]
pub struct Arguments {
    #[command(flatten)]
    connection: ConnectionArguments,
    /// Files or folders; - is stdin
    #[arg(short, long, value_name = "FILE", required = true)]
    filename: Vec<PathBuf>,
    /// How to print the plan
    #[arg(short, long, value_enum)]
    output: Option<Format>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Json,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    match block_on(plan(arguments)) {
        Err(error) if !error.is::<Closed>() => {
            Output.note(&error_line(&error));
            Ok(ExitCode::from(ERROR))
        }
        other => other,
    }
}

async fn plan(arguments: Arguments) -> Result<ExitCode> {
    let manifests = read_manifests(&arguments.filename)?;
    let session = arguments.connection.open()?;
    let catalogue = session.catalogue().await?;
    let (mut planned, mut errors) = (Vec::new(), Vec::new());
    for manifest in manifests {
        match dry_run::run(&session, &catalogue, Earlier(&planned), manifest).await {
            Ok(object) => planned.push(object),
            Err(error) => errors.push(error_line(&error)),
        }
    }
    let mut entries: Vec<report::Entry> = planned.iter().map(report::Entry::new).collect();
    pods::add(&session, &catalogue, &planned, &mut entries).await;
    match arguments.output {
        Some(Format::Json) => {
            let plan = kontiki_json::json!({"objects": entries, "errors": errors});
            session.output.line(&format!("{plan:#}"))?;
        }
        None => session.output.data(&report::render(&entries, errors.len()))?,
    }
    errors.iter().for_each(|error| session.output.note(error));
    let changes = entries.iter().any(|entry| entry.action != Action::Unchanged);
    Ok(match (errors.is_empty(), changes) {
        (false, _) => ExitCode::from(ERROR),
        (true, true) => ExitCode::from(CHANGES),
        (true, false) => ExitCode::SUCCESS,
    })
}
