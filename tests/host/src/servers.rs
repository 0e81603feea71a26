//! Two servers and a witness that run on this machine, without emulation.
//!
//! Each server stands for the one that a guest would have, and shares that guest's power cuts and
//! pauses. So a guest can be cut off from the servers and from the other guest separately.

use std::{fs, process::Command};

use anyhow::Result;

use crate::{
    cluster::{Cluster, KUBECONFIG, get},
    guest::Guest,
    lan, process, release,
};

pub(crate) const PASSPHRASE: &str = "passphrase";
const BACKUPS: &str = "backups";

/// A member of the store. Its name is also that of its process and its data folder.
#[derive(Clone, Copy)]
pub(crate) struct Member {
    pub(crate) name: &'static str,
    address: &'static str,
}

const FIRST: Member = Member { name: "server-one", address: lan::ADDRESS };
const SECOND: Member = Member { name: "server-two", address: "10.99.0.2" };
pub(crate) const WITNESS: Member = Member { name: "witness", address: "10.99.0.3" };
pub(crate) const MEMBERS: [Member; 3] = [FIRST, SECOND, WITNESS];

impl Member {
    pub(crate) fn of(guest: Guest) -> Option<Member> {
        MEMBERS.into_iter().find(|member| member.name.strip_prefix("server-") == Some(guest.name))
    }

    /// Starts the process with further flags, unless it runs.
    pub(crate) fn start(self, flags: &str) -> Result<()> {
        let Member { name, address } = self;
        if process::find(name).is_some() {
            return Ok(());
        }
        // A busy guest renews its Lease late, by the clock of this machine.
        let servers = format!(
            "--no-agent --node-monitor-grace-period 5m --backup-dir {BACKUPS} \
             --backup-passphrase-file {PASSPHRASE}"
        );
        let role = if name == WITNESS.name { "--witness" } else { &servers };
        let arguments = format!(
            "server --data-dir {name} --node-name {name} --advertise-address {address} \
             --bind-address {address} {role} {flags}"
        );
        let mut command = Command::new(release::BINARY);
        process::start(name, command.env_clear().args(arguments.split_whitespace())).map(drop)
    }

    pub(crate) fn signal(self, signal: &str) -> Result<()> {
        let Some(pid) = process::find(self.name) else { return Ok(()) };
        process::shell(&format!("kill -{signal} {pid}")).map(drop)
    }
}

pub(crate) fn exist() -> bool {
    [FIRST, SECOND].iter().any(|member| process::find(member.name).is_some())
}

/// Ends the members, and removes their data.
pub(crate) fn remove() -> Result<()> {
    MEMBERS.iter().try_for_each(|member| {
        process::kill(member.name)?;
        process::shell(&format!("rm -rf {}", member.name)).map(drop)
    })
}

/// Makes a new cluster.
pub(crate) fn create(cluster: &Cluster) -> Result<()> {
    remove()?;
    process::shell(&format!("rm -rf {BACKUPS}; mkdir {BACKUPS}"))?;
    fs::write(PASSPHRASE, "only for this test of backups")?;
    start_and_join(cluster)
}

/// Replaces the cluster with the one that a file of `kontiki snapshot save` has.
pub(crate) fn restore(cluster: &Cluster, file: &str) -> Result<()> {
    remove()?;
    let name = FIRST.name;
    process::shell(&format!(
        "{} snapshot restore {file} --data-dir {name} --node-name {name} --passphrase-file {PASSPHRASE}",
        release::BINARY
    ))?;
    start_and_join(cluster)
}

fn start_and_join(cluster: &Cluster) -> Result<()> {
    FIRST.start("")?;
    cluster.wait("the first server is ready", || {
        fs::copy(format!("{}/admin.kubeconfig", FIRST.name), KUBECONFIG)?;
        get("nodes")
    })?;
    let token = cluster.wait("there is a token", || token("server"))?;
    for member in [SECOND, WITNESS] {
        member.start(&format!("--join {} --token {token}", FIRST.address))?;
    }
    cluster.wait_for_witness()
}

/// Returns the token for joining as a `server` or an `agent`.
pub(crate) fn token(role: &str) -> Result<String> {
    Ok(fs::read_to_string(format!("{}/{role}-token", FIRST.name))?.trim().to_owned())
}

/// Starts the members that were killed, and lets paused ones go on.
pub(crate) fn revive() -> Result<()> {
    MEMBERS.iter().try_for_each(|member| member.signal("CONT").and_then(|()| member.start("")))
}
