//! `kontiki import pause` and `resume`, for the control nodes on which the import does not run.

pub(crate) mod lease;

use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use futures::future::select_ok;
use http::{Request, header::HOST};
use kontiki_base::http1::send_once;
use kontiki_client::Body;
use kontiki_command::output::Output;
use kontiki_kubeconfig::{API_PORT, with_port};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    connection::{ANSWER_MAX, Credentials, Responder, announced_api_servers},
    journal::Journal,
    old::Installation,
    steps,
};

const STOP_MAX: Duration = Duration::from_secs(120);
const START_MAX: Duration = Duration::from_secs(300);
/// k3s takes the loopback address of the family that its Services have.
const ETCD_HEALTH_OF_K3S: [&str; 2] = ["[::1]:2381", "127.0.0.1:2381"];

#[derive(Args, Debug)]
pub(crate) struct PauseArguments {
    /// Another API server of the cluster, for a host whose own does not answer
    #[arg(long, value_name = "ADDRESS")]
    server: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct ResumeArguments {
    /// Go on although no other API server of the old cluster answers
    #[arg(long)]
    force: bool,
}

pub(crate) async fn pause(arguments: PauseArguments) -> Result<()> {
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
    if !journal.entries.is_paused {
        let mut candidates = vec![own.clone()];
        candidates.extend(arguments.server.map(|server| with_port(&server, API_PORT)));
        servers = find_api_servers(credentials, &candidates).await?;
        ensure!(
            servers.len() > 1 || credentials.probe(own).await != Responder::OldApiServer,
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
    if old.k3s.as_ref().is_some_and(|k3s| k3s.has_etcd) {
        await_etcd_of_k3s().await;
    }
    Output.line("The API server, controllers and scheduler of this host are paused.")
}

/// Asks for the cluster's API servers. Without them, this host could neither keep its Lease, nor
/// tell later whether Kontiki serves the cluster.
async fn find_api_servers(credentials: &Credentials, candidates: &[String]) -> Result<Vec<String>> {
    let failure = "no API server answers; wait for this host's, or name another with --server";
    steps::until(ANSWER_MAX, failure, || async {
        let answering = credentials.find(candidates, Responder::OldApiServer).await;
        ensure!(!answering.is_empty(), "tried {}", candidates.join(", "));
        let announced = announced_api_servers(&credentials.client(&answering)?).await?;
        ensure!(!announced.is_empty(), "the Service kubernetes has no endpoints");
        Ok(announced)
    })
    .await
}

/// k3s' member of etcd restarts with it. If the next host were paused meanwhile, etcd would lose its
/// quorum. This only warns, because the user may have moved the port.
async fn await_etcd_of_k3s() {
    let is_healthy = async |address: &str| -> Result<()> {
        let request = Request::get("/health").header(HOST, address).body(Body::empty())?;
        let response = send_once(TcpStream::connect(address).await?, request).await?;
        ensure!(response.status().is_success(), "it answers {}", response.status());
        Ok(())
    };
    let failure = "check that this host's etcd works before you pause another, because its \
                   port 2381 does not say so";
    let outcome = steps::until(STOP_MAX, failure, || async {
        let attempts = ETCD_HEALTH_OF_K3S.map(|address| Box::pin(is_healthy(address)));
        timeout(ANSWER_MAX, select_ok(attempts)).await?.map(drop)
    });
    if let Err(error) = outcome.await {
        Output.note(&format!("Warning: {error:#}."));
    }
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
