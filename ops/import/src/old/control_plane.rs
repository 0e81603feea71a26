//! Stops the parts of the old control plane on this host, and starts them again. Pods keep running.
//!
//! kubeadm's parts are static pods, whose manifests are moved to a folder beside their own. k3s has
//! all parts in one process, which restarts with a further file of settings. Both outlast a reboot.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_api::meta;
use kontiki_base::fs::{rename, sync_directory};

use super::{Installation, K3s, kubeadm::read_yaml, runtime};
use crate::systemd::{remove_file, write_file};

pub(super) const API_SERVER: &str = "kube-apiserver";
pub(super) const CONTROLLER_MANAGER: &str = "kube-controller-manager";
pub(super) const SCHEDULER: &str = "kube-scheduler";
const ETCD: &str = "etcd";
const ALL: [&str; 4] = [API_SERVER, CONTROLLER_MANAGER, SCHEDULER, ETCD];

const K3S_WITHOUT_CONTROLLERS: &str = "\
# Kontiki's import has switched these off. `kontiki import back` or `resume` removes this file.
disable-controller-manager: true
disable-scheduler: true
";

pub(super) fn paused_folder(static_pods: &Path) -> PathBuf {
    static_pods.with_added_extension("before-kontiki")
}

impl Installation {
    pub(crate) async fn stop_controllers(&self) -> Result<()> {
        match &self.k3s {
            Some(k3s) => self.restart_k3s(k3s, K3S_WITHOUT_CONTROLLERS).await,
            None => self.stop_static_pods(&[CONTROLLER_MANAGER, SCHEDULER]).await,
        }
    }

    /// Stops all but etcd, whose quorum the final read needs.
    pub(crate) async fn pause(&self) -> Result<()> {
        match &self.k3s {
            Some(k3s) if k3s.has_etcd => {
                let settings = format!("{K3S_WITHOUT_CONTROLLERS}disable-apiserver: true\n");
                self.restart_k3s(k3s, &settings).await
            }
            Some(_) => runtime::hold_kubelet(self).await,
            None => self.stop_static_pods(&[CONTROLLER_MANAGER, SCHEDULER, API_SERVER]).await,
        }
    }

    /// Whether a pause stops the whole service. k3s with an outside database cannot run without its
    /// API server.
    pub(crate) fn pauses_by_holding_unit(&self) -> bool {
        self.k3s.as_ref().is_some_and(|k3s| !k3s.has_etcd)
    }

    /// Whether the API server will not start again, not even after a reboot.
    pub(crate) fn is_api_server_held(&self) -> bool {
        match self.k3s {
            Some(_) => self.unit.is_held(),
            None => manifests(&self.static_pods, &[API_SERVER]).is_empty(),
        }
    }

    /// Whether the import stops an etcd on this host, and so frees its ports.
    pub(crate) fn has_etcd(&self) -> bool {
        let folders = [self.static_pods.clone(), paused_folder(&self.static_pods)];
        match &self.k3s {
            Some(k3s) => k3s.has_etcd,
            None => folders.iter().any(|folder| !manifests(folder, &[ETCD]).is_empty()),
        }
    }

    /// Stops all parts. Kontiki needs the ports of the API server and of etcd.
    pub(crate) async fn stop_control_plane(&self) -> Result<()> {
        if self.k3s.is_some() {
            return runtime::hold_kubelet(self).await;
        }
        // An API server whose etcd is gone takes long to stop.
        self.stop_static_pods(&[CONTROLLER_MANAGER, SCHEDULER, API_SERVER]).await?;
        self.stop_static_pods(&[ETCD]).await
    }

    /// Starts all parts again, and the kubelet.
    pub(crate) async fn resume(&self) -> Result<()> {
        if let Some(k3s) = &self.k3s {
            remove_file(&k3s.drop_in)?;
            self.unit.stop().await?;
            runtime::stop_own_containerd(self).await?;
        } else {
            let paused = paused_folder(&self.static_pods);
            move_manifests(&paused, &self.static_pods, &ALL)?;
            // The folder stays if the user has put something there.
            let _ = fs::remove_dir(paused);
        }
        self.unit.release_and_start().await
    }

    /// Returns the manifests of the user's own static pods.
    pub(crate) fn other_static_pods(&self) -> Vec<PathBuf> {
        let control_plane = manifests(&self.static_pods, &ALL);
        files(&self.static_pods).filter(|path| !control_plane.contains(path)).collect()
    }

    async fn restart_k3s(&self, k3s: &K3s, settings: &str) -> Result<()> {
        write_file(&k3s.drop_in, settings, 0o600)?;
        self.unit.stop().await?;
        self.unit.start().await
    }

    async fn stop_static_pods(&self, components: &[&str]) -> Result<()> {
        move_manifests(&self.static_pods, &paused_folder(&self.static_pods), components)?;
        // A kubelet that has not reached an API server since its start stops no pod.
        runtime::stop_components(self, components).await
    }
}

/// Returns the files that a kubelet reads in a folder of static pods.
fn files(folder: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.map(|entry| entry.path()).filter(|path| path.is_file())
}

/// Finds manifests by their contents, since a kubelet also runs a copy such as `etcd.yaml.bak`.
fn manifests(folder: &Path, components: &[&str]) -> Vec<PathBuf> {
    let is_wanted = |path: &PathBuf| {
        read_yaml(path).is_ok_and(|pod| {
            meta::namespace(&pod) == "kube-system" && components.contains(&meta::name(&pod))
        })
    };
    files(folder).filter(is_wanted).collect()
}

pub(super) fn move_manifests(from: &Path, to: &Path, components: &[&str]) -> Result<()> {
    for path in manifests(from, components) {
        kontiki_files::create_private_directory(to)?;
        let target = to.join(path.file_name().unwrap_or_default());
        ensure!(
            !target.exists(),
            "both {} and {} exist; remove the one that you do not want",
            path.display(),
            target.display()
        );
        let moved = sync_directory(to.parent().unwrap_or(to))
            .and_then(|()| rename(&path, &target))
            .and_then(|()| sync_directory(from));
        moved.with_context(|| format!("cannot move {} to {}", path.display(), to.display()))?;
    }
    Ok(())
}
