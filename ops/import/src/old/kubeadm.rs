//! Finds the files and flags of a node that kubeadm has set up.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use kontiki_api::yaml;
use kontiki_import_plan::{ControlPlane, Distribution, Flags, Kubelet, Settings};
use kontiki_json::Value;

use super::{
    Control, Installation, api_port, at,
    control_plane::{API_SERVER, CONTROLLER_MANAGER, SCHEDULER, paused_folder},
    keys::{CaFiles, KeyFiles},
    kubelet_folder, local_address, runtime_settings, units,
};
use crate::systemd::Unit;

const UNIT: Unit = Unit("kubelet");
const KUBECONFIG: &str = "/etc/kubernetes/kubelet.conf";

pub(super) fn find(root: &Path) -> Result<Option<Installation>> {
    let kubelet_kubeconfig = at(root, KUBECONFIG);
    if !kubelet_kubeconfig.exists() {
        return Ok(None);
    }
    let kubelet = kubelet(root)?;
    let text = |flag: &str, key: &str| kubelet.flags.get(flag).or(kubelet.config[key].as_str());
    let static_pods = text("pod-manifest-path", "staticPodPath").filter(|path| !path.is_empty());
    let static_pods = at(root, static_pods.unwrap_or("/etc/kubernetes/manifests"));
    let endpoint = text("container-runtime-endpoint", "containerRuntimeEndpoint");
    let endpoint = endpoint.filter(|endpoint| !endpoint.is_empty());
    let socket =
        endpoint.unwrap_or("/run/containerd/containerd.sock").trim_start_matches("unix://");
    Ok(Some(Installation {
        unit: UNIT,
        runtime_settings: runtime_settings::of_host(root)?,
        runtime_socket: socket.into(),
        control: control(root, &static_pods)?,
        kubelet,
        kubelet_kubeconfig,
        further_servers: Vec::new(),
        static_pods,
        k3s: None,
    }))
}

fn kubelet(root: &Path) -> Result<Kubelet> {
    let service = units::read(root, UNIT)?;
    let service = service.context("there is no kubelet.service, and no other layout is known")?;
    let mut flags = Flags::parse(&service.flags);
    kubelet_folder::check_flag(flags.get("root-dir"))?;
    let file = flags.get("config").context("the kubelet has no --config, as kubeadm gives it")?;
    let mut config = read_yaml(&kubelet_folder::locate(root, file))?;
    if let Some(folder) = flags.get("config-dir").filter(|folder| !folder.is_empty()) {
        merge_drop_ins(&mut config, &kubelet_folder::locate(root, folder))?;
    }
    flags.set("config-dir", Vec::new());
    Ok(Kubelet { distribution: Distribution::Kubeadm, flags, config })
}

/// Merges a kubelet's further files of settings, except the one in which k3s has its defaults.
pub(super) fn merge_drop_ins(config: &mut Value, folder: &Path) -> Result<()> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    for path in paths {
        let is_wanted = path.extension().is_some_and(|extension| extension == "conf")
            && !path.ends_with("00-k3s-defaults.conf");
        if path.is_dir() && !path.is_symlink() {
            merge_drop_ins(config, &path)?;
        } else if is_wanted {
            kontiki_api::patch::merge(config, &read_yaml(&path)?);
        }
    }
    Ok(())
}

fn control(root: &Path, static_pods: &Path) -> Result<Option<Control>> {
    let Some(api_server) = component_flags(static_pods, API_SERVER)? else { return Ok(None) };
    let controller_manager = component_flags(static_pods, CONTROLLER_MANAGER)?;
    let controller_manager = controller_manager.with_context(|| {
        format!("{} lacks {CONTROLLER_MANAGER}.yaml; put it back", static_pods.display())
    })?;
    let scheduler = component_flags(static_pods, SCHEDULER)?.unwrap_or_default();
    let port = api_port(&api_server, "secure-port")?;
    let mut settings = Settings::from([("api-port".to_owned(), port.into())]);
    if let Some(address) = api_server.get("advertise-address") {
        settings.insert("advertise-address".to_owned(), address.into());
    }
    Ok(Some(Control {
        local_address: local_address(api_server.get("bind-address"), port),
        ports: vec![port],
        key_files: key_files(root, &api_server, &controller_manager)?,
        settings,
        plane: ControlPlane {
            distribution: Distribution::Kubeadm,
            api_server,
            controller_manager,
            scheduler,
            k3s: Flags::default(),
            root: Some(root.to_owned()),
        },
    }))
}

fn key_files(root: &Path, api_server: &Flags, controller_manager: &Flags) -> Result<KeyFiles> {
    let file = |flags: &Flags, name: &str| -> Result<PathBuf> {
        let path = flags.get(name).filter(|path| !path.is_empty()).with_context(|| {
            format!(
                "the control plane runs without --{name}, as with an external CA; Kontiki signs \
                 certificates and tokens itself, so put the key on this host and set the flag"
            )
        })?;
        Ok(at(root, path))
    };
    let front_proxy = file(api_server, "requestheader-client-ca-file")?;
    let verifying = api_server.all("service-account-key-file").iter();
    Ok(KeyFiles {
        cluster: CaFiles {
            certificates: file(controller_manager, "cluster-signing-cert-file")?,
            key: file(controller_manager, "cluster-signing-key-file")?,
        },
        clients: None,
        trusted_clients: file(api_server, "client-ca-file")?,
        front_proxy: CaFiles { key: front_proxy.with_extension("key"), certificates: front_proxy },
        serving_certificate: file(api_server, "tls-cert-file")?,
        token_signing_key: file(api_server, "service-account-signing-key-file")?,
        token_verifying_keys: verifying.map(|path| at(root, path)).collect(),
    })
}

/// Reads the flags of a static pod of the control plane, whether it runs or is paused.
fn component_flags(static_pods: &Path, component: &str) -> Result<Option<Flags>> {
    let folders = [static_pods.to_owned(), paused_folder(static_pods)];
    let mut paths = folders.iter().map(|folder| folder.join(format!("{component}.yaml")));
    let Some(path) = paths.find(|path| path.exists()) else { return Ok(None) };
    let pod = read_yaml(&path)?;
    let container = &pod["spec"]["containers"][0];
    let words = ["command", "args"].into_iter().filter_map(|key| container[key].as_array());
    let words: Vec<&str> = words.flatten().filter_map(Value::as_str).collect();
    ensure!(
        words.first().is_some_and(|program| program.ends_with(component)),
        "{} does not run {component} directly, and no other layout is known",
        path.display()
    );
    let words: Vec<String> = words[1..].iter().map(|word| with_host_path(word, &pod)).collect();
    Ok(Some(Flags::parse(&words)))
}

/// Replaces a path in a flag of a container by that of the same file on the host.
fn with_host_path(word: &str, pod: &Value) -> String {
    let (flag, value) = word.split_at(word.find('=').map_or(0, |index| index + 1));
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array().into_iter().flatten();
    let on_host = |mount: &Value| {
        let rest = Path::new(value).strip_prefix(mount["mountPath"].as_str()?).ok()?;
        let mut volumes = pod["spec"]["volumes"].as_array()?.iter();
        let volume = volumes.find(|volume| volume["name"] == mount["name"])?;
        let base = Path::new(volume["hostPath"]["path"].as_str()?);
        let sub_path = mount["subPath"].as_str().unwrap_or_default();
        let path: PathBuf = base.join(sub_path).join(rest).components().collect();
        Some((rest.components().count(), path))
    };
    // The innermost mount covers the others.
    match mounts.filter_map(on_host).min() {
        Some((_, path)) => format!("{flag}{}", path.display()),
        None => word.to_owned(),
    }
}

pub(super) fn read_yaml(path: &Path) -> Result<Value> {
    let text = kontiki_files::text::read(path)?;
    Ok(yaml::first(&text).with_context(|| format!("cannot read {}", path.display()))?.value)
}
