//! `kontiki reset`: removes what a server or agent has made on this host.
//!
//! After the [`checks`] come [`containers`], the [`network`] and the [`data`]. Each step finds its
//! work on the host and the data goes last, so a reset that has failed can be run again.

mod checks;
mod cni;
mod containers;
mod copies;
mod data;
mod foreign;
mod iptables;
mod layout;
mod name;
mod network;
mod own_names;
mod processes;
mod units;

use std::{
    io::{IsTerminal, stdin},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Result, ensure};
use clap::Args;
use kontiki_command::{block_on, output::Output};
use kontiki_config::fstab;
use kontiki_kubelet::volumes::plugin_folder;

use self::{data::Scope, layout::Layout};
use crate::{linked_settings, listing::names};

#[derive(Args, Debug)]
pub struct Arguments {
    /// Configuration file [default: /etc/kontiki/config.yaml]
    #[arg(long, env = "KONTIKI_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data folder [default: that of the configuration, or /var/lib/kontiki]
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Also reset a server that may still be a member of its cluster
    #[arg(long)]
    force: bool,
    /// Also delete the data of local volumes
    #[arg(long)]
    delete_local_volumes: bool,
}

pub fn run(arguments: Arguments) -> Result<ExitCode> {
    block_on(reset(arguments)).map(|()| ExitCode::SUCCESS)
}

async fn reset(arguments: Arguments) -> Result<()> {
    let layout = Layout::find(arguments.config.as_deref(), arguments.data_dir.clone())?;
    if arguments.data_dir.is_none() {
        kontiki_config::refuse_unmounted(arguments.config.as_deref())?;
        fstab::refuse_unmounted(&linked_settings::drop_ins(arguments.config.as_deref()))?;
        units::agree(Path::new("/etc/systemd/system"), &layout.data_dir)?;
    }
    checks::no_missing_disk(&layout)?;
    let has_data = names(&layout.data_dir).iter().any(|name| layout::is_ours(name));
    // Held to the end, so that the service does not start meanwhile.
    let _lock = checks::stopped(&layout)?;
    if !arguments.force {
        checks::no_member(&layout).await?;
    }
    if !arguments.delete_local_volumes {
        checks::no_local_volumes(&layout)?;
    }
    plugin_folder::check_unmountable(&layout.kubelet(), Path::new(data::KUBELET_LINK))?;
    if !arguments.yes {
        confirm(&layout)?;
    }
    remove(&layout, Scope::Everything).await?;
    if !has_data {
        return Output.line(&format!(
            "found no data in {}; if this host has some, mount its disk or give --data-dir",
            layout.data_dir.display()
        ));
    }
    Output.line("this host is reset")
}

/// Resets a host that goes back to the cluster that it was imported from. The data of local volumes
/// is kept, and so are the logs of pods, which the old cluster has written to too.
pub async fn for_the_old_cluster(data_dir: &Path) -> Result<()> {
    let layout = Layout::find(None, Some(data_dir.to_owned()))?;
    checks::no_missing_disk(&layout)?;
    let _lock = checks::stopped(&layout)?;
    plugin_folder::check_unmountable(&layout.kubelet(), Path::new(data::KUBELET_LINK))?;
    remove(&layout, Scope::WithoutVolumesAndLogs).await
}

async fn remove(layout: &Layout, scope: Scope) -> Result<()> {
    kontiki_bundle::select(&layout.data_dir, kontiki_bundle::Origin::Bundle);
    // Without root, only a server without a worker can have run.
    if rustix::process::geteuid().is_root() {
        copies::end_held_pods(layout)?;
        if let Err(error) = containers::remove(layout).await {
            // A disk may first fail at the writes with which a pod ends.
            if !copies::end_held_pods(layout)? {
                return Err(error);
            }
            containers::remove(layout).await?;
        }
        copies::drop_disks(layout)?;
        network::remove(layout).await?;
        cni::remove(layout)?;
    }
    if let Some(note) = name::release(layout).await {
        Output.note(&note);
    }
    for note in data::remove(layout, scope).await? {
        Output.note(&note);
    }
    Ok(())
}

fn confirm(layout: &Layout) -> Result<()> {
    let state =
        if layout.is_server() { ", with this server's copy of the cluster's state" } else { "" };
    Output.note(&format!(
        "This ends all pods of this host, removes their network, and deletes the data in {}{state}.",
        layout.data_dir.display()
    ));
    ask_to_go_on()
}

/// Fails unless the user agrees at the terminal.
pub fn ask_to_go_on() -> Result<()> {
    ensure!(stdin().is_terminal(), "nothing was changed; run this again with --yes");
    Output.note("Go on? [y/N]");
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing was changed");
    Ok(())
}
