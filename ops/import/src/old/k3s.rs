//! Finds the files and flags of a node of k3s, as its install script sets it up.
//!
//! The flags are read where k3s gets them: from its unit's
//! variables, its files of settings, and its unit's command line, of which the later ones win.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kontiki_api::yaml;
use kontiki_import_plan::{ControlPlane, Distribution, Flags, Kubelet, Settings};
use kontiki_json::Value;

use super::{
    Control, Installation, K3s, api_port, at,
    keys::{CaFiles, KeyFiles},
    kubeadm::merge_drop_ins,
    kubelet_folder, local_address, runtime_settings,
    units::{self, Service, sorted_files},
};
use crate::systemd::Unit;

const SERVER: Unit = Unit("k3s");
const AGENT: Unit = Unit("k3s-agent");
const CONFIG: &str = "/etc/rancher/k3s/config.yaml";
const DATA_DIR: &str = "/var/lib/rancher/k3s";
/// It sorts after the user's files, so that it wins.
const DROP_IN: &str = "zz-kontiki-import.yaml";
/// The variables that stand for flags which matter to an import.
const VARIABLES: [(&str, &str); 5] = [
    ("K3S_DATA_DIR", "data-dir"),
    ("K3S_DATASTORE_ENDPOINT", "datastore-endpoint"),
    ("K3S_RESOLV_CONF", "resolv-conf"),
    ("K3S_SELINUX", "selinux"),
    ("K3S_URL", "server"),
];
const SHORT_FLAGS: [(&str, &str); 5] = [
    ("-c", "--config"),
    ("-d", "--data-dir"),
    ("-i", "--node-ip"),
    ("-s", "--server"),
    ("-t", "--token"),
];

pub(super) fn find(root: &Path) -> Result<Option<Installation>> {
    for unit in [SERVER, AGENT] {
        let Some(service) = units::read(root, unit)? else { continue };
        let (flags, config) = flags(root, &service)?;
        let data_dir = at(root, flags.get("data-dir").unwrap_or(DATA_DIR));
        let is_server = data_dir.join("server/tls/server-ca.key").exists();
        let kubelet_kubeconfig = data_dir.join("agent/kubelet.kubeconfig");
        let is_this_unit =
            if unit == SERVER { is_server } else { !is_server && kubelet_kubeconfig.exists() };
        if !is_this_unit {
            continue;
        }
        for flag in ["disable-agent", "disable-apiserver", "disable-etcd", "docker", "rootless"] {
            ensure!(!flags.is_true(flag), "k3s runs with --{flag} here, which is no known layout");
        }
        let root_dir =
            flags.all("kubelet-arg").iter().find_map(|word| word.split_once("root-dir="));
        kubelet_folder::check_flag(root_dir.map(|(_, folder)| folder))?;
        let endpoint = flags.get("container-runtime-endpoint");
        let socket = endpoint.unwrap_or("/run/k3s/containerd/containerd.sock");
        let server = flags.get("server").map(|url| kontiki_kubeconfig::with_port(url, 443));
        let mut kubelet_config = Value::Null;
        merge_drop_ins(&mut kubelet_config, &data_dir.join("agent/etc/kubelet.conf.d"))?;
        return Ok(Some(Installation {
            unit,
            runtime_settings: runtime_settings::of_k3s(&data_dir, &service),
            kubelet_kubeconfig,
            further_servers: server.into_iter().collect(),
            static_pods: data_dir.join("agent/pod-manifests"),
            runtime_socket: socket.trim_start_matches("unix://").into(),
            control: is_server.then(|| control(root, &data_dir, &flags)).transpose()?,
            kubelet: Kubelet { distribution: Distribution::K3s, flags, config: kubelet_config },
            k3s: Some(K3s {
                has_etcd: data_dir.join("server/db/etcd/member").exists(),
                drop_in: config.with_added_extension("d").join(DROP_IN),
                data_dir,
            }),
        }));
    }
    ensure!(
        !at(root, DATA_DIR).join("agent/kubelet.kubeconfig").exists(),
        "k3s has run here, but not as k3s.service or k3s-agent.service, so its flags are unknown; \
         give its unit that name"
    );
    Ok(None)
}

fn control(root: &Path, data_dir: &Path, flags: &Flags) -> Result<Control> {
    let tls = data_dir.join("server/tls");
    let authority = |name: &str| CaFiles {
        certificates: tls.join(format!("{name}.crt")),
        key: tls.join(format!("{name}.key")),
    };
    let port = api_port(flags, "https-listen-port")?;
    let mut settings = Settings::from([("api-port".to_owned(), port.into())]);
    let first = |name: &str| flags.all(name).first().and_then(|list| list.split(',').next());
    let of_node = first("node-external-ip").or(first("node-ip"));
    if let Some(address) = flags.get("advertise-address").or(of_node) {
        settings.insert("advertise-address".to_owned(), address.into());
    }
    let names = flags.all("tls-san").iter().flat_map(|list| list.split(','));
    settings.insert("tls-san".to_owned(), names.collect());
    Ok(Control {
        local_address: local_address(flags.get("bind-address"), port),
        // The API server itself listens on the next port, behind k3s' own server.
        ports: vec![port, port.saturating_add(1)],
        key_files: KeyFiles {
            cluster: authority("server-ca"),
            clients: Some(authority("client-ca")),
            trusted_clients: tls.join("client-ca.crt"),
            front_proxy: authority("request-header-ca"),
            serving_certificate: tls.join("serving-kube-apiserver.crt"),
            token_signing_key: tls.join("service.key"),
            token_verifying_keys: vec![tls.join("service.key")],
        },
        settings,
        plane: ControlPlane {
            distribution: Distribution::K3s,
            api_server: Flags::default(),
            controller_manager: Flags::default(),
            scheduler: Flags::default(),
            k3s: flags.clone(),
            root: Some(root.to_owned()),
        },
    })
}

/// Returns the flags that a unit gives k3s, and the path of its main file of settings.
fn flags(root: &Path, service: &Service) -> Result<(Flags, PathBuf)> {
    let command_line: Vec<String> = service.flags.iter().map(|word| spell_out(word)).collect();
    let variables = &service.variables;
    let given = Flags::parse(&command_line);
    let mut flags = Flags::default();
    let variable = |name: &str| variables.get(name).filter(|value| !value.is_empty());
    let named_config = variable("K3S_CONFIG_FILE").map(String::as_str).or(given.get("config"));
    let config = at(root, named_config.unwrap_or(CONFIG));
    let drop_ins = sorted_files(&config.with_added_extension("d"), &["yaml", "yml"]);
    let files = config.exists().then(|| config.clone()).into_iter().chain(drop_ins);
    for file in files.filter(|file| !file.ends_with(DROP_IN)) {
        overlay(&mut flags, &file).with_context(|| format!("cannot read {}", file.display()))?;
    }
    // k3s puts the settings of its files in front of its command line, and a flag beats a variable.
    for (name, values) in given.iter() {
        values.iter().for_each(|value| flags.push(name, value));
    }
    for (name, flag) in VARIABLES {
        if let Some(value) = variable(name).filter(|_| flags.get(flag).is_none()) {
            flags.push(flag, value);
        }
    }
    Ok((flags, config))
}

/// Merges a file of settings. A key that ends in `+` adds to a list.
fn overlay(flags: &mut Flags, file: &Path) -> Result<()> {
    let text = kontiki_files::text::read(file)?;
    let Some(document) = yaml::documents(&text).next().transpose()? else { return Ok(()) };
    let as_text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    for (key, value) in document.value.as_object().into_iter().flatten() {
        let values: Vec<String> = match value.as_array() {
            Some(list) => list.iter().map(as_text).collect(),
            None if value.is_null() => Vec::new(),
            None => vec![as_text(value)],
        };
        match key.strip_suffix('+') {
            Some(name) => values.iter().for_each(|value| flags.push(name, value)),
            None => flags.set(key, values),
        }
    }
    Ok(())
}

/// Replaces short flags by their long names.
fn spell_out(word: &str) -> String {
    let (name, value) = word.split_at(word.find('=').unwrap_or(word.len()));
    let long = SHORT_FLAGS.iter().find(|(short, _)| *short == name);
    long.map_or_else(|| word.to_owned(), |(_, long)| format!("{long}{value}"))
}
