//! What a node carries over from its kubelet.

use std::path::Path;

use super::{
    Settings, Translation, gates, k3s, kubelet_config, refused, tables, unknown, validate_node,
};
use crate::{
    findings::{Finding, accept},
    flags::Flags,
    source::{Distribution, Kubelet, below, with_arguments},
};

/// The files that k3s reads if they exist, by the flag that names another one.
const K3S_FILES: [(&str, &str); 3] = [
    ("private-registry", "/etc/rancher/k3s/registries.yaml"),
    ("image-credential-provider-bin-dir", "/var/lib/rancher/credentialprovider/bin"),
    ("image-credential-provider-config", "/var/lib/rancher/credentialprovider/config.yaml"),
];

/// Translates the settings of this host's kubelet, except for its name, runtime and cgroup.
pub fn node_settings(kubelet: &Kubelet) -> (Settings, Vec<Finding>) {
    node_settings_below(kubelet, Some(Path::new("/")))
}

/// Like [`node_settings`]. `root` is `None` away from the node, where its files cannot be read.
pub(crate) fn node_settings_below(
    kubelet: &Kubelet,
    root: Option<&Path>,
) -> (Settings, Vec<Finding>) {
    let mut translation = Translation::default();
    let mut flags = Flags::default();
    let given = if kubelet.distribution == Distribution::K3s {
        flags = of_k3s(&kubelet.flags, root, &mut translation);
        with_arguments(Flags::default(), kubelet.flags.all("kubelet-arg"))
    } else {
        kubelet.flags.clone()
    };
    let configured = kubelet_config::flags(&kubelet.config);
    for (name, values) in configured.iter().chain(given.iter()) {
        flags.set(name, values.to_vec());
    }
    translation.carry_all(&flags, tables::KUBELET_CARRIED);
    translation.carry(&flags, "port", "kubelet-port");
    // Kubernetes reserves no part of this period for critical pods, unless it is told to.
    if flags.given("shutdown-grace-period").is_some() {
        let key = "shutdown-grace-period-critical-pods".to_owned();
        translation.settings.entry(key).or_insert("0s".into());
    }
    // An empty flag turns eviction off, where an absent one means the default.
    if flags.get("eviction-hard") == Some("") {
        translation.set("eviction-hard", Vec::<String>::new());
    }
    // The gates that Kontiki can switch are the servers', and a server has only one such setting.
    gates::taken(&[&configured, &given], "the kubelet", &mut translation.findings);

    // The file of this flag has been read if there is a configuration.
    if !kubelet.config.is_null() {
        flags.set("config", Vec::new());
    }
    translation.findings.extend(lost(flags));
    translation.note_files();

    let mut validated =
        Translation { settings: translation.settings.clone(), ..Default::default() };
    if root != Some(Path::new("/")) {
        validated.remove_all(tables::OF_THE_MACHINE);
        validated.remove_all(tables::FILES);
    }
    if let Err(error) = validate_node(&validated.settings) {
        translation.findings.push(refused(&error));
    }
    (translation.settings, translation.findings)
}

/// Carries over the flags of k3s itself, and returns those that it gives to its kubelet.
fn of_k3s(k3s: &Flags, root: Option<&Path>, translation: &mut Translation) -> Flags {
    let mut k3s = k3s.clone();
    let addresses = [k3s.items("i"), k3s.items("node-ip")].concat().join(",");
    k3s.set("node-ip", vec![addresses]);
    for (name, default) in K3S_FILES {
        let exists = |path: &&str| root.is_some_and(|root| below(root, path).exists());
        let path = Some(k3s.given(name).unwrap_or(default)).filter(exists).map(str::to_owned);
        k3s.set(name, path.into_iter().collect());
    }
    // k3s uses credential providers only if both their folder and their settings exist.
    if K3S_FILES[1..].iter().any(|(name, _)| k3s.get(name).is_none()) {
        K3S_FILES[1..].iter().for_each(|(name, _)| k3s.set(name, Vec::new()));
    }
    translation.carry_all(&k3s, tables::K3S_CARRIED);
    translation.findings.extend(k3s::findings(&k3s));
    if let Some(interface) = k3s.given("flannel-iface").filter(|_| k3s.given("node-ip").is_none()) {
        translation.findings.push(Finding::opens(
            accept::KUBELET_SETTINGS,
            format!(
                "k3s takes the node's address from {interface}, and Kontiki from the default route."
            ),
            "Set node-ip in /etc/kontiki/config.yaml of each such node.",
        ));
    }

    let mut flags = Flags::default();
    // With Kubernetes' defaults, a disk that is 90 % full would lose its pods at the takeover.
    flags.push("eviction-hard", "imagefs.available<5%,nodefs.available<5%");
    flags.push("eviction-minimum-reclaim", "imagefs.available=10%,nodefs.available=10%");
    flags.set("resolv-conf", k3s.all("resolv-conf").to_vec());
    flags.set("address", k3s.all("bind-address").to_vec());
    flags
}

fn lost(mut flags: Flags) -> Option<Finding> {
    for (name, harmless) in tables::KUBELET_HARMLESS_VALUES {
        let is_harmless = |value: &&str| harmless.split('|').any(|known| known == *value);
        if flags.items(name).iter().all(is_harmless) {
            flags.set(name, Vec::new());
        }
    }
    let names =
        unknown(&flags, &[tables::PROCESS, tables::KUBELET_CARRIED, tables::KUBELET_KNOWN])?;
    Some(Finding::opens(
        accept::KUBELET_SETTINGS,
        format!("Kontiki has no equivalent of these flags or fields of the kubelet: {names}."),
        "Make sure that you can do without them.",
    ))
}
