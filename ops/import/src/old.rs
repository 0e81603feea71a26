//! The installation of kubeadm or k3s on this host: where its files are, and how its parts are
//! stopped and started again.

pub(crate) mod control_plane;
mod k3s;
pub(crate) mod keys;
mod kubeadm;
pub(crate) mod kubelet_folder;
pub(crate) mod network;
pub(crate) mod routes;
pub(crate) mod runtime;
mod runtime_settings;
mod units;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use kontiki_import_plan::{ControlPlane, Finding, Kubelet, Settings};

use self::keys::KeyFiles;
use crate::systemd::Unit;

pub(crate) struct Installation {
    /// The service that runs the kubelet.
    pub(crate) unit: Unit,
    pub(crate) kubelet: Kubelet,
    pub(crate) kubelet_kubeconfig: PathBuf,
    /// Addresses of API servers that the settings name, besides the one in that kubeconfig.
    pub(crate) further_servers: Vec<String>,
    /// The folder with the manifests of static pods.
    pub(crate) static_pods: PathBuf,
    pub(crate) runtime_socket: PathBuf,
    /// Describes the settings of the runtime that are not carried over.
    runtime_settings: Vec<String>,
    /// Set only for k3s.
    pub(crate) k3s: Option<K3s>,
    /// Set on a control node.
    pub(crate) control: Option<Control>,
}

pub(crate) struct K3s {
    pub(crate) data_dir: PathBuf,
    /// The file of settings by which the import switches components off.
    pub(crate) drop_in: PathBuf,
    /// Whether this host is a member of the cluster's etcd.
    pub(crate) has_etcd: bool,
}

pub(crate) struct Control {
    pub(crate) plane: ControlPlane,
    /// The `host:port` at which this host reaches its own API server.
    pub(crate) local_address: String,
    /// The API's port, followed by other ports that lead to the API server.
    pub(crate) ports: Vec<u16>,
    pub(crate) key_files: KeyFiles,
    /// The settings that give a server the same address and names.
    pub(crate) settings: Settings,
}

impl Installation {
    pub(crate) fn find() -> Result<Installation> {
        Installation::below(Path::new("/"))
    }

    fn below(root: &Path) -> Result<Installation> {
        match (kubeadm::find(root)?, k3s::find(root)?) {
            (Some(found), None) | (None, Some(found)) => Ok(found),
            (Some(_), Some(_)) => bail!(
                "this host has the files of both kubeadm and k3s; move those of the one that does \
                 not run away"
            ),
            (None, None) => bail!(
                "this host has neither kubeadm's /etc/kubernetes/kubelet.conf nor k3s' \
                 /var/lib/rancher/k3s/agent/kubelet.kubeconfig, and no other layout is known; run \
                 this on a node of such a cluster"
            ),
        }
    }

    /// Returns what a node carries over from the kubelet, and what it loses.
    pub(crate) fn node_settings(&self) -> (Settings, Vec<Finding>) {
        let (settings, mut findings) = kontiki_import_plan::node_settings(&self.kubelet);
        findings.extend(runtime_settings::finding(&self.runtime_settings));
        (settings, findings)
    }

    pub(crate) fn require_control(&self) -> Result<&Control> {
        self.control.as_ref().context("this host has no API server; run this on a control node")
    }
}

/// Returns the path of a host's file below `root`, which is `/` except in tests.
fn at(root: &Path, path: impl AsRef<Path>) -> PathBuf {
    let path = path.as_ref();
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Returns the `host:port` at which a server with this `--bind-address` is reached from its host.
fn local_address(bind_address: Option<&str>, port: u16) -> String {
    let host = bind_address.filter(|host| !matches!(*host, "" | "0.0.0.0" | "::"));
    kontiki_kubeconfig::with_port(host.unwrap_or("127.0.0.1"), port)
}

/// Returns the port that a flag gives, or the default one.
fn api_port(flags: &kontiki_import_plan::Flags, name: &str) -> Result<u16> {
    let Some(text) = flags.get(name) else { return Ok(kontiki_kubeconfig::API_PORT) };
    text.parse().ok().with_context(|| format!("--{name} {text:?} is no port"))
}

#[cfg(test)]
mod tests;
