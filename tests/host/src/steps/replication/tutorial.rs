//! The tutorial's last section, on two servers in the guests and a witness on this machine.

use std::fs;

use anyhow::{Context, Result, ensure};
use kontiki_lab::tutorial::{self, Prompt, shows};

use super::on_both;
use crate::{
    cluster::{Cluster, KUBECONFIG},
    guest::{self, GUESTS, Guest, SERVER, WORKER},
    process, release,
    servers::{self, WITNESS},
    steps::{
        application::{deploy_journal, records},
        installation::{self, SERVER_CONFIG},
    },
};

/// The witness' clock runs much faster than that of a busy guest.
const ELECTION_TIMEOUT: &str = "3s";
const ADMIN: &str = "/var/lib/kontiki/admin.kubeconfig";

pub(in crate::steps) fn check(cluster: &Cluster) -> Result<()> {
    install(cluster)?;
    let (_, section) = tutorial::parts();
    let mut written = None;
    for block in tutorial::blocks(section) {
        for Prompt { host, command, expected } in tutorial::prompts(block).context(block)? {
            let guest = GUESTS.into_iter().find(|guest| guest.name == host).context(host)?;
            if command.starts_with("poweroff") {
                written = Some(cluster.wait("the journal answers", records)?.written);
                process::kill(guest.name)?;
                continue;
            }
            let follow = || {
                let output = guest.run(&format!("KUBECONFIG={ADMIN} {command}"))?;
                ensure!(shows(&output, &expected), "{output}");
                Ok(())
            };
            // A reader repeats only the commands that look at the cluster.
            if command.starts_with("kontiki volume") {
                follow()?;
            } else {
                cluster.wait(&format!("{host}# {command}"), follow)?;
            }
        }
    }
    let written = written.context("the section pulls no plug")?;
    let found = cluster.wait("the journal answers", records)?.found;
    ensure!(0 < written && written <= found, "{written} records were synced, and {found} found");
    cluster.progress.log(&format!("all {written} synced records are there"));
    Ok(())
}

/// Makes a cluster whose first server is the leader, and has the journal.
fn install(cluster: &Cluster) -> Result<()> {
    guest::ALL.iter().try_for_each(|guest| process::kill(guest.name))?;
    servers::remove()?;
    on_both(GUESTS, |guest| guest.start(&cluster.image))?;
    start_server(cluster, SERVER, "")?;
    deploy_journal()?;
    cluster.ready_pods("journal", 1)?;
    SERVER.set_clock()?;
    let token = SERVER.run("cat /var/lib/kontiki/server-token")?;
    let join = format!("--join {} --token {token}", SERVER.address);
    start_server(cluster, WORKER, &join)?;
    GUESTS.into_iter().try_for_each(Guest::set_clock)?;
    WITNESS.start(&format!("{join} --election-timeout {ELECTION_TIMEOUT}"))?;
    cluster.wait_for_witness()
}

/// Installs a server, which this machine's clients use from then on.
fn start_server(cluster: &Cluster, guest: Guest, flags: &str) -> Result<()> {
    installation::configure(guest, SERVER_CONFIG)?;
    installation::run_script(cluster, guest, release::TESTED, flags)?;
    fs::write(KUBECONFIG, guest.run(&format!("cat {ADMIN}"))?.replace("127.0.0.1", guest.address))?;
    installation::wait_for_node(cluster, guest, "containerd://2.")
}
