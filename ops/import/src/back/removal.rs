//! Takes Kontiki off a host that goes back.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result};
use http::Method;
use kontiki_command::output::Output;
use kontiki_host::reset;
use kontiki_kubelet::runtime::Runtime;
use kontiki_membership::join::state::DataDirectory;

use super::watches::StandIn;
use crate::{
    connection::NodeAccess,
    host, images,
    journal::Journal,
    node,
    old::{Installation, kubelet_folder, routes},
    pods::{Ending, Stopper},
    settings, shut_out, steps,
    systemd::{AGENT, SERVER},
};

/// The servers may be the reason for going back, so they are not waited for.
const LIST_MAX: Duration = Duration::from_secs(5);

/// Stops Kontiki and its pods, and removes their cgroups, rules, links and files.
/// `was_serving` says whether a server ran when the command began.
pub(super) async fn run(
    old: &Installation,
    journal: &Journal,
    data_dir: &Path,
    was_serving: bool,
) -> Result<()> {
    let endings = match &journal.entries.takeover {
        Some(takeover) => endings(&takeover.access).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let mut stand_in = None;
    if let Some(control) = old.control.as_ref().filter(|_| data_dir.join("store/state").exists()) {
        stand_in = StandIn::prepare(control, was_serving).await.inspect_err(warn_of_watches).ok();
    }
    for unit in [SERVER, AGENT] {
        if unit.exists().await? {
            unit.disable_and_stop().await?;
        }
    }
    steps::done("Stopped Kontiki.");
    tokio::join!(end_watches(stand_in), stop_pods(data_dir, &endings));
    if journal.entries.first_server.as_ref().is_some_and(|first| first.has_started) {
        set_store_aside(data_dir).await?;
    }
    // The reset may delete the only `nft` of this host.
    shut_out::end().await?;
    images::remove(data_dir)?;
    // A server that has not run yet would find these copies in the next import.
    let static_pods = data_dir.join("manifests");
    for manifest in old.other_static_pods() {
        kontiki_files::remove_if_exists(
            &static_pods.join(manifest.file_name().unwrap_or_default()),
        )?;
    }
    reset::for_the_old_cluster(data_dir).await?;
    steps::done("Removed Kontiki's pods, rules and files.");
    let replaced = journal.entries.takeover.as_ref().map(|takeover| takeover.routes.as_slice());
    if let Err(error) = routes::restore(replaced.unwrap_or_default()) {
        Output.note(&format!("Warning: {error:#}."));
    }
    settings::uninstall()?;
    kubelet_folder::put_back()?;
    steps::done("Put the old kubelet's folder back.");
    Ok(())
}

async fn end_watches(stand_in: Option<StandIn>) {
    if let Some(stand_in) = stand_in {
        Output.note(&format!("Telling clients to list anew, for {:?}.", stand_in.duration));
        stand_in.run().await.unwrap_or_else(|error| warn_of_watches(&error));
    }
}

fn warn_of_watches(error: &anyhow::Error) {
    Output.note(&format!(
        "Warning: {error:#}. Once the old cluster runs, restart the programs that have watched \
         Kontiki's API, or they see no more changes."
    ));
}

async fn stop_pods(data_dir: &Path, endings: &[Ending]) {
    let socket = data_dir.join("kubelet/containerd/containerd.sock");
    if socket.exists() {
        let stopper = Stopper { runtime: &Runtime::new(&socket), grace: None, endings };
        // The reset ends whatever this leaves, also without a containerd.
        let _ = stopper.stop_all(Path::new(kubelet_folder::FOLDER)).await;
    }
}

async fn endings(access: &NodeAccess) -> Result<Vec<Ending>> {
    Ok(tokio::time::timeout(LIST_MAX, node::call(access, Method::GET)).await??.endings)
}

/// Keeps the store with its keys, since it has the only record of the changes since the import. The
/// folder is a data folder, with which a server can be started to look at them.
async fn set_store_aside(data_dir: &Path) -> Result<()> {
    let store = data_dir.join("store");
    if !store.join("state").exists() {
        return Ok(());
    }
    let _lock = DataDirectory::open(data_dir)?;
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S");
    let folder = data_dir.join(format!("before-going-back-{time}"));
    kontiki_files::create_private_directory(&folder.join("pki"))?;
    let keep = async {
        for name in ["cluster.json", "pki/ca.crt", "pki/rotated.json"] {
            if data_dir.join(name).exists() {
                fs::copy(data_dir.join(name), folder.join(name))?;
            }
        }
        kontiki_files::sync_tree(&folder)?;
        host::move_folder(&store, &folder.join("store")).await
    };
    keep.await.with_context(|| format!("cannot move the store to {}", folder.display()))?;
    Output.note(&format!(
        "{} has Kontiki's store, with the cluster's keys. Delete it once the old cluster works.",
        folder.display()
    ));
    Ok(())
}
