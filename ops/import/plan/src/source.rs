//! The settings of the old cluster, and the flags that k3s derives from its own.

use std::path::{Path, PathBuf};

use kontiki_json::Value;
use serde::{Deserialize, Serialize};

use crate::flags::Flags;

/// What has set the old cluster up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Distribution {
    Kubeadm,
    K3s,
    Other,
}

/// The flags of one control node. For k3s only `k3s` is filled.
#[derive(Clone, Debug)]
pub struct ControlPlane {
    pub distribution: Distribution,
    pub api_server: Flags,
    pub controller_manager: Flags,
    pub scheduler: Flags,
    pub k3s: Flags,
    /// The folder below which the files of the flags can be read; `None` away from that node.
    pub root: Option<PathBuf>,
}

/// The settings of one kubelet. For k3s, `flags` are those of k3s itself.
#[derive(Clone, Debug)]
pub struct Kubelet {
    pub distribution: Distribution,
    pub flags: Flags,
    /// The KubeletConfiguration, or null.
    pub config: Value,
}

impl ControlPlane {
    pub(crate) fn is_k3s(&self) -> bool {
        self.distribution == Distribution::K3s
    }

    /// Whether k3s runs without one of its packaged components.
    pub(crate) fn k3s_disables(&self, component: &str) -> bool {
        self.k3s.items("disable").contains(&component)
    }

    /// Where a file of the flags can be read, if it can be at all.
    pub(crate) fn file(&self, path: &str) -> Option<PathBuf> {
        self.root.as_deref().map(|root| below(root, path))
    }

    /// Fills in the flags that k3s gives to the three components, as far as they matter here.
    pub(crate) fn expanded(&self) -> ControlPlane {
        if !self.is_k3s() {
            return self.clone();
        }
        let k3s = &self.k3s;
        let list = |name: &str, default: &str| {
            let items = k3s.items(name);
            if items.is_empty() { default.to_owned() } else { items.join(",") }
        };
        let domain = k3s.given("cluster-domain").unwrap_or("cluster.local");
        let issuer = format!("https://kubernetes.default.svc.{domain}");
        let api_arguments = k3s.all("kube-apiserver-arg");
        let own = with_arguments(Flags::default(), api_arguments);

        let mut api_server = Flags::default();
        api_server.push("allow-privileged", "true");
        api_server.push("enable-bootstrap-token-auth", "true");
        api_server.push("enable-admission-plugins", "NodeRestriction");
        api_server.push("service-account-issuer", &issuer);
        api_server.push("api-audiences", &format!("{issuer},k3s"));
        api_server.push("service-cluster-ip-range", &list("service-cidr", "10.43.0.0/16"));
        if let Some(ports) = k3s.given("service-node-port-range") {
            api_server.push("service-node-port-range", ports);
        }
        if own.given("authorization-config").is_none() {
            api_server.push("authorization-mode", "Node,RBAC");
        }
        if own.given("authentication-config").is_none() {
            api_server.push("anonymous-auth", "false");
        }

        let mut controller_manager = Flags::default();
        controller_manager.push("cluster-cidr", &list("cluster-cidr", "10.42.0.0/16"));
        let controller_arguments =
            [k3s.all("kube-controller-arg"), k3s.all("kube-controller-manager-arg")].concat();
        ControlPlane {
            api_server: with_arguments(api_server, api_arguments),
            controller_manager: with_arguments(controller_manager, &controller_arguments),
            scheduler: with_arguments(Flags::default(), k3s.all("kube-scheduler-arg")),
            ..self.clone()
        }
    }
}

pub(crate) fn below(root: &Path, path: &str) -> PathBuf {
    root.join(path.trim_start_matches('/'))
}

/// Applies the values of a flag such as `--kubelet-arg` to k3s' defaults. `name=value` replaces the
/// default, `name+=value` comes after it, and `name-=value` before it.
pub(crate) fn with_arguments(mut defaults: Flags, arguments: &[String]) -> Flags {
    let mut flags = Flags::default();
    for argument in arguments {
        let argument = argument.trim_start_matches('-');
        let (spelled, value) = argument.split_once('=').unwrap_or((argument, "true"));
        let name = spelled.trim_end_matches(['+', '-']).replace('_', "-");
        let value = [value.to_owned()];
        let values = match spelled.chars().last() {
            Some('+') => [defaults.all(&name), flags.all(&name), &value].concat(),
            Some('-') => [&value, defaults.all(&name), flags.all(&name)].concat(),
            _ => [flags.all(&name), &value].concat(),
        };
        defaults.set(&name, Vec::new());
        flags.set(&name, values);
    }
    for (name, values) in defaults.iter() {
        flags.set(name, values.to_vec());
    }
    flags
}
