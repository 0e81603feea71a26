//! `kontiki import pause` and `resume`, for the control nodes on which the import does not run.

pub(crate) mod lease;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use kontiki_command::output::Output;

use crate::{
    connection::{Responder, announced_api_servers},
    journal::Journal,
    old::Installation,
    steps,
};

const STOP_MAX: Duration = Duration::from_secs(120);
const START_MAX: Duration = Duration::from_secs(300);

#[derive(Args, Debug)]
pub(crate) struct ResumeArguments {
    /// Go on although no other API server of the old cluster answers
    #[arg(long)]
    force: bool,
}

pub(crate) async fn pause() -> Result<()> {
    let mut journal = Journal::open_to_go_on()?;
    let old = Installation::find()?;
    let control = old.require_control()?;
    ensure!(
        journal.entries.first_server.is_none() && journal.entries.takeover.is_none(),
        "this host is being imported or taken over, so there is nothing to pause"
    );
    let credentials = &control.key_files.administrator()?;
    let own = &control.local_address;
    let mut servers = journal.entries.other_api_servers.clone();
    if credentials.probe(own).await == Responder::OldApiServer {
        servers = announced_api_servers(&credentials.client(std::slice::from_ref(own))?).await?;
        ensure!(
            servers.len() > 1 || journal.entries.is_paused,
            "this is the last API server of its cluster; run `kontiki import` here"
        );
    }
    journal.update(|entries| {
        entries.is_paused = true;
        entries.other_api_servers = servers;
    })?;
    steps::done("Noted the cluster's API servers.");
    lease::keep_in_background(&old)?;
    old.pause().await?;
    steps::until(STOP_MAX, "the API server does not stop", || async {
        ensure!(credentials.probe(own).await != Responder::OldApiServer, "it still answers");
        Ok(())
    })
    .await?;
    Output.line("The API server, controllers and scheduler of this host are paused.")
}

pub(crate) async fn resume(arguments: ResumeArguments) -> Result<()> {
    let journal = Journal::open_to_go_on()?;
    ensure!(
        journal.entries.takeover.is_none(),
        "this node is taken over; run `kontiki import back` first"
    );
    ensure!(
        journal.entries.first_server.is_none(),
        "the import has run on this host; `kontiki import back` starts its old control plane"
    );
    if !journal.entries.is_paused {
        return Output.line("This host is not paused.");
    }
    let old = Installation::find()?;
    let control = old.require_control()?;
    let credentials = &control.key_files.administrator()?;
    let servers = &journal.entries.other_api_servers;
    let of_kontiki = credentials.find(servers, Responder::Kontiki).await;
    ensure!(
        of_kontiki.is_empty(),
        "Kontiki still serves the cluster at {}; run `kontiki import back` on all hosts first",
        of_kontiki.join(" and ")
    );
    // In the middle of an import, no server answers at all.
    ensure!(
        arguments.force || !credentials.find(servers, Responder::OldApiServer).await.is_empty(),
        "no API server of the old cluster answers, so Kontiki may still start; run `kontiki import \
         back` on the first server, or add --force if that is lost or no import has run"
    );
    old.resume().await?;
    steps::done("Started the old control plane.");
    steps::until(START_MAX, "the old API server does not start", || async {
        let found = credentials.probe(&control.local_address).await;
        ensure!(
            found == Responder::OldApiServer,
            "it does not answer; run this again to wait longer"
        );
        Ok(())
    })
    .await?;
    journal.remove()?;
    Output.line("The old control plane runs on this host again.")
}
