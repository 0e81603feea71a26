//! Takes Kontiki off a host that goes back.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::Object;
use kontiki_base::fs::rename;
use kontiki_client::ListOptions;
use kontiki_command::output::Output;
use kontiki_host::reset;
use kontiki_kubelet::runtime::Runtime;
use kontiki_membership::join::state::DataDirectory;

use crate::{
    connection::NodeAccess,
    images,
    journal::Journal,
    old::{Installation, kubelet_folder, routes},
    pods::{Hooks, Stopper},
    settings, shut_out, steps,
    systemd::{AGENT, SERVER},
};

/// The servers may be the reason for going back, so they are not waited for.
const LIST_MAX: Duration = Duration::from_secs(5);

/// Stops Kontiki and its pods, and removes their cgroups, rules, links and files.
pub(super) async fn run(old: &Installation, journal: &Journal, data_dir: &Path) -> Result<()> {
    let hooks = match &journal.entries.takeover {
        Some(takeover) => pre_stop_hooks(&takeover.access).await.unwrap_or_default(),
        None => Hooks::new(),
    };
    for unit in [SERVER, AGENT] {
        if unit.exists().await? {
            unit.disable_and_stop().await?;
        }
    }
    steps::done("Stopped Kontiki.");
    let socket = data_dir.join("kubelet/containerd/containerd.sock");
    if socket.exists() {
        let stopper = Stopper { runtime: &Runtime::new(&socket), grace: None, hooks: &hooks };
        // The reset ends whatever this leaves, also without a containerd.
        let _ = stopper.stop_all(Path::new(kubelet_folder::FOLDER)).await;
    }
    if journal.entries.first_server.as_ref().is_some_and(|first| first.has_started) {
        set_store_aside(data_dir)?;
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

async fn pre_stop_hooks(access: &NodeAccess) -> Result<Hooks> {
    let client = access.client()?.without_retries();
    let own = ListOptions::default().fields(&format!("spec.nodeName={}", access.name));
    let mut hooks = Hooks::new();
    for pod in tokio::time::timeout(LIST_MAX, client.list::<Pod>(&own)).await??.items {
        let spec = pod.spec.clone().unwrap_or_default();
        for container in spec.init_containers.into_iter().flatten().chain(spec.containers) {
            let command =
                container.lifecycle.and_then(|lifecycle| lifecycle.pre_stop?.exec?.command);
            hooks.extend(command.map(|command| ((pod.uid().to_owned(), container.name), command)));
        }
    }
    Ok(hooks)
}

/// Keeps the store with its keys, since it has the only record of the changes since the import. The
/// folder is a data folder, with which a server can be started to look at them.
fn set_store_aside(data_dir: &Path) -> Result<()> {
    if !data_dir.join("store").exists() {
        return Ok(());
    }
    let _lock = DataDirectory::open(data_dir)?;
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S");
    let folder = data_dir.join(format!("before-going-back-{time}"));
    kontiki_files::create_private_directory(&folder.join("pki"))?;
    let keep = || {
        for name in ["cluster.json", "pki/ca.crt", "pki/rotated.json"] {
            if data_dir.join(name).exists() {
                fs::copy(data_dir.join(name), folder.join(name))?;
            }
        }
        kontiki_files::sync_tree(&folder)?;
        anyhow::Ok(rename(&data_dir.join("store"), &folder.join("store"))?)
    };
    keep().with_context(|| format!("cannot move the store to {}", folder.display()))?;
    Output.note(&format!(
        "{} has Kontiki's store, with the cluster's keys. Delete it once the old cluster works.",
        folder.display()
    ));
    Ok(())
}
