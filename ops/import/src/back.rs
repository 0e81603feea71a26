//! `kontiki import back`: gives this host back to the old cluster.
//!
//! A node tells the servers that it has left only after its pods have stopped. The first server goes
//! last, and only when all others have left. So the old control plane starts when nothing of Kontiki
//! runs anywhere.

mod removal;
mod watches;

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use http::Method;
use kontiki_client::Client;
use kontiki_command::output::Output;
use kontiki_host::reset;
use kontiki_membership::join::{state::State, wire::MemberList};
use kontiki_routes::paths::MEMBERS_PATH;

use crate::{
    changes::Digests,
    connection::{ANSWER_MAX, NodeAccess, Responder},
    host,
    journal::Journal,
    node,
    old::{Control, Installation, runtime},
    record::{Nodes, Record},
    steps,
    systemd::SERVER,
};

const START_MAX: Duration = Duration::from_secs(300);
const ENDED: &str = "the move has ended, and volumes may have changed since; use `kontiki export`";

#[derive(Args, Debug)]
pub(crate) struct Arguments {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Go on although Kontiki does not answer, or hosts that are switched off have not gone back
    #[arg(long)]
    force: bool,
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let mut journal = Journal::open()?;
    let data_dir = &host::data_dir()?;
    let entries = &journal.entries;
    ensure!(!data_dir.join(host::ENDED).exists(), ENDED);
    if entries.first_server.is_none() && entries.takeover.is_none() {
        ensure!(
            State::load(data_dir)?.is_none(),
            "this host was not part of an old cluster; remove it with `kontiki reset`"
        );
        return conclude_on_other_host(journal);
    }
    let old = Installation::find()?;
    host::unpack_programs(data_dir)?;
    let was_serving = is_serving(&old).await;
    if !entries.is_going_back {
        match &entries.first_server {
            Some(first) if first.has_started => {
                check_first_server(&old, &journal, &arguments).await?
            }
            Some(_) => {}
            None => check_other_host(&journal, &arguments).await?,
        }
        journal.update(|entries| entries.is_going_back = true)?;
        steps::done("Checked that this host can go back.");
    }
    if journal.entries.first_server.is_some() {
        removal::run(&old, &journal, data_dir, was_serving).await?;
        return start_old_control_plane(&old, journal).await;
    }
    leave(&old, &mut journal, data_dir, arguments.force, was_serving).await?;
    conclude_on_other_host(journal)
}

/// Whether a server answers on this host. Its unit is also active while it fails to start.
async fn is_serving(old: &Installation) -> bool {
    let Some(control) = &old.control else { return false };
    let Ok(credentials) = control.key_files.administrator() else { return false };
    credentials.probe(&control.local_address).await == Responder::Kontiki
}

fn conclude_on_other_host(journal: Journal) -> Result<()> {
    if journal.entries.is_paused {
        return Output.line(
            "This control node is paused. After `kontiki import back` on the first server, run \
             `kontiki import resume` here.",
        );
    }
    journal.remove()?;
    Output.line("This node belongs to the old cluster, and runs its pods while that does.")
}

async fn check_other_host(journal: &Journal, arguments: &Arguments) -> Result<()> {
    let Some(takeover) = &journal.entries.takeover else { return Ok(()) };
    if !takeover.is_claimed {
        return Ok(());
    }
    if takeover.access.reaches_kontiki().await {
        match node::call(&takeover.access, Method::GET).await {
            Err(error) if error.downcast_ref().is_some_and(kontiki_client::Error::is_expired) => {
                bail!(ENDED)
            }
            Err(error) if !arguments.force => return Err(error.context(NO_ANSWER)),
            _ => {}
        }
    } else {
        ensure!(arguments.force, NO_ANSWER);
    }
    if !arguments.yes {
        Output.note("This stops all pods of this node. The data of their volumes is kept.");
        reset::ask_to_go_on()?;
    }
    Ok(())
}

const NO_ANSWER: &str = "Kontiki does not answer; to go back anyway, add --force on every host, and \
                         run it on the first server last";

async fn check_first_server(
    old: &Installation,
    journal: &Journal,
    arguments: &Arguments,
) -> Result<()> {
    let control = old.require_control()?;
    let credentials = control.key_files.administrator()?;
    // Only the server knows whether nodes are taken over, and an interrupted command may have left
    // it stopped.
    SERVER.start().await?;
    let client =
        &credentials.client(std::slice::from_ref(&control.local_address))?.without_retries();
    let limit = if arguments.force { ANSWER_MAX } else { node::SERVERS_MAX };
    let record = steps::until(limit, NO_ANSWER, || Record::find(client)).await;
    if let Ok(record) = &record {
        ensure!(record.as_ref().is_some_and(|record| !record.is_finishing), ENDED);
    }
    let others = credentials.find(&journal.entries.other_api_servers, Responder::Kontiki).await;
    ensure!(
        others.is_empty(),
        "Kontiki still runs at {}; run `kontiki import back` there first",
        others.join(" and ")
    );
    match record {
        Ok(_) => {
            let own_name = journal.entries.takeover.as_ref().map(|takeover| &takeover.access.name);
            check_all_have_left(client, own_name, arguments.force).await?;
            let digests = Digests::load()?.context("the list of imported objects is missing")?;
            match digests.describe_losses(client).await {
                Ok(losses) => Output.data(&losses)?,
                // A custom resource may need a webhook whose pods have stopped.
                Err(error) => Output.note(&format!("Cannot list what is lost: {error:#}.")),
            }
        }
        Err(error) if !arguments.force => return Err(error),
        Err(_) => Output.note("All changes of objects since the import are lost."),
    }
    if !arguments.yes {
        Output.note("This stops Kontiki and its pods. The data of volumes is kept.");
        reset::ask_to_go_on()?;
    }
    Ok(())
}

async fn check_all_have_left(
    client: &Client,
    own_name: Option<&String>,
    force: bool,
) -> Result<()> {
    let nodes = Nodes::list(client).await?;
    let mut staying = [nodes.half_way, nodes.taken_over].concat();
    staying.retain(|name| Some(name) != own_name);
    ensure!(
        staying.is_empty() || force,
        "these nodes still run Kontiki: {}. Run `kontiki import back` on each first; on a node that \
         has joined since, run `kontiki reset` and delete its Node. If they stay switched off, add \
         --force",
        staying.join(", ")
    );
    let members = members(client).await?.members;
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    ensure!(
        names.len() == 1 || force,
        "the store still has the members {}; reset the others, and run `kontiki member remove`",
        names.join(", ")
    );
    Ok(())
}

async fn members(client: &Client) -> Result<MemberList> {
    let reply = client.call(Method::GET, MEMBERS_PATH, None).await?;
    serde_json::from_slice(&reply.body).context("the list of members")
}

/// Undoes the takeover of a host other than the first server.
async fn leave(
    old: &Installation,
    journal: &mut Journal,
    data_dir: &Path,
    force: bool,
    was_serving: bool,
) -> Result<()> {
    let takeover = journal.entries.takeover.clone().context("this node was not taken over")?;
    let mut access = takeover.access;
    // Servers that have joined since the takeover may be the only ones that answer.
    access
        .servers
        .extend(State::load(data_dir).ok().flatten().into_iter().flat_map(|state| state.servers));
    let tells_servers = takeover.is_claimed && (!force || access.reaches_kontiki().await);
    let unless_forced = |outcome: Result<()>| match outcome {
        Err(error) if force => {
            Output.note(&format!("Warning: {error:#}."));
            Ok(())
        }
        outcome => outcome.context(NO_ANSWER),
    };
    if let Some(control) = old.control.as_ref().filter(|_| tells_servers) {
        // The member leaves while it still votes, or the last two would lose their quorum.
        unless_forced(leave_store(control, &access).await)?;
        steps::done("Left the store.");
    }
    removal::run(old, journal, data_dir, was_serving).await?;
    if let Some(control) = old.control.as_ref().filter(|_| tells_servers) {
        // A server that was still starting may have joined in between.
        unless_forced(leave_store(control, &access).await)?;
    }
    if tells_servers {
        unless_forced(node::call(&access, Method::DELETE).await.map(drop))?;
    }
    // From here on the first server may go back at any time, so it is not asked again.
    journal.update(|entries| entries.takeover.iter_mut().for_each(|own| own.is_claimed = false))?;
    steps::done("Told the servers that this node has left.");
    if old.unit.is_held() {
        runtime::stop_own_containerd(old).await?;
    }
    if !(journal.entries.is_paused && old.pauses_by_holding_unit()) {
        old.unit.release_and_start().await?;
        steps::done("Started the old kubelet.");
    }
    journal.update(|entries| {
        entries.takeover = None;
        entries.is_going_back = false;
    })
}

async fn leave_store(control: &Control, access: &NodeAccess) -> Result<()> {
    let client = &control.key_files.administrator()?.client(&access.servers)?;
    steps::until(node::SERVERS_MAX, "cannot leave the store", || async {
        for member in members(client).await?.members {
            if member.name == access.name {
                client.call(Method::DELETE, &format!("{MEMBERS_PATH}/{}", member.id), None).await?;
            }
        }
        Ok(())
    })
    .await
}

async fn start_old_control_plane(old: &Installation, journal: Journal) -> Result<()> {
    let control = old.require_control()?;
    old.resume().await?;
    steps::done("Started the old control plane.");
    let credentials = control.key_files.administrator()?;
    let client =
        &credentials.client(std::slice::from_ref(&control.local_address))?.without_retries();
    let failure = "the old API server does not get ready; it needs most members of its etcd, so run \
                   `kontiki import back` on the other control nodes, and then here again";
    let is_ready = || async { Ok(client.call(Method::GET, "/readyz", None).await?) };
    steps::until(START_MAX, failure, is_ready).await?;
    let has_others = !journal.entries.other_api_servers.is_empty();
    journal.remove()?;
    let next =
        if has_others { " Run `kontiki import resume` on the other control nodes." } else { "" };
    Output.line(&format!("The old cluster runs again.{next}"))
}
