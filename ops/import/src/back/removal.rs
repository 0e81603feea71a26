//! Takes Kontiki off a host that goes back.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result};
use http::Method;
use kontiki_base::fs::rename;
use kontiki_command::output::Output;
use kontiki_host::reset;
use kontiki_kubelet::runtime::Runtime;
use kontiki_membership::join::state::DataDirectory;

use crate::{
    connection::NodeAccess,
    images,
    journal::Journal,
    node,
    old::{Installation, kubelet_folder, routes},
    pods::{Ending, Stopper},
    settings, shut_out, steps,
    systemd::{self, AGENT, SERVER},
};

/// The servers may be the reason for going back, so they are not waited for.
const LIST_MAX: Duration = Duration::from_secs(5);

/// Stops Kontiki and its pods, and removes their cgroups, rules, links and files.
pub(super) async fn run(old: &Installation, journal: &Journal, data_dir: &Path) -> Result<()> {
    let endings = match &journal.entries.takeover {
        Some(takeover) => endings(&takeover.access).await.unwrap_or_default(),
        None => Vec::new(),
    };
    for unit in [SERVER, AGENT] {
        if unit.exists().await? {
            unit.disable_and_stop().await?;
        }
    }
    steps::done("Stopped Kontiki.");
    let socket = data_dir.join("kubelet/containerd/containerd.sock");
    if socket.exists() {
        let stopper = Stopper { runtime: &Runtime::new(&socket), grace: None, endings: &endings };
        // The reset ends whatever this leaves, also without a containerd.
        let _ = stopper.stop_all(Path::new(kubelet_folder::FOLDER)).await;
    }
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
        // A store with a disk of its own cannot be renamed.
        let target = folder.join("store");
        if rename(&store, &target).is_err() {
            systemd::run(Path::new("cp"), &[Path::new("-aT"), &store, &target], "").await?;
        }
        kontiki_files::sync_tree(&folder)
    };
    keep.await.with_context(|| format!("cannot move the store to {}", folder.display()))?;
    Output.note(&format!(
        "{} has Kontiki's store, with the cluster's keys. Delete it once the old cluster works.",
        folder.display()
    ));
    Ok(())
}
