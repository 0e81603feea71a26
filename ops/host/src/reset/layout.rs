//! Where the service of this host has kept things.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use kontiki_files::DATA_DIR;
use kontiki_kubelet::volumes::plugin_folder;
use kontiki_membership::join::state::State;
use serde::{Deserialize, Serialize};

use super::own_names;
use crate::{linked_settings, listing::names, node_record::NodeRecord};

/// The keys of a server's or agent's configuration that matter here.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Settings {
    #[serde(skip_serializing_if = "Option::is_none")]
    data_dir: Option<PathBuf>,
    #[serde(skip_serializing)]
    cgroup_root: Option<String>,
    #[serde(skip_serializing)]
    pod_logs_dir: Option<PathBuf>,
    #[serde(skip_serializing)]
    container_runtime_endpoint: Option<String>,
}

/// The directories and settings of the service.
pub(super) struct Layout {
    /// Absolute, as the service has named it.
    pub(super) data_dir: PathBuf,
    /// `None` if it is missing or damaged.
    pub(super) state: Option<State>,
    pub(super) node: NodeRecord,
    /// The UIDs of the node's pods.
    pub(super) pods: BTreeSet<String>,
}

impl Layout {
    /// Reads the layout from the settings and the data directory. Fails if the directory does not
    /// belong to Kontiki.
    pub(super) fn find(config: Option<&Path>, data_dir: Option<PathBuf>) -> Result<Layout> {
        let settings =
            kontiki_config::read_layers(config, &Settings { data_dir, ..Settings::default() })?;
        let data_dir = settings.data_dir.unwrap_or_else(|| DATA_DIR.into());
        let data_dir: PathBuf =
            std::path::absolute(&data_dir).context("--data-dir")?.components().collect();
        let state = State::load(&data_dir).ok().flatten();
        let has_lock = fs::symlink_metadata(data_dir.join("lock"))
            .is_ok_and(|lock| lock.is_file() && lock.len() == 0);
        // The record of linked settings is written before the lock file.
        let needs_lock = |name: &String| is_ours(name) && name != linked_settings::RECORD;
        ensure!(
            state.is_some() || has_lock || !names(&data_dir).iter().any(needs_lock),
            "{} is not the data folder of a server or agent; name that with --data-dir",
            data_dir.display()
        );
        let defaults = kontiki_config::CommonSettings::default();
        let endpoint = settings.container_runtime_endpoint;
        let node = NodeRecord::load(&data_dir).unwrap_or_else(|| NodeRecord {
            cgroup_root: settings.cgroup_root.unwrap_or_else(|| defaults.cgroup_root()),
            pod_logs_dir: settings.pod_logs_dir.unwrap_or_else(|| defaults.pod_logs_dir()),
            runtime_endpoint: endpoint.map(|path| path.trim_start_matches("unix://").into()),
            cni_conf_dir: None,
        });
        let pods = names(&plugin_folder::pods(&data_dir.join("kubelet"))).into_iter().collect();
        Ok(Layout { data_dir, state, node, pods })
    }

    pub(super) fn is_server(&self) -> bool {
        // Either sign is enough: the store's disk may be unmounted, and an interrupted reset may
        // already have deleted `member.json`.
        self.data_dir.join("member.json").exists()
            || !names(&self.data_dir.join("store")).is_empty()
    }

    pub(super) fn is_worker(&self) -> bool {
        let made = ["node.json", "kubelet/containerd/config.toml"];
        !self.pods.is_empty() || made.iter().any(|file| self.data_dir.join(file).exists())
    }

    pub(super) fn kubelet(&self) -> PathBuf {
        self.data_dir.join("kubelet")
    }

    /// The directory of the worker's own containerd.
    pub(super) fn containerd(&self) -> PathBuf {
        self.kubelet().join("containerd")
    }

    /// Returns containerd's state directory, which lasts until the next boot.
    pub(super) fn containerd_state(&self) -> PathBuf {
        Path::new("/run/kontiki").join(self.containerd().components().skip(1).collect::<PathBuf>())
    }

    /// Returns the state path of the process that stops fenced pods.
    pub(super) fn guard_state(&self) -> PathBuf {
        kontiki_kubelet::fencing::state_directory(Path::new("/run/kontiki"), &self.kubelet())
    }

    /// The names of the replicated volumes of which this host has a copy.
    pub(super) fn copies(&self) -> Vec<String> {
        let mut copies = names(&self.kubelet().join("local-volumes/copies"));
        copies.retain(|name| own_names::is_image(name) && !name.contains('.'));
        copies
    }

    /// The images of local volumes and of their snapshots, and the markers of missing images.
    pub(super) fn local_volumes(&self) -> Vec<PathBuf> {
        let directory = self.kubelet().join("local-volumes");
        let snapshots = directory.join("snapshots");
        [directory, snapshots]
            .into_iter()
            .flat_map(|folder| names(&folder).into_iter().map(move |name| folder.join(name)))
            .filter(|file| match file.extension().and_then(|end| end.to_str()) {
                Some("replaced") => !file.with_extension("img").exists(),
                end => matches!(end, Some("img" | "moved")),
            })
            .filter(|file| {
                own_names::is_image(&file.file_name().unwrap_or_default().to_string_lossy())
            })
            .collect()
    }
}

/// Whether `name` is a data directory entry that servers or agents create.
pub(super) fn is_ours(name: &str) -> bool {
    const NAMES: &[&str] = &[
        "admin.kubeconfig",
        "agent-token",
        "backup.reading",
        "cis-audit",
        "cluster.json",
        "disk-probed",
        "etcdctl.env",
        "history-erased",
        "images",
        "import-ended",
        "importing",
        "ingress-uploads",
        "kubelet",
        linked_settings::RECORD,
        "local-snapshots",
        "lock",
        "manifests",
        "member.json",
        "node-secret",
        "node.json",
        "pki",
        "restored-keyring",
        "restored-line",
        "restored-tokens",
        "server-token",
        "store",
        "store.recovering",
        "store.restoring",
        "store.saving",
        "upgrade.json",
        "wireguard.key",
        "wireguard.next",
    ];
    own_names::is_former_store(name)
        || name.starts_with("backup.reading-")
        || name == kontiki_bundle::DIRECTORY
        || NAMES.contains(&name.strip_suffix(".partial").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_of_the_worker_counts_more_than_the_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("config.yaml");
        let data = directory.path().join("data");
        let text = format!("data-dir: {}/\ncgroup-root: /a\njoin: host\n", data.display());
        fs::write(&config, text).unwrap();
        let layout = Layout::find(Some(&config), None).unwrap();
        assert_eq!(
            (layout.data_dir.as_os_str(), &*layout.node.cgroup_root),
            (data.as_os_str(), "/a")
        );

        fs::create_dir_all(data.join("pki")).unwrap();
        let error = Layout::find(Some(&config), None).err().unwrap().to_string();
        assert!(error.contains("is not the data folder of a server or agent"), "{error}");

        fs::write(data.join("lock"), "").unwrap();
        NodeRecord { cgroup_root: "/b".to_owned(), ..layout.node }.save(&data).unwrap();
        assert_eq!(Layout::find(Some(&config), None).unwrap().node.cgroup_root, "/b");
    }
}
